"""Keeps the records of decisions and of slow and failed calls after the ring buffer drops them."""
