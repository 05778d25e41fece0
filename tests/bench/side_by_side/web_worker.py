"""A worker process of a web application: it serves pages, each of which makes a few calls."""

import itertools
import random
import time

import attrs
import redis
from redis.cache import CacheConfig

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
_stores = {}


@attrs.frozen
class Client:
    """How a worker reaches a store; `options` are those of HyperCache's `connect`."""

    address: str
    is_redis: bool = False
    options: tuple = ()
    is_tracking: bool = False
    """Whether redis-py uses its client-side cache."""


@attrs.define
class Counts:
    """What workers have done; latencies and CPU time are in seconds."""

    reads: list = attrs.field(factory=list)
    writes: list = attrs.field(factory=list)
    worker_cpu_s: float = 0.0
    server_cpu_s: float = 0.0
    elapsed_s: float = 0.0
    hits: int = 0
    polls: int = 0

    @property
    def calls(self):
        return len(self.reads) + len(self.writes)

    def add(self, other):
        self.reads += other.reads
        self.writes += other.writes
        self.worker_cpu_s += other.worker_cpu_s
        self.hits += other.hits
        self.polls += other.polls


def item_of(rank):
    return f"key:{rank}", _VALUES[rank % len(_VALUES)]


def popularity_of(rank):
    """Return the fraction of all calls that use a key."""
    return 1 / (rank + 1) / _ZIPF[-1]


def store_of(client):
    if client not in _stores:
        _stores[client] = _connect(client)
    return _stores[client]


def _connect(client):
    if not client.is_redis:
        return connect(client.address, timeout=TIMEOUT_S, **dict(client.options))
    tracking = {"protocol": 3, "cache_config": CacheConfig(KEYS)} if client.is_tracking else {}
    return redis.Redis.from_url(f"redis://{client.address}", socket_timeout=TIMEOUT_S, **tracking)


def close(client):
    """Close a client, which also discards its near cache."""
    _stores.pop(client).close()


def near_counters(client):
    near = None if client.is_redis else store_of(client).statistics().near
    return (near.hits, near.polls) if near else (0, 0)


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


def preload(client, ranks):
    """Read keys into the client's cache."""
    store, keys = store_of(client), [item_of(rank)[0] for rank in ranks]
    if client.is_redis:  # it would cache the reply to an MGET as a whole
        for key in keys:
            store.get(key)
    else:
        for start in range(0, len(keys), FILLED_AT_ONCE):
            store.get_many(keys[start : start + FILLED_AT_ONCE])


def write_other_keys(client, seconds, keys_per_s):
    """Write keys that no page reads, in ten batches per second; returns the rate achieved."""
    store, began, written = store_of(client), time.monotonic(), 0
    while keys_per_s and time.monotonic() < began + seconds:
        numbers = range(written, written + keys_per_s // 10)
        store.set_many({f"other:{number}": number for number in numbers}, TTL_S)
        written += len(numbers)
        time.sleep(max(0, began + written / keys_per_s - time.monotonic()))
    return written / (time.monotonic() - began)


def serve(client, seconds, calls_per_s, write_share, seed):
    """Serve pages that arrive at random times; with an infinite rate, one after the other."""
    store = store_of(client)
    rng = random.Random(seed)
    counts = Counts()
    hits_before, polls_before = near_counters(client)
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
            call(store, rank, rng.random() < write_share, counts)
    counts.worker_cpu_s = time.process_time() - cpu_s
    hits, polls = near_counters(client)
    counts.hits, counts.polls = hits - hits_before, polls - polls_before
    return counts


def call(store, rank, is_write, counts):
    key, value = item_of(rank)
    began = time.perf_counter()
    found = store.set(key, value, TTL_S) if is_write else store.get(key)
    (counts.writes if is_write else counts.reads).append(time.perf_counter() - began)
    assert is_write or found == value, f"{key} has another value"
