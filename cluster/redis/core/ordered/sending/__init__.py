"""How the transactions of one node reach the leader of an ordered database.

A transaction is `pending` until its client has the outcome. It waits in a queue, and leaves with
others in a `batch`, whose times are in `deadlines`. The `route` knows which node leads, and
`relays` finds a way to it around a broken link. Blocking `pops` sleep between their attempts.
`roll_calls` ask the Redis port which clients have left.
The `sender` drives these parts, and `outcomes` does the bookkeeping when a transaction ends.
"""
