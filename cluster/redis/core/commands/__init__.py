"""Single-key Redis commands, as pure functions of the key's value and expiry.

`table` lists all commands. They access a key through `interface`, which `cell` implements for a
record. `calls` encodes a call for the node that executes it, and `answers` encodes replies as RESP.
"""
