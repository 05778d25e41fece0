"""HyperLogLog: estimates how many distinct elements were added to a string.

`sketch` has the algorithm, `encoding` the string format that Redis uses, and `commands` the
commands.
"""
