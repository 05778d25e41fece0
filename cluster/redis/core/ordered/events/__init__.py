"""Keyspace events: what happened to which key, for the clients that subscribe to it.

`noting` watches a command, and `naming` tells its events. The leader keeps the wanted ones in a
`log` until their commit, and `announcing` then sends them to all nodes. There `chains` and a
`survey` of the heads tell whether any are missing. The rules: docs/protocol/keyspace-events.md.
"""
