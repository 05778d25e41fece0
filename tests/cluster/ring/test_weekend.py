"""A node fails on Friday evening and returns on Monday morning, under a steady load.

A visitor comes every ten minutes. It calls a cached function, passes a rate limit, takes a lock,
deletes keys, and pushes and pops a task in an ordered database. Without purging, their markers
would fill the nodes within hours. The background work of the nodes is rare, so that the test takes
minutes.
"""

from statistics import mean

import pytest
import trio

from actors.testing import virtual
from cluster.client.limiting import RateLimit
from cluster.management import history_keeper
from cluster.services.peers import link
from cluster.services.replicator import digest_answers
from cluster.services.replicator.messaging import timers
from cluster.services.ring_automation import absence_tender
from tests.cluster.kit.memory_cluster import generator, memory_cluster
from tests.cluster.ring.test_absence import ring_becomes
from tests.cluster.storage.test_memory import metric
from tests.measure.markdown import print_head, print_row

HOUR_S = 3600
SPAN_S = 6 * HOUR_S
SPANS = 10
"""The weekend has so many spans, each with its own figures."""
VISIT_S = 600
BACKGROUND_S = 300.0
OPTIONS = {
    "tombstone_max_bytes": 100_000,
    "value_max_bytes": 4_000,
    "virtual_nodes": 256,
    "probe_interval_s": 60.0,
    "sync_interval_s": BACKGROUND_S,
    "resp": "0.0.0.0:6379",
}
PAGES = range(2000)
WEIGHTS = [1 / (1 + page) for page in PAGES]
VIEWS = 20
DELETES = 10


class Site:
    """A program that fails if a call does, and counts the hits of its cached function."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.rng = generator(1)
        self.visits = 0
        self.misses = 0
        self.token = None

    async def visit(self):
        number = self.visits = self.visits + 1
        async with self.cluster.client("n1", "n2") as cache:
            for page in self.rng.choices(PAGES, WEIGHTS, k=VIEWS):
                await cache.get_or_load(f"page:{page}", self._render, ttl=2 * HOUR_S)
            hit = await RateLimit(cache, "visits", 5, 60, strict=True).hit(f"visitor:{number}")
            assert hit.is_allowed
            async with cache.lock(f"order:{number}", ttl=10) as lock:
                assert self.token is None or lock.token > self.token
                self.token = lock.token
            await cache.set_many(dict.fromkeys(fragments(number + 1), "fragment"))
            await cache.delete_many(fragments(number))
        async with self.cluster.redis_link(f"worker-{number}", lambda: ["n1"]) as worker:
            await worker.open("n1")
            task = f"task {number} " * 50
            commands = [["SELECT", 16], ["RPUSH", "tasks", task], ["LPOP", "tasks"]]
            assert (await worker.ask(commands, 10))[1:] == [1, task]

    async def _render(self):
        self.misses += 1
        return "." * 400

    async def run_span(self):
        """Returns the hit rate, and the most memory that a node has taken for all its records."""
        self.misses, most_bytes = 0, 0
        for _ in range(SPAN_S // VISIT_S):
            await self.visit()
            await trio.sleep(VISIT_S)
            for node in ("n1", "n2"):
                status = await self.cluster.ask(node, "status")
                # With a memory limit, `memory_bytes` leaves out tombstones up to their own limit.
                uncounted = min(status["tombstone_bytes"], status["tombstone_bytes_max"])
                uncounted *= bool(status["memory_max"])
                most_bytes = max(most_bytes, status["memory_bytes"] + uncounted)
        return 1 - self.misses / (VIEWS * SPAN_S // VISIT_S), most_bytes


def fragments(number):
    return [f"fragment:{number}:{each}" for each in range(DELETES)]


@pytest.mark.soak
@pytest.mark.parametrize(
    "memory",
    [
        pytest.param({"memory_max_bytes": 400_000, "eviction": "lfu"}, id="lfu"),
        pytest.param({"memory_max_bytes": 400_000, "eviction": "none"}, id="none"),
        pytest.param({}, id="no limit"),
    ],
)
@virtual(horizon_s=(SPANS + 2) * SPAN_S)
async def test_memory_and_hit_rate_stay_flat_while_a_node_is_away(monkeypatch, memory):
    monkeypatch.setattr(history_keeper, "STEP_MS", int(BACKGROUND_S) * 1000)
    monkeypatch.setattr(timers, "EXPIRE_INTERVAL_MAX_S", BACKGROUND_S)
    monkeypatch.setattr(digest_answers, "PURGE_INTERVAL_S", BACKGROUND_S)
    monkeypatch.setattr(absence_tender, "LOOK_S", 30.0)
    monkeypatch.setattr(absence_tender, "CALM_LOOK_S", 30.0)
    monkeypatch.setattr(link, "REDIAL_MAX_S", 60.0)
    async with memory_cluster(3, boots_max=3, **OPTIONS, **memory) as cluster:
        site = Site(cluster)
        await site.visit()
        cluster.kill("n3")
        await trio.sleep(VISIT_S)
        rates, sizes = zip(*[await site.run_span() for _ in range(SPANS)], strict=True)
        print_head("hours", *((span + 1) * SPAN_S // HOUR_S for span in range(SPANS)))
        print_row("hit rate", *rates)
        print_row("peak size of a node's records, kB", *(each // 1000 for each in sizes))
        # The last day is compared with the first one after the span that warms the cache.
        assert mean(rates[-4:]) == pytest.approx(mean(rates[1:5]), abs=0.03), rates
        assert max(sizes[-4:]) < 1.1 * max(sizes[1:5]), sizes
        assert (await metric(cluster, "members_void"))[:2] == [1, 1]
        await cluster.start("n3", seeds=("n1",), **OPTIONS, **memory)
        await trio.sleep(VISIT_S)
        await ring_becomes(cluster)
        async with cluster.client() as cache:
            assert await cache.get_many(fragments(2), consistency="ALL") == {}
            last = fragments(site.visits + 1)
            assert len(await cache.get_many(last, consistency="ALL")) == DELETES
        await site.visit()
