"""Checkers of the nodes themselves: their copies, rings, queues and counters."""
