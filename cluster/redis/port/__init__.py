"""The port for clients of Redis (`--resp`): reads their commands, and executes them in the store.

`parsing` splits what arrives into commands, `batches` executes those about keys, `keyspace` those
about all keys, `transactions` those between MULTI and EXEC, and `connection` all others. `actor`
listens on the port, and `lone_commands` serves plain commands that arrive alone. The commands
themselves are in `redis.core.commands`, and `records` is their way to the cluster.
"""
