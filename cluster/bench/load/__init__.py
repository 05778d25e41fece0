"""Generates load on a cluster and counts the results.

`workload` measures the speed of a healthy cluster. It runs in a separate `process`, which
`generator` controls. `steady` measures what clients see during faults.
"""
