"""The Python client, which connects to any nodes of a cluster to get, set and delete values.

There are clients for trio, asyncio and threads, all with the same methods:

    from cluster.client import connect             # trio: `async with connect(...) as cache`
    from cluster.client.asyncio import connect     # asyncio: the same
    from cluster.client.blocking import connect    # threads: `with connect(...) as cache`

    cache.set("user:1", {"name": "Ada"}, ttl=60)   # with `await` on trio and asyncio
    user = cache.get("user:1")

A pure state `machine` decides which node to ask, what to retry and when to give up. One of the
`drivers` does its I/O. The client shares the message and ring code with the nodes, but imports none
of their services.
"""

# Most programs need only one of the clients, and no trio.
lazy from cluster.client.entry import Consistency, Entry, Stamp
lazy from cluster.client.methods.cache import Cache
lazy from cluster.client.methods.lock import Lock
lazy from cluster.client.near.options import Near
lazy from cluster.client.trio import connect

__all__ = ["Cache", "Consistency", "Entry", "Lock", "Near", "Stamp", "connect"]
