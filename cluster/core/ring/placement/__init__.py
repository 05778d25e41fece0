"""Assigns partitions to members. `assign` is the entry point."""
