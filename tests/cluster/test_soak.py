"""A simulated hour of churn: nothing that a node keeps grows without end, and all is freed finally.

Every ten minutes a node is cut off, one is killed and comes back empty, frames are lost, and a link
works one way only. Meanwhile keys are written once: most are deleted, the others expire. Records
kept for the length of `--tombstone-ttl` must reach a level and stay there; the state of requests
must be gone as soon as there are none.
"""

import gc
import itertools
from pathlib import Path

import attrs
import pytest
import trio

from actors.testing import virtual
from chaos.simulated.watch import replicator_counters, sample_of
from cluster.core.telemetry.metrics import Histogram
from cluster.errors import ClusterError
from cluster.net.simulation.fault_rules import FaultRule
from tests.cluster.kit.memory_cluster import generator, memory_cluster

NAMES = ("n1", "n2", "n3")
CYCLES = 6
CYCLE_S = 600.0
QUIET_S = 90.0
"""The pause at the end of each cycle. A client's cached replies are dropped 60 s after it has
left.
"""
FIRST_LEVEL = 3
"""Cycles after which all records and messages that are kept for a while no longer grow in
number.
"""
HINT_TTL_S = 60.0
TOMBSTONE_TTL_MS = 720_000
OPTIONS = {"hint_ttl_s": HINT_TTL_S, "tombstone_ttl_ms": TOMBSTONE_TTL_MS}
PURGED_S = 1_500.0
"""Twice the time for which tombstones are kept: by then all of them can be purged."""
RATE = 20.0
LIFE_S = (5.0, 60.0)
GROWTH_MAX = 1.15
"""By what factor the numbers may grow, since the load is random."""
RESIDENT_GROWTH_BYTES_MAX = 24 << 20

WORK = ("mailbox messages", "mailbox bytes", "requests pending", "rounds", "rounds to deliver")
"""Gauges of the work under way."""
KEPT = ("records", "records_bytes", "records_tombstones")
"""Counters of the replicator for records that are kept for a while."""
SESSIONS = "sessions"
"""The number of sessions. An ended session is dropped when the next one ends, so the last one
stays.
"""
RECENT = ("_recent_crashes", "_recent_late_probes", "_recent_queued_probes")
"""Endings of gauges that count the random faults of the last minutes. At rest they have to be 0."""
PASSING = ("_max_seconds", "_gap_seconds", "_clock_offset_seconds", "_trip_seconds", "_version")
"""Endings of gauges that may grow: a longest time, the time since an event, the estimate of how far
clocks differ, or a version number.
"""


@attrs.frozen
class Look:
    """The gauges of all nodes at one moment, and the memory of this process."""

    gauges: dict[str, float]
    resident_bytes: int

    def of(self, *ends):
        """Return the gauges whose names have one of these endings."""
        return {name: value for name, value in self.gauges.items() if name.endswith(ends)}

    def without(self, *ends):
        return {name: value for name, value in self.gauges.items() if not name.endswith(ends)}


def resident_bytes():
    gc.collect()
    resident_pages = int(Path("/proc/self/statm").read_text().split()[1])
    return resident_pages * 4096


async def look(cluster):
    gauges = {}
    for name in NAMES:
        life = cluster[name]
        held = await replicator_counters(life)
        sample = sample_of(cluster, name).gauges
        own = {key: held[key] for key in (*KEPT, SESSIONS)} | {key: sample[key] for key in WORK}
        for family in life.node.registry.families():
            if family.kind == "gauge" and not family.name.endswith(PASSING):
                own[family.name] = total(family)
        gauges |= {f"{name} {key}": value for key, value in own.items()}
    return Look(gauges, resident_bytes())


def total(family):
    found = 0.0
    for series in family.series.values():
        assert not isinstance(series, Histogram)
        found += series.value
    return found


class Churn:
    """Writes keys of its own, and deletes each of them again unless it expires."""

    def __init__(self, seed):
        self.rng = generator(seed, "churn")
        self.numbers = itertools.count()
        self.left = {}
        """Keys to delete, oldest first, each with the time from which it is due."""
        self.done = self.failed = 0

    async def run(self, cache):
        while True:
            await trio.sleep(self.rng.expovariate(RATE))
            await self.step(cache)

    async def step(self, cache):
        oldest = next(iter(self.left), None)
        try:
            if oldest is not None and self.left[oldest] <= trio.current_time():
                await cache.delete(oldest)
                del self.left[oldest]
            else:
                await self.write(cache)
        except ClusterError:
            self.failed += 1
        else:
            self.done += 1

    async def write(self, cache):
        key = f"key-{next(self.numbers)}"
        life_s = self.rng.uniform(*LIFE_S)
        if self.rng.random() < 0.3:
            await cache.set(key, "x" * 100, ttl=life_s)
            return
        # Noted first: a write whose outcome is unknown must go, too.
        self.left[key] = trio.current_time() + life_s
        await cache.set(key, "x" * 100)

    async def clear(self, cache):
        while self.left:
            key = next(iter(self.left))
            try:
                await cache.delete(key)
            except ClusterError:
                self.failed += 1
            else:
                del self.left[key]


async def harm(cluster, cycle):
    """Inject the faults of a cycle; each cycle affects other nodes."""
    cut, killed, apart = (NAMES[(cycle + turn) % 3] for turn in range(3))
    rest = [name for name in NAMES if name != cut]
    await trio.sleep(60)
    faults = cluster.network.faults.partition(cut, rest)
    await trio.sleep(30)
    for fault in faults:
        fault.stop()
    await trio.sleep(60)
    cluster.kill(killed)
    await trio.sleep(30)
    seeds = tuple(name for name in NAMES if name != killed)
    await cluster.start(killed, seeds=seeds, bootstrap_expect=3, **OPTIONS)
    await trio.sleep(60)
    hosts = frozenset(NAMES)
    loss = cluster.network.faults.add(
        FaultRule(kind="drop", sources=hosts, targets=hosts, rate=0.1)
    )
    await trio.sleep(60)
    loss.stop()
    one_way = cluster.network.faults.cut(apart, [name for name in NAMES if name != apart])
    await trio.sleep(20)
    one_way.stop()


async def play(cluster, churn, cycle):
    """Run one cycle: churn under faults, delete what is left, and rest."""
    began_s = trio.current_time()
    async with cluster.client(timeout=2.0) as cache:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(churn.run, cache)
            await harm(cluster, cycle)
            await trio.sleep_until(began_s + CYCLE_S - QUIET_S)
            nursery.cancel_scope.cancel("the cycle is over")
        await churn.clear(cache)
    await trio.sleep_until(began_s + CYCLE_S)
    # The dead, and what the nodes have logged, are kept by the world and by no node.
    cluster.past.clear()
    cluster.log.clear()


def above(later, earlier, factor):
    """Return the gauges that are higher than before: name -> (now, then)."""
    return {
        name: (value, earlier[name])
        for name, value in later.items()
        if value > earlier[name] * factor
    }


@pytest.mark.nightly
@pytest.mark.swarm
@virtual(seed=2, horizon_s=3 * CYCLE_S)
async def test_ten_minutes_of_churn_leave_no_work_behind():
    """This is one cycle of the hour below, which takes too long to be run with every change."""
    async with memory_cluster(len(NAMES), seed=2, **OPTIONS) as cluster:
        churn = Churn(2)
        await trio.sleep(QUIET_S)
        fresh = await look(cluster)
        await play(cluster, churn, 0)
        assert churn.done > 0.5 * RATE * CYCLE_S
        assert above((await look(cluster)).of(*WORK), fresh.of(*WORK), 1) == {}


@pytest.mark.soak
@virtual(seed=1, horizon_s=3 * CYCLES * CYCLE_S)
async def test_an_hour_of_churn_leaves_nothing_behind():
    async with memory_cluster(len(NAMES), seed=1, **OPTIONS) as cluster:
        churn = Churn(1)
        await trio.sleep(QUIET_S)
        fresh = await look(cluster)
        looks = []
        for cycle in range(CYCLES):
            await play(cluster, churn, cycle)
            looks.append(await look(cluster))
            assert above(looks[-1].of(*WORK), fresh.of(*WORK), 1) == {}, f"after cycle {cycle}"
        level, last = looks[FIRST_LEVEL - 1], looks[-1]
        assert churn.done > 0.5 * RATE * CYCLES * CYCLE_S
        assert above(last.without(*RECENT), level.gauges, GROWTH_MAX) == {}
        grown = last.resident_bytes - level.resident_bytes
        assert grown < RESIDENT_GROWTH_BYTES_MAX, f"{grown >> 20} MiB more than half an hour before"
        await trio.sleep(PURGED_S)
        rest = await look(cluster)
        assert set(rest.of(SESSIONS).values()) <= {0, 1}
        assert above(rest.without(SESSIONS), fresh.gauges, 1) == {}
