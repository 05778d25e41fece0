"""Starts the nodes under test, reads their counters, and controls what competes for their CPU.

`stage` is a cluster for fault injection. `slowed` is a cluster that is slow enough for a single
process to overload.
"""
