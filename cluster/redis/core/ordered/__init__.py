"""Ordered databases: Redis databases 16 to 31, whose transactions run in a single order.

Each database is a sorted map (`rows`), stored as a copy-on-write B-tree (`tree`) whose `head` is a
register. `sending` forwards `transactions` to the leader (`leading`), which executes them and
commits by replacing the head. Senders and leaders run on the `runtime`. `commands` implements the
Redis commands on rows, and `events` their keyspace events. `answers` preserves the replies to
writes across leader changes, and `budget` divides the memory. See
docs/protocol/ordered-databases.md.
"""
