"""A worker process of a web application: it serves pages, each of which makes a few calls."""

import itertools
import random
import time
from functools import cache

import attrs
import redis

from cluster.client.blocking import connect

KEYS = 10_000
SIZES = (100, 2_000, 100, 20_000, 2_000, 100, 2_000, 100, 20_000, 100)
"""The bytes of values, in turn by the rank of their key."""
TTL_S = 3600
WRITE_SHARE = 0.05
PAGE_CALLS = 5
WARM_UP_CALLS = 50
TIMEOUT_S = 20
FILLED_AT_ONCE = 40

_RANKS = range(KEYS)
_ZIPF = [*itertools.accumulate(1 / (rank + 1) for rank in _RANKS)]
_VALUES = [random.Random(size).randbytes(size) for size in SIZES]


@attrs.frozen
class Client:
    """How a worker reaches a store; `options` are those of HyperCache's `connect`."""

    address: str
    is_redis: bool = False
    options: tuple = ()


@attrs.define
class Counts:
    """What workers have done; latencies and CPU time are in seconds."""

    reads: list = attrs.field(factory=list)
    writes: list = attrs.field(factory=list)
    worker_cpu_s: float = 0.0
    server_cpu_s: float = 0.0
    elapsed_s: float = 0.0

    @property
    def calls(self):
        return len(self.reads) + len(self.writes)

    def add(self, other):
        self.reads += other.reads
        self.writes += other.writes
        self.worker_cpu_s += other.worker_cpu_s


def item_of(rank):
    return f"key:{rank}", _VALUES[rank % len(_VALUES)]


@cache
def store_of(client):
    if client.is_redis:
        return redis.Redis.from_url(f"redis://{client.address}", socket_timeout=TIMEOUT_S)
    return connect(client.address, timeout=TIMEOUT_S, **dict(client.options))


def close(client):
    """End a client, so that it gets no more invalidations."""
    store_of(client).close()


def fill(client):
    store = store_of(client)
    for start in range(0, KEYS, FILLED_AT_ONCE):
        items = dict(map(item_of, _RANKS[start : start + FILLED_AT_ONCE]))
        if client.is_redis:
            with store.pipeline(transaction=False) as pipeline:
                for key, value in items.items():
                    pipeline.set(key, value, TTL_S)
                pipeline.execute()
        else:
            store.set_many(items, TTL_S, consistency="ALL")


def warm_up(client):
    for rank in range(WARM_UP_CALLS):
        store_of(client).get(item_of(KEYS - 1 - rank)[0])


def serve(client, seconds, calls_per_s, seed):
    """Serve pages that arrive at random times; with an infinite rate, one after the other."""
    store = store_of(client)
    rng = random.Random(seed)
    counts = Counts()
    cpu_s = time.process_time()
    due = time.monotonic()
    end = due + seconds
    while True:
        due += rng.expovariate(calls_per_s / PAGE_CALLS)
        now = time.monotonic()
        if max(due, now) >= end:
            break
        if due > now:
            time.sleep(due - now)
        for rank in rng.choices(_RANKS, cum_weights=_ZIPF, k=PAGE_CALLS):
            call(store, rank, rng.random() < WRITE_SHARE, counts)
    counts.worker_cpu_s = time.process_time() - cpu_s
    return counts


def call(store, rank, is_write, counts):
    key, value = item_of(rank)
    began = time.perf_counter()
    found = store.set(key, value, TTL_S) if is_write else store.get(key)
    (counts.writes if is_write else counts.reads).append(time.perf_counter() - began)
    assert is_write or found == value, f"{key} has another value"
