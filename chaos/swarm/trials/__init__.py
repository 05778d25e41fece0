"""Trials: fixed workloads that expose unnecessary evictions, errors and waits.

Random faults could excuse any of these. A trial therefore starts after the cluster has settled, and
makes at most one node fail. `chaos.checkers.usefulness` checks the results.
"""
