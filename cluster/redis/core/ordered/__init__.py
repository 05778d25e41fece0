"""Ordered databases: Redis databases 16 to 31, whose transactions run in a single order.

Each owner of a database keeps its `rows` in a `table`. `sending` forwards `transactions` to the
leader (`leading`), which executes them and appends the `changes` to a `log`; `replicating` commits
that. All of these run on the `runtime`. `commands` implements the Redis commands on rows, and
`events` their keyspace events. `answers` preserves the replies to writes across leader changes, and
`migration` converts the databases of earlier releases. See docs/protocol/ordered-databases.md.
"""
