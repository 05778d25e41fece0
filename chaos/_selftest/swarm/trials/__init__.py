"""Trials: fixed workloads that expose unnecessary evictions, errors and waits.

Under random faults, any eviction, error or wait might be justified. A trial therefore starts after
the cluster has settled, and makes at most one node fail. `chaos._selftest.availability` checks the
results. The exception is `founders`, which checks durability in a separate cluster.
"""
