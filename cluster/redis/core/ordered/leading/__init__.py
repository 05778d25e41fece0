"""The leader of an ordered database.

`leader` commits, `execution` runs one transaction, and `waiters` queues blocking pops. `redelivery`
puts back popped elements that may not have reached their client, and `tasks` recognizes Celery
tasks. `space` removes unused pages, and `shared` has the state that all leaders on a node share.
"""
