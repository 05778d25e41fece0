"""The client programs that write a sample. `add` runs them with the packages of the release."""

import json
import os
import sys

import redis

from cluster.client import Consistency
from cluster.client.blocking import connect
from cluster.client.caching import cached
from tests.released.samples import content, full
from tests.released.samples.content import DAY_S, DELETED, PURGED, up_to

PATIENCE_S = 30
ALL = Consistency.ALL


def store_values(release, cache):
    cache.set_many(dict(up_to(release, content.VALUES)))


def store_django(location):
    from cluster.client.django import Cache  # noqa: PLC0415 - only some samples need it

    django = Cache(location, {})
    django.set("page", ("pickled", 1), None)
    assert django.lock("import").acquire(token="job-7")


def store_marks(cache, release):
    """Store values whose stamps say whether they are protected from eviction."""
    assert cache.add("added", "worker 1")
    assert cache.add("added page", content.LONG)
    cache.incr("reset")
    cache.set("reset", 0, consistency=Consistency.LINEARIZABLE)
    cache.set("cached number", 7, consistency=Consistency.LINEARIZABLE)
    if release >= (0, 11):
        assert cache.add("declared lock", b"token")
        assert cache.add("declared title", "short", evictable=True)
    cache.set("popped", "code")
    assert cache.pop("popped") == "code"


def store(release, address, redis_address):
    """Store everything, and print what only the release can know."""
    with connect(address, timeout=PATIENCE_S, serializer=content.Reversing()) as cache:
        cache.set("serialized", [1, 2, 3])
    for database, commands in content.commands_of(release).items():
        client = redis.from_url(f"redis://{redis_address}/{database}", protocol=2)
        if database == content.ORDERED and release >= (0, 5):
            client.config_set("notify-keyspace-events", "Kl")
        for write, _, _ in commands:
            client.execute_command(*write)
    if release >= (0, 9):
        store_django(address)
    with connect(address, timeout=PATIENCE_S) as cache:
        store_values(release, cache)
        cache.set_many(dict.fromkeys([*DELETED, *PURGED, "changed"], "old"), consistency=ALL)
        if release >= (0, 10):
            store_marks(cache, release)
        cache.set("expiring", "soon", ttl=DAY_S)
        cache.incr("counter", 5, ttl=DAY_S)
        cache.incr("counter")
        cache.incr("sealed", ttl=0.001)
        while cache.get("sealed") is not None:
            pass
        cache.get_or_load("loaded", lambda: "first", strict=True)
        for function, argument, _ in up_to(release, content.CACHED_CALLS):
            cached(cache, ttl=DAY_S)(function)(argument)
        with cache.lock("released", ttl=600) as lock:
            token = str(lock.token)
        with cache.lock("held", ttl=DAY_S):
            expiries = {key: cache.get_entry(key).expires_at for key in ("expiring", "counter")}
            os.write(1, json.dumps({"token": token, "expiries": expiries}).encode())
            os._exit(0)  # without releasing the lock


def expire(_release, address):
    with connect(address, timeout=PATIENCE_S) as cache:
        cache.set_many(dict.fromkeys(PURGED, "new"), ttl=1, consistency=ALL)


def change(release, address):
    """Make the changes that n3 misses."""
    with connect(address, timeout=PATIENCE_S) as cache:
        cache.delete_many(DELETED)
        cache.set("changed", "new")
        cache.incr("sealed again", ttl=0.001)
        while cache.get("sealed again") is not None:
            pass
        if release >= (0, 4):  # a loader that crashes leaves its claim behind
            cache.get_or_load("claimed", lambda: os._exit(0))


def fill(_release, address, redis_address):
    """Overflow the memory, and then write the keys that must not be evicted yet."""
    client = redis.from_url(f"redis://{redis_address}/0", protocol=2)
    sessions = redis.from_url(f"redis://{redis_address}/{full.SESSIONS_DATABASE}", protocol=2)
    with connect(address, timeout=PATIENCE_S) as cache:
        for key, page in full.PAGES.items():
            cache.set(key, page, ttl=DAY_S)
        for key, session in full.SESSIONS.items():
            assert sessions.set(key, session, nx=True, pxat=content.FAR_MS)
        for key, call in full.CALLS.items():
            takes_function = call.method in full.TAKE_FUNCTIONS
            argument = (lambda *_, value=call.value: value) if takes_function else call.value
            getattr(cache, call.method)(key, argument, **call.options)
        for key, commands in full.COMMANDS.items():
            for name, *words in commands.writes:
                client.execute_command(name, key, *words)
        with cache.lock("held", ttl=DAY_S):
            os._exit(0)  # without releasing the lock


def share(release, directory):
    from cluster.local import shared  # noqa: PLC0415 - 0.1.0 has none

    with shared(directory) as node, connect(node.url, timeout=PATIENCE_S) as cache:
        store_values(release, cache)
        if release >= (0, 9):
            store_django(node.url)


if __name__ == "__main__":
    step, version, *arguments = sys.argv[1:]
    steps = {"store": store, "expire": expire, "change": change, "fill": fill, "share": share}
    steps[step](tuple(map(int, version.split("."))), *arguments)
