"""A node's local replicas, and the requests, settings, counters and output of its coordinator."""
