"""The leader of an ordered database.

`leader` commits, `execution` runs one transaction, `waiters` queues blocking pops, `redelivery`
puts back elements that may not have arrived, `tasks` recognizes those of kombu, and `space`
removes pages that are no longer needed. `shared` has what the leaders of one node have in common.
"""
