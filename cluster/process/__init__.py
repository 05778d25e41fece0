"""A node as an operating system process: output, signals, file descriptors, memory and pauses.

This package knows nothing about records or replication. Its threads, signal handlers and system
limits cannot be reproduced from a seed, so simulated nodes, which share one process, do not use
them.
"""
