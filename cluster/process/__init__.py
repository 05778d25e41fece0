"""A node as an operating system process: output, signals, file descriptors, memory and pauses.

This package knows nothing about records or replication. Simulated nodes share one process and use
none of its threads, signal handlers or system limits, which a seed cannot reproduce.
"""
