"""Checkers that search for a single order of all operations on a key.

`linearizability` converts the operations to `steps`. `zones`, `linear_search` and `counters` decide
whether an order exists. If none does, `minimal_contradiction` picks the few operations to show.
"""
