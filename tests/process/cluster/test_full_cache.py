"""A full cache under a load that changes: for an hour it takes every write, and nothing grows.

    pytest -m soak tests/process/cluster/test_full_cache.py

takes `HYPERCACHE_SOAK_S` seconds, an hour if that is not set, and less than half a core. The load
cycles through: small values, larger ones, single large ones among small, values that expire, long
keys, overwriting and deleting, new counters. Each round ends with a pause, in which the nodes are
measured: there must be no work left, and everything else must be at the level that it reached in
the first rounds.
"""

import itertools
import os
from collections import Counter
from pathlib import Path

import attrs
import pytest
import trio

from chaos.processes.watch import gauges
from cluster.client import connect
from cluster.errors import ClusterError
from cluster.launch import launch_cluster
from tests.process.kit.breaking import page, wait_until

SOAK_S = float(os.environ.get("HYPERCACHE_SOAK_S", "3600"))
ROUNDS_MIN = 8
ROUND_S = min(150.0, SOAK_S / ROUNDS_MIN)

LIMIT = 16 << 20
VALUE_MAX = 1 << 20
OPTIONS = ("--memory-max", f"{LIMIT}B", "--value-max", f"{VALUE_MAX}B")
PAUSE_S = 0.1
"""The pause between two steps, so that all processes together use less than half a core."""
TIMEOUT_S = 20.0
"""A timeout for machines that are busy with other work."""
HOT = [f"hot:{number}" for number in range(50)]
REWRITTEN = [f"rewritten:{number}" for number in range(500)]
COUNTERS_PER_STEP = 5
"""Few, because their markers stay for minutes."""
CALM_S = 60.0

RESIDENT_GROWTH_BYTES_MAX = 12 << 20
DESCRIPTORS_MORE_MAX = 4
LOST_SHARE = 0.001
"""The most of the newest values that may be missing: a node that was suspended for a second
between write and read may have evicted them.
"""
LEFT_MAX = 20_000
"""Most tombstones and expiry markers: those of one round, since all are purged before the next
such round.
"""

WORK = ("mailbox messages", "mailbox bytes", "requests pending", "rounds", "writes waiting")


@attrs.frozen
class Look:
    """The figures of a node at the end of a round."""

    resident_bytes: int
    descriptors: int
    held_bytes: float
    hints: float
    left: int
    """Markers of evicted, expired and deleted records."""
    refusals: float
    evicted: float


async def work_of(node):
    """Return the amounts of work that wait in a node."""
    stats = await page(node, "/dist/stats")
    found = gauges(await page(node, "/actors"), stats)
    return {**found, "writes waiting": stats["replicator"]["writes_waiting"]}


async def is_calm(node):
    found = await work_of(node)
    return not any(found[name] for name in WORK)


async def look(node):
    """Wait until no work waits in the node, and return its figures."""
    await wait_until(is_calm, node, patience_s=CALM_S)
    stats = await page(node, "/dist/stats")
    held, metrics = stats["replicator"], stats["metrics"]

    def metric(name):
        return sum(each["value"] for each in metrics[f"hypercache_dist_{name}"]["series"])

    process = Path(f"/proc/{node.pid}")
    return Look(
        resident_bytes=int((process / "statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE"),
        descriptors=len(list((process / "fd").iterdir())),
        held_bytes=metric("memory_bytes"),
        hints=metric("hints"),
        left=held["records_gone"] + held["records_tombstones"],
        refusals=metric("full_refusals_total"),
        evicted=metric("evicted_total"),
    )


class Load:
    """A load of one step after the other; errors are counted by kind."""

    def __init__(self, cache):
        self.cache = cache
        self.errors = Counter()
        self.written = self.lost = 0
        self._numbers = itertools.count()
        self._kinds = (
            lambda: self._new(60, 100),
            lambda: self._new(30, 1_000),
            self._large,
            lambda: self._new(60, 100, ttl=5),
            lambda: self._new(30, 1, prefix="long:" + "k" * 500),
            self._rewrite,
            self._count,
        )

    async def fill(self):
        """Fill the memory of the cluster."""
        for start in range(0, LIMIT // 1_000, 100):
            await self.cache.set_many({f"old:{start + at}": "x" * 900 for at in range(100)})
            await trio.sleep(PAUSE_S)

    async def play(self, seconds):
        """Run each kind of step for an equal part of the time."""
        for kind in self._kinds:
            end = trio.current_time() + seconds / len(self._kinds)
            while trio.current_time() < end:
                try:
                    await kind()
                    await self.cache.get_many(HOT)
                except ClusterError as error:
                    self.errors[f"{type(error).__name__}: {error}"[:300]] += 1
                await trio.sleep(PAUSE_S)

    async def _new(self, count, size, *, prefix="new:", ttl=None):
        """Write `count` new keys of `size` bytes each, and count those that a read then misses."""
        items = {f"{prefix}{next(self._numbers)}": "x" * size for _ in range(count)}
        await self.cache.set_many(items, ttl=ttl)
        self.written += len(items)
        self.lost += len(items) - len(await self.cache.get_many(list(items)))

    async def _large(self):
        if next(self._numbers) % 10 == 0:
            await self.cache.set(f"large:{next(self._numbers)}", "x" * (VALUE_MAX - 100))
        await self._new(10, 100)

    async def _count(self):
        """Create counters that expire, while holding a lock."""
        async with self.cache.lock("lock", ttl=5):
            for _ in range(COUNTERS_PER_STEP):
                await self.cache.incr(f"counter:{next(self._numbers)}", ttl=60)

    async def _rewrite(self):
        number = next(self._numbers)
        some = [REWRITTEN[(number * 20 + at) % len(REWRITTEN)] for at in range(20)]
        await self.cache.set_many(dict.fromkeys(some, "x" * (number * 37 % 3_000)))
        await self.cache.delete_many(some[:5])


def highest(looks, name):
    return max(getattr(each, name) for each in looks)


def grown(looks):
    """Return the figures that have grown too much from the second to the last quarter of rounds."""
    quarter = len(looks) // 4
    before, after = looks[quarter : 2 * quarter], looks[-quarter:]
    allowed = {
        "resident_bytes": RESIDENT_GROWTH_BYTES_MAX,
        "descriptors": DESCRIPTORS_MORE_MAX,
        "hints": 0,
    }
    return {
        name: (highest(before, name), highest(after, name))
        for name, more in allowed.items()
        if highest(after, name) > highest(before, name) + more
    }


@pytest.mark.soak
async def test_a_full_cache_takes_every_write_for_an_hour_and_nothing_grows(tmp_path):
    async with launch_cluster(3, options=OPTIONS, log_dir=tmp_path) as cluster:
        looks = {node.id: [] for node in cluster.nodes}
        async with connect(*cluster.addresses, timeout=TIMEOUT_S) as cache:
            load = Load(cache)
            await cache.set_many(dict.fromkeys(HOT, "x" * 100))
            await load.fill()
            end = trio.current_time() + SOAK_S
            while trio.current_time() < end:
                await load.play(ROUND_S)
                for node in cluster.nodes:
                    found = await look(node)
                    looks[node.id].append(found)
                    print(f"{SOAK_S - end + trio.current_time():.0f} s {node.id} {found}")  # noqa: T201 - shown when it fails
                assert not load.errors, f"writes or reads have failed: {load.errors}"
        assert load.lost <= load.written * LOST_SHARE, f"{load.lost} of {load.written} were missing"
        for name, found in looks.items():
            assert found[-1].evicted > found[0].evicted, "the nodes were full"
            assert highest(found, "held_bytes") <= LIMIT, name
            assert highest(found, "left") <= LEFT_MAX, name
            assert highest(found, "refusals") == 0, name
            assert grown(found) == {}, name
