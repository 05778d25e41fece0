"""Checkers for ordered databases: `serializable` transactions, `queues` and keyspace `events`.

`precedence` is the dependency graph in which `serializable` looks for a cycle.
"""
