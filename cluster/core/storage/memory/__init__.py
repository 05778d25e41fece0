"""A record table's memory limit, and the popularity counts and watermarks used for eviction."""
