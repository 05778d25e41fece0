"""Ordered databases: Redis databases 16 to 31, whose transactions have one order.

Such a database is a sorted map (`rows`), stored as a copy-on-write B-tree (`tree`). One register
holds its `head`. The leader (`leading`) executes `transactions` and commits them by replacing the
head, and `sending` brings them to that leader. Both run on the `runtime`. `commands` has the
commands of Redis on rows, `events` their keyspace events, and `budget` divides the memory. The
rules are in docs/protocol/ordered-databases.md.
"""
