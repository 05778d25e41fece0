"""The Redis wing: all that serves clients of Redis, and the ordered databases behind it.

The store never imports this package. `port` reads and answers commands, `ordered` is the actor of
the ordered databases, and `core` has the pure rules of both. `channels` has PUBLISH and SUBSCRIBE,
and `topics` lets management read and import ordered databases.
"""
