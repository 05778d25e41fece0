"""The near cache, which serves reads from the process's own memory.

A cached value was current at some point in the last `lease` seconds, and is never older than what
this session has written or seen. `store` holds the entries and is pure, `near_cache` updates it
after the client's operations, and `machine.near_feed` handles invalidations from nodes.

With `Near(shared=True)`, the processes on a host share one cache and poll the nodes instead.
`shared_store` has the pure logic, and `shared_cache` connects it to a client.
"""
