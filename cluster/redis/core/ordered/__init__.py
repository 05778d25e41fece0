"""Ordered databases: Redis databases 16 to 31, whose transactions run in a single order.

They are the application of the replicated log in `cluster.core.log`. `databases` passes each
message to its database. `sending` forwards `transactions` to the leader (`leading`), which executes
them on its `rows` and commits the changes. `commands` implements the Redis commands on rows, and
`events` their keyspace events. `answers` preserves the replies to writes across leader changes,
`caches` evicts keys, `runtime` has what they all need from the node, and `migration` converts the
databases of earlier releases. See docs/protocol/ordered-databases.md.
"""
