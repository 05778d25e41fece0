"""Trials of usefulness: loads that the swarm plays under known conditions, after the random faults.

An eviction, an error or a wait may have any fault as its cause. So a trial begins on a cluster that
has come to rest, and breaks at most one node itself. `chaos.checkers.usefulness` judges it.
"""
