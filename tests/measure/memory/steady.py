"""Shows where the memory of nodes levels off: `python -m tests.measure.memory.steady`.

Three real nodes with disks serve a small web site, whose keys are always new ones: cached pages,
sessions, locks and counters by the Python client, and sessions and jobs at the ordered port.
The cache is full from the start. In the first minutes, n1 and then n2 are killed and restarted.
Each minute has a row with the MiB of each node. It needs redis-py.
"""

import argparse
import itertools
import random
import tempfile
from collections import Counter

import redis
import trio

from cluster.bench.nodes.statistics import read_metrics, total_of
from cluster.client import connect
from cluster.errors import ClusterError
from cluster.launch import launch_cluster
from cluster.net.addresses import parse_address
from tests.measure.markdown import print_head, print_row

MIB = 1 << 20
TIMEOUT_S = 20
START_S = 180
PAGE = "p" * 4000
FILLED_AT_ONCE = 50
RESTARTS = {2: 0, 4: 1}
"""By minute, the position of the node that is killed then."""
AWAY_S = 15
CALLERS = 4
"""Of each kind of visit, so that a slow answer does not lower the rate."""
GAUGES = {
    "resident": "hypercache_dist_resident_memory_bytes",
    "records": "hypercache_dist_memory_bytes",
    "tombstones": "hypercache_dist_tombstone_bytes",
    "clients": "hypercache_dist_client_memory_bytes",
}


class Site:
    """The kinds of visits. Each takes a number that it has not had before."""

    def __init__(self, cluster, cache, ttl_s):
        self._addresses = [parse_address(node.resp_ordered) for node in cluster.nodes]
        self._workers = [self._connect(number) for number in range(len(self._addresses))]
        self._cache = cache
        self._ttl_s = ttl_s
        self._random = random.Random(0)

    def rates(self):
        """Return the visits a second of each kind."""
        return {self.page: 40, self.session: 20, self.order: 3, self.php_session: 8, self.job: 4}

    def _connect(self, number):
        address = self._addresses[number % len(self._addresses)]
        return redis.Redis(*address, socket_timeout=TIMEOUT_S)

    async def page(self, _number):
        async def render():
            return PAGE

        name = int(self._random.paretovariate(0.25)) % 10**7
        await self._cache.get_or_load(f"page:{name}", render, ttl=3600)

    async def session(self, number):
        await self._cache.set(f"session:{number}", "s" * 500, ttl=self._ttl_s)
        if number % 3 == 0:
            await self._cache.delete(f"session:{number - 30}")

    async def order(self, number):
        async with self._cache.lock(f"order:{number}", ttl=10):
            await self._cache.incr(f"rate:{number // 5}", ttl=60)

    async def php_session(self, number):
        def on_new_connection():
            with self._connect(number) as client:
                client.set(f"php:{number}", "s" * 800, ex=self._ttl_s)
                if number % 4 == 0:
                    client.get(f"php:{number - 100}")

        await trio.to_thread.run_sync(on_new_connection)

    async def job(self, number):
        client = self._workers[number % len(self._workers)]
        pipeline = client.pipeline()
        pipeline.hset(f"job:{number}", "body", "b" * 600)
        pipeline.expire(f"job:{number}", self._ttl_s // 2)
        pipeline.lpush("jobs", number)
        pipeline.xadd("events", {"job": number}, maxlen=1000)
        await trio.to_thread.run_sync(pipeline.execute)
        await trio.to_thread.run_sync(client.brpop, "jobs", 1)


async def fill(cache, size_bytes):
    for first in range(0, size_bytes // len(PAGE), FILLED_AT_ONCE):
        pages = {f"old page:{first + each}": PAGE for each in range(FILLED_AT_ONCE)}
        await cache.set_many(pages, ttl=3600)


async def restart(node):
    await node.kill()
    await trio.sleep(AWAY_S)
    await node.restart(START_S)
    await trio.sleep(AWAY_S)  # the client connects to it again


async def repeat(visit, numbers, period_s, outcomes):
    for number in numbers:
        next_at = trio.current_time() + period_s
        try:
            await visit(number)
        except (ClusterError, redis.RedisError) as error:
            outcomes[type(error).__name__] += 1
        else:
            outcomes["visits"] += 1
        await trio.sleep_until(next_at)


async def print_minute(minute, cluster, cache, outcomes):
    all_metrics = [await read_metrics(cache, node.id) for node in cluster.nodes]
    sizes = [total_of(metrics, name) / MIB for name in GAUGES.values() for metrics in all_metrics]
    counts = ", ".join(f"{count} {outcome}" for outcome, count in outcomes.most_common())
    print_row(minute, *sizes, counts)


async def measure(arguments, folder):
    options = (
        *("--resp-ordered", "127.0.0.1:0", "--data-dir", f"{folder}/{{node}}"),
        *("--memory-max", f"{arguments.memory_mib}MiB"),
    )
    outcomes = Counter()
    async with (
        launch_cluster(3, options=options, ready_timeout_s=START_S) as cluster,
        connect(*cluster.addresses, timeout=TIMEOUT_S) as cache,
        trio.open_nursery() as nursery,
    ):
        columns = [f"{title} {node.id}" for title in GAUGES for node in cluster.nodes]
        print_head("minute", *columns, "outcomes")
        await print_minute(0, cluster, cache, outcomes)
        await fill(cache, 2 * arguments.memory_mib * MIB)
        began_at = trio.current_time()
        for visit, rate in Site(cluster, cache, arguments.ttl).rates().items():
            numbers = itertools.count()
            for _ in range(CALLERS):
                nursery.start_soon(repeat, visit, numbers, CALLERS / rate, outcomes)
        for minute in range(1, arguments.minutes + 1):
            await trio.sleep_until(began_at + 60 * minute)
            await print_minute(minute, cluster, cache, outcomes)
            outcomes.clear()
            if minute in RESTARTS:
                await restart(cluster.nodes[RESTARTS[minute]])
        nursery.cancel_scope.cancel()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=int, default=60)
    parser.add_argument("--memory-mib", type=int, default=32, help="--memory-max of each node")
    parser.add_argument("--ttl", type=int, default=600, help="of sessions, in seconds")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="hypercache-") as folder:
        trio.run(measure, arguments, folder)


if __name__ == "__main__":
    main()
