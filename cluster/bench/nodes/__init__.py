"""The measured nodes, their counters and their neighbours.

`stage` is a cluster for injected faults, and `slowed` one that a single process can overload.
"""
