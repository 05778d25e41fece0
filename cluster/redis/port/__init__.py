"""The Redis ports (`--resp` and `--resp-ordered`), which read commands and execute them.

`actor` listens, and `parsing` splits the input into commands. `batches` executes commands that name
their keys, and `keyspace` executes commands on all keys. `ordered` handles ordered databases,
`transactions` handles MULTI and EXEC, and `connection` runs a client's commands in order.
`fast_path` serves plain commands that are not pipelined. The commands themselves
are in `redis.core.commands`, and reach the cluster through `records`.
"""
