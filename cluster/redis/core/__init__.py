"""The logic of the Redis ports, which is pure like `cluster.core`.

`commands` implements the single-key commands, and `ordered` the ordered databases.
"""
