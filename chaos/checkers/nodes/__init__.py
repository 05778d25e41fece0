"""Checkers of the nodes themselves: their replicas, rings, queues and counters."""
