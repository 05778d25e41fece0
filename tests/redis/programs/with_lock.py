"""python-redis-lock: those who wait are woken by a list."""

import redis_lock
from given import URL, URLS, at_each_node
from redis import Redis


def count(url):
    connection = Redis.from_url(url)
    for _ in range(20):
        with redis_lock.Lock(connection, "counter", expire=3, auto_renewal=True):
            connection.set("count", int(connection.get("count") or 0) + 1)


def main():
    at_each_node(count)
    mine, other = Redis.from_url(URL), Redis.from_url(URLS[1])
    assert mine.get("count") == b"60"
    held = redis_lock.Lock(mine, "report", expire=600, id="me")
    assert held.acquire(blocking=False)
    held.extend(900)
    wanted = redis_lock.Lock(other, "report")
    assert (wanted.acquire(timeout=1), wanted.get_owner_id()) == (False, "me")
    redis_lock.reset_all(other)
    assert wanted.acquire(blocking=False)
