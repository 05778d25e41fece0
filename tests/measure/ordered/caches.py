"""Measures an ordered cache: its hit rate compared with Redis, and the cost of evicting.

    python -m tests.measure.ordered.caches [REDIS-SERVER] [--exponent 0.9]

Both hold a tenth of the keys, and a key that is missed is written. Each hit rate covers ten reads
per cached key. A failover discards the counts of the leader, while Redis keeps its own.
"""

import argparse
import gc
import json
import random
import subprocess
import tempfile
import time
from contextlib import contextmanager
from itertools import accumulate, batched, islice
from pathlib import Path

import redis
import trio
from loguru import logger

from actors.testing import run_virtual
from cluster.redis.core.ordered.caches.victims import CacheRows, key_count
from tests.measure.steps import counting
from tests.measure.steps.under_load import is_product
from tests.redis.core.ordered.commands.run import Store
from tests.redis.port.ordered.kit import actor_of
from tests.redis.port.ports import ports, say

PHASES = (
    *("filling", "warming", "steady"),
    *("failover", "after failover"),
    *("other keys", "after other keys"),
)
READS_AT_ONCE = 20
VALUE = b"v" * 100


class CoreCache(Store):
    """The rows of a leader, limited to a number of keys."""

    def __init__(self, keys_max):
        super().__init__()
        self.keys_max = keys_max
        self.fail_over()

    def fail_over(self):
        self.rows = CacheRows(self.rows.table)

    def dbsize(self):
        return key_count(self.rows.table)

    def mget(self, keys):
        values = self("MGET", *keys)
        self.rows.count_uses()
        return values

    def mset(self, values):
        self("MSET", *[word for pair in values.items() for word in pair])
        while (excess := self.dbsize() - self.keys_max) > 0:
            self.view().evict(self.rows.victims(excess))
            self.rows.keep()
        self.rows.count_uses()


@contextmanager
def redis_cache(program, keys_max):
    """Yield a client of a Redis that has memory for so many keys."""
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder, "socket")
        options = "--port", "0", "--unixsocket", path, "--save", "", "--dir", folder
        with subprocess.Popen([program, *options], stdout=subprocess.DEVNULL) as server:
            try:
                while not path.exists() and server.poll() is None:
                    time.sleep(0.05)
                client = redis.Redis(unix_socket_path=str(path))
                for numbers in batched(range(keys_max), READS_AT_ONCE, strict=False):
                    client.mset({b"key:%012d" % each: VALUE for each in numbers})
                client.mget([b"absent"])
                client.config_set("maxmemory-policy", "allkeys-lfu")
                client.info("memory")  # the first call of a command allocates its statistics
                client.config_set("maxmemory", client.info("memory")["used_memory"])
                client.flushall()
                yield client
            finally:
                server.terminate()


def hit_rates(cache, keys_max, exponent=0.9, seed=1):
    """Return the percentage of hits in each phase."""
    rng = random.Random(seed)
    keys = [b"key:%012d" % number for number in range(10 * keys_max)]
    weights = [*accumulate(rank**-exponent for rank in range(1, len(keys) + 1))]
    rates = {}
    for phase in PHASES:
        if phase == "other keys":
            rng.shuffle(keys)
        if phase == "failover" and isinstance(cache, CoreCache):
            cache.fail_over()
        reads, misses = rng.choices(keys, cum_weights=weights, k=len(keys)), 0
        for some in batched(reads, READS_AT_ONCE, strict=False):
            missed = [key for key, value in zip(some, cache.mget(some), strict=True) if not value]
            misses += len(missed)
            if missed:
                cache.mset(dict.fromkeys(missed, VALUE))
        rates[phase] = round(100 - 100 * misses / len(reads), 1)
    return rates | {"keys": cache.dbsize()}


async def bytecodes_of_sets(nodes, value_bytes):
    """Return the bytecodes of all nodes per `SET` with a TTL, alone and in pipelines of 50.

    They include applying it at all owners, but not what the nodes do in that time without requests.
    """
    options = {"memory_max_bytes": 1 << 20, "value_max_bytes": 1 << 16, "resp_ordered_evict": (1,)}
    numbers, value, found = iter(range(10**9)), "v" * value_bytes, {}

    async def write(count, at_once):
        for some in batched(islice(numbers, count), at_once, strict=False):
            answers = await link.ask([["SET", f"k{each}", value, "EX", 3600] for each in some], 60)
            assert set(answers) == {"OK"}

    async def write_and_apply(count, at_once):
        """The other owners may apply the last entries seconds later."""
        await write(count, at_once)
        logs = [actor_of(cluster, f"n{each + 1}")._logs[17] for each in range(nodes)]
        with trio.fail_after(30):
            while len({log.table.digest for log in logs}) > 1:  # noqa: ASYNC110 - no event exists
                await trio.sleep(0.1)

    async def counted(work, *arguments):
        calls = []
        counting.begin(calls, lambda: None)
        try:
            await work(*arguments)
        finally:
            counting.end()
            gc.enable()
        return sum(steps for name, steps in calls if is_product(name))

    async def per_set(count, at_once):
        began = trio.current_time()
        busy = await counted(write_and_apply, count, at_once)
        return (busy - await counted(trio.sleep, trio.current_time() - began)) // count

    async with ports(nodes, data_dir="disk", **options) as (cluster, connect):
        link = await connect("n1")
        await say(link, "SELECT 17", "DBSIZE")
        for state in ("empty", "full"):
            await trio.sleep(2)
            found[state] = {"alone": await per_set(60, 1), "pipelined": await per_set(600, 50)}
            if state == "empty":
                await write_and_apply((1 << 20) // (value_bytes + 80), 500)
    ratios = {x: round(found["full"][x] / found["empty"][x], 2) for x in found["full"]}
    return found | {"ratio": ratios}


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("redis_server", nargs="?", default="redis-server")
    parser.add_argument("--exponent", type=float, default=0.9)
    parser.add_argument("--keys", type=int, default=5_000, help="how many fit into the cache")
    options = parser.parse_args()
    logger.remove()
    with redis_cache(options.redis_server, options.keys) as client:
        found = {"redis": hit_rates(client, options.keys, options.exponent)}
    core = CoreCache(found["redis"]["keys"])
    found["hypercache"] = hit_rates(core, options.keys, options.exponent)
    for nodes in (1, 3):
        found[f"{nodes} nodes"] = run_virtual(lambda n=nodes: bytecodes_of_sets(n, 200), seed=1)
    print(json.dumps(found, indent=1))  # noqa: T201 - its output


if __name__ == "__main__":
    main()
