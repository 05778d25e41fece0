"""The rules of the cluster as pure state machines.

A core takes messages and the time, changes its own state and returns what to do next. Nothing in
this package does I/O, reads a clock, draws random numbers of its own or logs. It imports only the
standard library, attrs, msgpack, sortedcontainers and xxhash.
"""
