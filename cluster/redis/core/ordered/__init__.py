"""Ordered databases: Redis databases 16 to 31, whose transactions have one order.

Such a database is a sorted map (`rows`), stored as a copy-on-write B-tree (`tree`). One register
holds its `head`. The leader (`leading`) executes `transactions` and commits them by replacing the
head, and `sending` brings them to that leader. Both run on the `runtime`. `commands` has the
commands of Redis on rows, and `events` their keyspace events. `answers` keeps the answers to writes
for later leaders, and `budget` divides the memory. The rules: docs/protocol/ordered-databases.md.
"""
