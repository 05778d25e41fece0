"""Eviction follows a workload that moves to new keys, and still resists scans."""

import random

import pytest

from cluster.core.replicator.eviction.victims import VictimSampler
from cluster.core.storage import record as rec
from cluster.core.storage.clock import stamp
from cluster.core.storage.memory.limit import make_table
from cluster.core.storage.memory.regret import SAMPLE_SIZE, Regret

PAGES, CAPACITY, PARTITIONS, LIMIT = 400, 450, 32, 1 << 20


class Site:
    def __init__(self, seed):
        self.rng = random.Random(seed)
        self.table = table = make_table(PARTITIONS, LIMIT, evicts=True)
        self.sampler = VictimSampler(table, table.popularity, self.rng, lambda *_: True, ())
        self.writes = 0
        for _ in range(40):
            self.miss_rate(version=0)

    def miss_rate(self, version):
        table, before = self.table, self.writes
        for page in self.rng.sample(range(PAGES), PAGES):
            key = b"%d:%d" % (version, page)
            if table.get_many([key]) == [None]:
                self.writes += 1
                table.apply(key, rec.make(stamp(self.writes, 1), b"\x01page"))
                if len(table) > CAPACITY:
                    self.evict()
        return (self.writes - before) / PAGES

    def evict(self):
        for key, _ in self.sampler.victims(range(PARTITIONS), 8, wall_ms=10_000):
            self.table.read_many([key])  # as the eviction of a register does
            self.table.remove(key)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_pages_of_a_new_version_are_computed_at_most_three_times(seed):
    site = Site(seed)
    assert sum(site.miss_rate(version=1) for _ in range(12)) <= 3


@pytest.mark.slow
def test_a_scan_leaves_the_popular_pages():
    site = Site(0)
    for version in (1, 2, 3):
        site.miss_rate(version)
    assert site.miss_rate(version=0) < 0.3


def test_counts_are_not_outdated_while_survivors_are_read_too():
    regret = Regret()
    for number in range(4 * SAMPLE_SIZE):
        regret.watch(b"victim %d" % number, b"survivor %d" % number, capacity=1)
    assert len(regret.watched) == 2 * SAMPLE_SIZE
    assert not regret.judge(list(regret.watched), lambda key: key.startswith(b"survivor"))
