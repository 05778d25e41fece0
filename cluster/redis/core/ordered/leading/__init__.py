"""The leader of an ordered database.

`leader` takes over and commits, `term` executes each batch once, and `execution` runs one
transaction. `waiters` queues blocking pops. `redelivery` puts back popped elements that may not
have reached their client, and `tasks` recognizes Celery tasks. `shared` has the state that all
leaders on a node share.
"""
