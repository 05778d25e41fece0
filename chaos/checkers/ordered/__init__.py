"""Checkers of ordered databases: `serializable` for lists that grow, `queues` for pushes and pops.

`precedence` is the graph in which the first one looks for a cycle.
"""
