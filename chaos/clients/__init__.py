"""Clients that record their operations, and the workloads that drive them."""
