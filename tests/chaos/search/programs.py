"""Six small programs with a classic bug each. `is_fixed` selects the corrected version.

Plain Python objects stand for a database that all workers share.
"""

import time
import uuid
from contextlib import suppress
from types import SimpleNamespace

from cluster.client.blocking import connect
from cluster.client.caching import cached
from cluster.errors import Timeout, TransientError


async def lock_without_fencing(world, is_fixed):
    db = SimpleNamespace(balance=0, deposits=0, token=None)

    def deposit():
        cache = connect(required=False)
        for _ in range(3):
            with suppress(TransientError), cache.lock("account") as lock:
                db.token = max(db.token or lock.token, lock.token)
                balance = db.balance
                time.sleep(0.05)
                if not is_fixed or lock.token == db.token:
                    db.balance, db.deposits = balance + 1, db.deposits + 1

    async with world.random_faults():
        await world.run_workers(deposit)
    assert db.balance == db.deposits


async def retried_increment(world, is_fixed):
    orders = []

    def count(cache, order):
        if is_fixed:
            return len(cache.update("orders", lambda old: (old or {}) | {order: True}))
        return cache.incr("orders")

    def sell():
        cache = connect(required=False)
        for _ in range(3):
            orders.append(order := uuid.uuid4().hex)
            with suppress(TransientError):
                try:
                    total = count(cache, order)
                except Timeout:
                    total = count(cache, order)
                assert total <= len(orders)

    async with world.random_faults():
        await world.run_workers(sell)


async def check_then_lock(world, is_fixed):
    db = SimpleNamespace(seats=1)

    def book(arrival_s):
        time.sleep(arrival_s)
        if db.seats:
            with suppress(TransientError), connect().lock("seats"):
                if not is_fixed or db.seats:
                    db.seats -= 1

    async with world.random_faults():
        for worker in [world.start_worker(book, arrival_s) for arrival_s in (0, 1)]:
            await worker.wait()
    assert db.seats >= 0


async def change_prices(world, db, read, change):
    """Once a change has succeeded, no read that starts later may return an older price."""
    db.announced, db.is_open = 0, True

    def reader():
        while db.is_open:
            with suppress(TransientError):
                announced = db.announced
                assert read() >= announced
            time.sleep(0.5)

    def writer():
        for _ in range(3):
            time.sleep(0.7)
            with suppress(TransientError):
                change()
                db.announced = db.price

    async with world.random_faults():
        reading = world.start_worker(reader)
        await world.run_worker(writer)
        db.is_open = False
        await reading.wait()
    assert await world.run_worker(read) >= db.announced


async def cache_aside_race(world, is_fixed):
    db, cache = SimpleNamespace(price=0), connect(required=False)

    def read():
        if is_fixed:
            return cache.get_or_load("price", lambda: db.price, ttl=300)
        if (price := cache.get("price")) is None:
            cache.set("price", price := db.price, ttl=300)
        return price

    def change():
        db.price += 1
        cache.delete("price")

    await change_prices(world, db, read, change)


async def invalidation_before_commit(world, is_fixed):
    db = SimpleNamespace(price=0)

    @cached(connect(required=False), ttl=300, name="price")
    def read():
        return db.price

    def change():
        if not is_fixed:
            read.invalidate()
        db.price += 1
        if is_fixed:
            read.invalidate()

    await change_prices(world, db, read, change)


async def death_between_two_writes(world, is_fixed):
    cache = connect(required=False)

    def write(key, value):
        while True:
            with suppress(TransientError):
                return cache.set(key, value)
            time.sleep(0.5)

    def publish():
        for _ in range(3):
            name = uuid.uuid4().hex
            writes = [(f"index:{name}", name), (f"article:{name}", "text")]
            for key, value in reversed(writes) if is_fixed else writes:
                write(key, value)

    def check():
        for key in cache.keys("index:"):
            assert cache.exists(f"article:{cache.get(key)}")

    async with world.random_faults():
        await world.run_workers(publish)
    await world.run_worker(check)


PROGRAMS = (
    lock_without_fencing,
    retried_increment,
    check_then_lock,
    cache_aside_race,
    invalidation_before_commit,
    death_between_two_writes,
)
