"""Forwards a node's transactions to the leader of an ordered database.

A transaction is `pending` until it has an outcome. It is queued and then sent in a `batch`, which
is timed by `deadlines`. `route` tracks the leader, and `relays` routes around a broken link.
Blocking `pops` sleep between attempts, and `disconnects` asks the Redis port which clients have
disconnected. The `sender` drives these parts, and `outcomes` does the bookkeeping when a
transaction ends.
"""
