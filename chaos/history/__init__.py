"""What a run records, as plain data: operations, evictions, violations and its result."""
