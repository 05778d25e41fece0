"""Redis's commands on one key, as pure functions of its value and expiry.

`table` lists all commands, `interface` is what a function reads and changes, and `cell` is that for
a record. `calls` is how a call travels to the node that executes it, and `answers` how its answer
is written.
"""
