"""The record of a run, as plain data: operations, evictions, violations and the result."""
