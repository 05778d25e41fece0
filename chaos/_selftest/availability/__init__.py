"""Checkers for unnecessary evictions, errors and waits, which the safety checkers cannot see.

Their input comes from `chaos._selftest.swarm.trials` and the failure matrix.
"""
