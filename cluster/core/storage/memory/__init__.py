"""The memory limit of a record table, and the popularity counts and watermarks of eviction."""
