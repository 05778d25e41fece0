"""Keyspace events, which notify subscribers of changes to keys.

`noting` records the effects of a command, and `naming` derives its events. The leader holds the
enabled events in a `log` until their commands commit, and `announcing` then sends them to all
nodes. Each node uses `chains` and a `survey` of the heads to detect missing events. See
docs/protocol/keyspace-events.md.
"""
