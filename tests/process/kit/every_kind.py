"""Stores a value of every kind, and checks that another release finds them and can go on with them.

    python every_kind.py store|check TIMEOUT_S URL REDIS_URL

As a program it uses the release in PYTHONPATH. `check` changes the values, so it works only once.
The nodes need `OPTIONS`.
"""

import datetime as dt
import random
import secrets
import sys
from contextlib import ExitStack
from decimal import Decimal

import redis

from cluster.client.blocking import connect
from cluster.client.caching import cached

OPTIONS = ("--value-max", "3MiB", "--frame-max", "6MiB", "--resp", "127.0.0.1:0")
DATABASES = (0, 20)
"""An ordinary database and an ordered one."""
DAY_S = 86_400
LARGE = random.Random(1).randbytes(2_500_000)
VALUES = {
    "bytes": b"\0\xff",
    "text": "grüß",
    "nested": {"list": [1, 2.5, None]},
    "typed": [dt.datetime(2030, 1, 31, tzinfo=dt.UTC), Decimal("9.90"), {1, 2}],
}


def store_by_python(cache):
    cache.set_many(VALUES)
    cache.set("counter", 5, ttl=DAY_S)
    cache.incr("counter")
    cache.set("deleted", 1)
    cache.delete("deleted")
    cache.incr("expired", ttl=0.001)
    while cache.get("expired") is not None:  # since 0.4.0, this read leaves a seal
        pass
    with cache.lock("released", ttl=600) as lock:
        cache.set("token", str(lock.token))
    cache.get_or_load("loaded", lambda: "first", strict=True)
    cache.set("drawn", cached(cache, ttl=DAY_S)(secrets.token_hex)(7))


def check_by_python(cache):
    assert cache.get_many([*VALUES, "deleted", "expired"]) == VALUES
    assert cache.incr("counter") == 7
    assert cache.incr("expired") == 1
    with cache.lock("released", ttl=600) as lock:
        assert str(lock.token) > cache.get("token")
    assert cache.get_or_load("loaded", lambda: "second", strict=True) == "first"
    assert cached(cache, ttl=DAY_S)(secrets.token_hex)(7) == cache.get("drawn")


def store_by_redis(client):
    client.set("large", LARGE, ex=DAY_S)
    client.hset("hash", "field", "value")
    client.rpush("list", "a", "b")
    client.sadd("set", "a")
    client.zadd("sorted", {"a": 1.5})


def check_by_redis(client):
    assert client.get("large") == LARGE
    assert 0 < client.ttl("large") <= DAY_S
    assert client.hgetall("hash") == {b"field": b"value"}
    assert client.lpop("list", 3) == [b"a", b"b"]
    assert client.smembers("set") == {b"a"}
    assert client.zpopmin("sorted") == [(b"a", 1.5)]


def store_stream(client):
    """Leave one entry pending and one undelivered, and a consumer that has only polled."""
    client.xadd("stream", {"n": 1}, id="1-0")
    client.xgroup_create("stream", "group", id="0")
    for consumer in ("busy", "idle", "idle"):
        client.xreadgroup("group", consumer, {"stream": ">"})
    client.xadd("stream", {"n": 2}, id="2-0")


def check_stream(client):
    consumers = client.xinfo_consumers("stream", "group")
    assert {each["name"]: each["pending"] for each in consumers} == {b"busy": 1, b"idle": 0}
    delivered = client.xreadgroup("group", "idle", {"stream": ">"})
    assert delivered == [[b"stream", [(b"2-0", {b"n": b"2"})]]]
    assert client.xack("stream", "group", "1-0", "2-0") == 2


def store(cache, ordinary, ordered):
    store_by_python(cache)
    store_by_redis(ordinary)
    store_by_redis(ordered)
    store_stream(ordered)


def check(cache, ordinary, ordered):
    check_by_python(cache)
    check_by_redis(ordinary)
    check_by_redis(ordered)
    check_stream(ordered)


def main(step, timeout, url, redis_url):
    with ExitStack() as stack:
        cache = stack.enter_context(connect(url, timeout=float(timeout)))
        clients = [
            stack.enter_context(redis.from_url(f"{redis_url}/{n}", socket_timeout=float(timeout)))
            for n in DATABASES
        ]
        {"store": store, "check": check}[step](cache, *clients)


if __name__ == "__main__":
    main(*sys.argv[1:])
