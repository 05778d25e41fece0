"""The near cache, which serves reads from the process's own memory.

It guarantees that a value was the newest at some moment of the last `lease` seconds, and is never
older than what this session has written or seen. `options` has the options, `store` the entries
(pure), `near_cache` adds and removes entries after the operations of a client, and
`machine.near_feed` handles the invalidations from nodes.

With `Near(shared=True)`, the processes of a host share one cache and poll the nodes instead.
`shared_store` has its rules (pure), and `shared_cache` connects them to a client.
"""
