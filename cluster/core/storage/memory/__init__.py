"""The memory limit of a table, and what it remembers for eviction."""
