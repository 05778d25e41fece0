"""Checkers for the state of nodes: their replicas, rings, queues and counters."""
