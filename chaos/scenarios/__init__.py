"""Scenarios: short files that each break a cluster in one way, and check what must still hold.

`python -m chaos run NAME` plays one under virtual time, with `--processes` on real node processes.
A file outside this directory works as well; docs/chaos/scenarios.md says how to write one.
"""
