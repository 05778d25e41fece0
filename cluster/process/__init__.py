"""A node as an operating system process: output, signals, file descriptors, memory and pauses.

This package knows nothing about records or replication. Simulated nodes share one process. They do
not use this package's threads, signal handlers or system limits, because a seed cannot reproduce
their behaviour.
"""
