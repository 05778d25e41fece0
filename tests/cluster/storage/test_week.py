"""A week of sessions, locks, counters and cached functions under a memory limit.

A visitor comes every hour. About a quarter of the pages fit into the limit, and four hours of
tombstones would nearly fill it.
The background work of the nodes is rare, too, so that the week takes minutes.
"""

import random
from collections import deque
from statistics import mean

import pytest
import trio

from actors.testing import virtual
from cluster.management import history_keeper
from cluster.services.replicator import digest_answers
from cluster.services.replicator.messaging import timers
from cluster.services.ring_automation import absence_tender
from tests.cluster.kit.memory_cluster import generator, memory_cluster
from tests.cluster.storage.test_memory import metric
from tests.measure.markdown import print_head, print_row

DAY_S = 24 * 3600
DAYS = 7
VISIT_S = 3600
BACKGROUND_S = 600.0
LIMIT = 64_000
OPTIONS = {
    "memory_max_bytes": LIMIT,
    "tombstone_max_bytes": LIMIT // 16,
    "value_max_bytes": 1_000,
    "virtual_nodes": 256,
    "membership": "static",
    "sync_interval_s": BACKGROUND_S,
}
PAGES = range(300)
WEIGHTS = [1 / (1 + page) for page in PAGES]
VIEWS = 30
VALUE = "." * 400
SESSIONS = 10
SESSION_S = 12 * 3600
INVALIDATED = 70
LOST_PER_DAY_MAX = 50
"""Of 240 lookups. If old pages keep their popularity, ever more sessions are evicted instead."""


class Site:
    """A program that counts how often the cache has what it looks for."""

    def __init__(self, rng: random.Random):
        self.cache = None
        self.rng = rng
        self.sessions = deque()
        self.lookups = 0
        self.misses = 0
        self.lost_sessions = 0
        self.token = None

    async def visit(self, cache, number):
        self.cache = cache
        await self._log_in(f"session:{number}")
        for page in self.rng.choices(PAGES, WEIGHTS, k=VIEWS):
            self.lookups += 1
            await self.cache.get_or_load(f"page:{page}", self._render, ttl=DAY_S)
        async with self.cache.lock(f"order:{number}", ttl=10) as lock:
            assert self.token is None or lock.token > self.token
            self.token = lock.token
            await self.cache.incr(f"items:{number}")
        outdated = [f"fragment:{number}:{each}" for each in range(INVALIDATED)]
        await self.cache.delete_many([f"items:{number}", *outdated])

    async def _log_in(self, session):
        await self.cache.set(session, VALUE, ttl=SESSION_S)
        self.sessions.append(session)
        self.lookups += len(self.sessions)
        found = await self.cache.get_many(self.sessions)
        for lost in [each for each in self.sessions if each not in found]:
            self.misses += 1
            self.lost_sessions += 1
            await self.cache.set(lost, VALUE, ttl=SESSION_S)
        if len(self.sessions) == SESSIONS:
            oldest = self.sessions.popleft()
            if self.rng.random() < 0.8:  # the others expire
                await self.cache.delete(oldest)

    async def _render(self):
        self.misses += 1
        return VALUE

    def take_hit_rate(self):
        rate = 1 - self.misses / self.lookups
        self.lookups = 0
        self.misses = 0
        return rate


@pytest.mark.soak
@virtual(horizon_s=(DAYS + 1) * DAY_S)
async def test_the_hit_rate_stays_flat_for_a_week(monkeypatch):
    monkeypatch.setattr(history_keeper, "STEP_MS", int(BACKGROUND_S) * 1000)
    monkeypatch.setattr(timers, "EXPIRE_INTERVAL_MAX_S", BACKGROUND_S)
    monkeypatch.setattr(digest_answers, "PURGE_INTERVAL_S", BACKGROUND_S)
    monkeypatch.setattr(absence_tender, "CALM_LOOK_S", BACKGROUND_S)
    async with memory_cluster(3, **OPTIONS) as cluster:
        site = Site(generator(1))
        rates = []
        print_head("day", "hit rate", "sessions evicted so far")
        for day in range(DAYS):
            for visit in range(DAY_S // VISIT_S):
                async with cluster.client() as cache:
                    await site.visit(cache, day * DAY_S + visit)
                await trio.sleep(VISIT_S)
            rates.append(site.take_hit_rate())
            tombstone_bytes = max(await metric(cluster, "tombstone_bytes"))
            print_row(day + 1, rates[-1], site.lost_sessions)
            assert site.lost_sessions < LOST_PER_DAY_MAX * (day + 1)
            assert tombstone_bytes < LIMIT // 3
        warm = rates[1:]
        assert min(warm) > 0.7, rates
        assert mean(warm[3:]) == pytest.approx(mean(warm[:3]), abs=0.02), rates
        assert sum(await metric(cluster, "evicted_total")) > 1_000
        assert min(await metric(cluster, "tombstones_purged_total")) > 100
        assert await metric(cluster, "full_refusals_total") == [0, 0, 0]
