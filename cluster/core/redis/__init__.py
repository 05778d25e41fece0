"""Redis's commands on one key, as pure functions of its value and expiry.

`table` lists all commands, `cell` is what a function reads and changes, `calls` is how a call
travels to the node that executes it, and `answers` how its answer is written.
"""
