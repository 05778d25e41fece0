"""The cluster's logic, as pure state machines.

A core takes messages and the current time, updates its own state and returns actions. Nothing in
this package does I/O, reads a clock, generates its own randomness or logs. It imports only the
standard library, attrs, msgpack, sortedcontainers and xxhash.
"""
