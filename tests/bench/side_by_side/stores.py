"""The clients to compare, each used as its documentation says, and the loops that drive them.

Every store has `set`, `get`, `set_many` and `get_many`. A slice opens a client, warms it up and
measures it. Meanwhile no other client runs or has a connection.
"""

import asyncio
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, contextmanager
from functools import partial

import attrs
import redis
import redis.asyncio
import trio
from etcd3aio import Etcd3Client
from programs import wait_until
from raft_member import join

import cluster.client.asyncio
import cluster.client.blocking
import cluster.client.trio
from cluster.bench.accounting import cpu_seconds, own_cpu_seconds
from cluster.bench.load.counts import SliceCounts
from cluster.bench.load.workload import call_of, measure

WARM_S = 0.15
STARTED_WITHIN_S = 60.0
"""Threads learn when to end once all of them have started."""
KEYS = 10_000
NEAR_S = 60.0
WAIT_MS = 2_000
CONNECTIONS_MAX = 256
"""The limit for redis-py, which opens a connection for each concurrent call. Its default is 100."""
TRANSACTION_OPERATIONS = 128
"""The limit for etcd, unless it was started with another one."""
COMMAND_KEYS = 250
"""The keys in one batch for PySyncObj."""


# ---------------------------------------------------------------------- loops


class Clocked:
    """Workers that call until the time is over, as tasks or threads, with their counts."""

    def __init__(self, call, in_flight, seconds):
        self.call = call
        self.in_flight = in_flight
        self.end_ns = time.perf_counter_ns() + int(seconds * 1e9)
        self.latencies_us = []

    async def task(self, turn):
        clock, latencies_us = time.perf_counter_ns, self.latencies_us
        began_ns = clock()
        while began_ns < self.end_ns:
            await self.call(turn)
            now_ns = clock()
            latencies_us.append((now_ns - began_ns) // 1_000)
            began_ns = now_ns
            turn += self.in_flight

    def thread(self, turn):
        clock, latencies_us = time.perf_counter_ns, self.latencies_us
        began_ns = clock()
        while began_ns < self.end_ns:
            self.call(turn)
            now_ns = clock()
            latencies_us.append((now_ns - began_ns) // 1_000)
            began_ns = now_ns
            turn += self.in_flight


async def run_tasks(call, in_flight, seconds):
    clocked = Clocked(call, in_flight, seconds)
    await asyncio.gather(*(clocked.task(number) for number in range(in_flight)))
    return clocked.latencies_us


@attrs.define
class Reading:
    """CPU and time at the start of a slice. The clock comes last: busy threads delay the
    reading of files.
    """

    pids: list
    node_cpu_s: float = attrs.field()
    client_cpu_s: float = attrs.field(factory=own_cpu_seconds)
    at_s: float = attrs.field(factory=time.perf_counter)

    @node_cpu_s.default
    def _node_cpu_s(self):
        return cpu_seconds(self.pids)

    def counts(self, latencies_us, keys_per_call):
        """Return the counts of a slice that has ended."""
        return SliceCounts(
            operations=len(latencies_us) * keys_per_call,
            elapsed_s=time.perf_counter() - self.at_s,
            client_cpu_s=own_cpu_seconds() - self.client_cpu_s,
            node_cpu_s=cpu_seconds(self.pids) - self.node_cpu_s,
            latencies_us=latencies_us,
        )


def on_trio(opened, data, cell, seconds, pids):
    async def main():
        async with opened() as store:
            return await measure(store, data, cell, WARM_S, seconds, pids)

    return trio.run(main)


def on_asyncio(opened, data, cell, seconds, pids):
    async def main():
        async with opened() as store:
            call = call_of(store, data, cell)
            await run_tasks(call, cell.in_flight, WARM_S)
            reading = Reading(pids)
            latencies_us = await run_tasks(call, cell.in_flight, seconds)
            return reading.counts(latencies_us, cell.batch or 1)

    return asyncio.run(main())


def in_threads(opened, data, cell, seconds, pids):
    """Measure with the threads that have warmed up: starting many beside busy ones takes much
    of a slice.
    """
    with opened() as store:
        clocked = Clocked(call_of(store, data, cell), cell.in_flight, STARTED_WITHIN_S)
        with ThreadPoolExecutor(cell.in_flight) as pool:
            running = [pool.submit(clocked.thread, number) for number in range(cell.in_flight)]
            try:
                time.sleep(WARM_S)
                reading = Reading(pids)
                clocked.latencies_us.clear()
            finally:
                clocked.end_ns = time.perf_counter_ns() + int(seconds * 1e9)
            for each in running:
                each.result()
            return reading.counts(clocked.latencies_us, cell.batch or 1)


# ---------------------------------------------------------------------- HyperCache


def hypercache(module):
    """Return a function that connects a client of this project, which needs no adapter."""
    return lambda addresses: module.connect(*addresses)


hypercache_trio = hypercache(cluster.client.trio)
hypercache_asyncio = hypercache(cluster.client.asyncio)
hypercache_blocking = hypercache(cluster.client.blocking)


@contextmanager
def hypercache_near(addresses):
    """Connect with a near cache that already has all keys, so that its hits are measured."""
    with cluster.client.blocking.connect(*addresses, near=NEAR_S) as cache:
        cache.get_many([b"key:%012d" % number for number in range(KEYS)])
        yield cache


# ---------------------------------------------------------------------- Redis


def _queue(pipeline, items, mset):
    """Add the commands of a write to a pipeline, which is sent as a whole."""
    if mset:
        pipeline.mset(items)
    else:
        for key, value in items.items():
            pipeline.set(key, value)
    pipeline.wait(1, WAIT_MS)


def _acknowledged(answers):
    """Raise an error unless a replica has acknowledged the write."""
    if answers[-1] < 1:
        raise TimeoutError("no replica has answered")


class RedisInThreads:
    """A blocking Redis client. A batch is one `MSET`, or many `SET`, each of which could have
    an expiry.
    """

    def __init__(self, client, *, mset=False):
        self._client = client
        self._mset = mset
        self.get = client.get

    def set(self, key, value):
        self.set_many({key: value})

    def set_many(self, items):
        with self._client.pipeline(transaction=False) as pipeline:
            _queue(pipeline, items, self._mset)
            _acknowledged(pipeline.execute())

    def get_many(self, keys):
        return dict(zip(keys, self._client.mget(keys), strict=True))


class RedisInTasks:
    """A Redis client on asyncio; see `RedisInThreads`."""

    def __init__(self, client):
        self._client = client
        self.get = client.get

    async def set(self, key, value):
        await self.set_many({key: value})

    async def set_many(self, items):
        async with self._client.pipeline(transaction=False) as pipeline:
            _queue(pipeline, items, mset=False)
            _acknowledged(await pipeline.execute())

    async def get_many(self, keys):
        return dict(zip(keys, await self._client.mget(keys), strict=True))


@contextmanager
def redis_blocking(ports, *, mset=False):
    with redis.Redis(port=ports[0], max_connections=CONNECTIONS_MAX) as client:
        yield RedisInThreads(client, mset=mset)


redis_mset = partial(redis_blocking, mset=True)


@asynccontextmanager
async def redis_asyncio(ports):
    async with redis.asyncio.Redis(port=ports[0], max_connections=CONNECTIONS_MAX) as client:
        yield RedisInTasks(client)


# ---------------------------------------------------------------------- etcd


class EtcdInTasks:
    """An etcd client. Reads are linearizable, the default; a batch uses the largest
    transactions allowed.
    """

    def __init__(self, kv):
        self._kv = kv
        self.set = kv.put

    async def get(self, key):
        found = (await self._kv.get(key)).kvs
        return found[0].value if found else None

    async def set_many(self, items):
        await self._in_transactions([self._kv.txn_op_put(*item) for item in items.items()])

    async def get_many(self, keys):
        answers = await self._in_transactions(list(map(self._kv.txn_op_get, keys)))
        ranges = [each.response_range for answer in answers for each in answer.responses]
        return {each.kvs[0].key: each.kvs[0].value for each in ranges if each.kvs}

    async def _in_transactions(self, operations):
        size = TRANSACTION_OPERATIONS
        parts = [operations[at : at + size] for at in range(0, len(operations), size)]
        return await asyncio.gather(*(self._kv.txn([], part) for part in parts))


@asynccontextmanager
async def etcd_asyncio(addresses):
    async with Etcd3Client(addresses) as client:
        yield EtcdInTasks(client.kv)


# ---------------------------------------------------------------------- PySyncObj


class DictInThreads:
    """A member of PySyncObj. Reads use the copy in this process, which may be behind."""

    def __init__(self, data):
        self._data = data
        self.get = data.get

    def set(self, key, value):
        self._data.set(key, value, sync=True, timeout=WAIT_MS / 1_000)

    def set_many(self, items):
        # Commands of more than 64 KiB are cut, which followers do not survive. They keep their
        # order, so that the last one is done when all are.
        left = list(items.items())
        while len(left) > COMMAND_KEYS:
            self._data.update(dict(left[:COMMAND_KEYS]))
            left = left[COMMAND_KEYS:]
        self._data.update(dict(left), sync=True, timeout=WAIT_MS / 1_000)

    def get_many(self, keys):
        return {key: self._data.get(key) for key in keys}


@contextmanager
def pysyncobj_blocking(addresses):
    follower, data = join(None, addresses)
    try:
        wait_until(follower.isReady, "PySyncObj")
        yield DictInThreads(data)
    finally:
        follower.destroy_synchronous()
