"""A node as a process of an operating system: output, signals, descriptors, memory, pauses.

This package does not depend on the store. Simulated nodes share one process and use none of it:
threads, signals and limits of the system cannot be repeated by a seed.
"""
