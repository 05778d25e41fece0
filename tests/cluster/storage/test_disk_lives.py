"""Random lives of a cluster with disks, long enough that deleted and expired keys are purged.

One client writes a few keys and knows what each must hold. Meanwhile nodes crash, alone and all
together, the ring changes, disks are slow, full or replaced, nodes run without their disk, and old
copies of a disk come back.

To explore other lives: `python -m tests.cluster.storage.test_disk_lives FIRST LAST`.
"""

import errno
import random
import sys
from unittest.mock import patch

import pytest
import trio

from actors.testing import virtual
from cluster.core.owners.peer_journals import JournalVerdict, PeerJournals
from cluster.errors import ClusterError
from tests.cluster.kit.memory_cluster import ALL, QUORUM, memory_cluster
from tests.cluster.kit.ring_changes import ring_of

NAMES = ("n1", "n2", "n3")
GUEST = "n4"
"""A node that joins and leaves the ring, and has its old disk when it returns."""
KEYS = [f"key-{number}" for number in range(30)]
SAVED_S = 1.3
EVENTS = 12
PAUSES_S = (0.0, 1.0, 5.0, 70.0, 140.0)
HORIZON_S = 20_000


class Writer:
    """A client that knows what it has written: a value and the time of its expiry by key."""

    def __init__(self, cache, rng):
        self.cache = cache
        self.rng = rng
        self.held = {}

    async def write(self, most):
        for number in range(self.rng.randint(0, most)):
            key, value = self.rng.choice(KEYS), f"{trio.current_time():.3f} {number}"
            ttl = self.rng.choice((None, None, 1, 5, 60))
            if self.rng.random() < 0.25:
                await until_done(self.cache.delete, key)
                self.held.pop(key, None)
            else:
                await until_done(self.cache.set, key, value, ttl=ttl)
                self.held[key] = value, trio.current_time() + (ttl or HORIZON_S)

    async def check(self):
        """Check every key; within 2 s of its expiry, it may be there or absent."""
        for level in (QUORUM, ALL):
            found = await until_done(self.cache.get_many, KEYS, consistency=level)
            now = trio.current_time()
            for key in KEYS:
                value, ends = self.held.get(key, (None, 0.0))
                allowed = {value} if now < ends - 2 else {None} if now > ends + 2 else {value, None}
                assert found.get(key) in allowed, f"{key} at {level.name}, {now:.1f} s"


async def until_done(operation, *arguments, **options):
    with trio.fail_after(100):
        while True:
            try:
                return await operation(*arguments, **options)
            except ClusterError:
                await trio.sleep(0.5)


class Disks:
    """Causes random events at the nodes and disks of a cluster."""

    def __init__(self, cluster, writer, options):
        self.cluster = cluster
        self.writer = writer
        self.options = options
        self.rng = writer.rng
        self.copies = {}

    async def happen(self):
        """Cause one random event, and wait until all nodes serve again."""
        is_strict = self.options["fsync_interval_s"] == 0
        kinds = ["crash", "crash_all", "crash_all", "stop_all", "run_without", "old_copy", "slow"]
        kinds += ["resize", "resize"]
        kinds += [] if is_strict else ["fail", "fail"]  # else a node ends when its disk fails
        await getattr(self, self.rng.choice(kinds))(self.rng.choice(NAMES))
        await trio.sleep(2)
        with trio.fail_after(90):
            for name in self.cluster.names:
                while not self.cluster[name].node.serving.is_set():  # noqa: ASYNC110 - virtual
                    await trio.sleep(0.2)

    async def start(self, name, **options):
        await self.cluster.start(name, seeds=NAMES, **(self.options | options))

    async def crash(self, name):
        self.cluster.kill(name)
        await trio.sleep(self.rng.choice((0.0, 3.0, 100.0)))
        await self.writer.write(5)
        await self.start(name)

    async def crash_all(self, _):
        await trio.sleep(SAVED_S if self.options["fsync_interval_s"] else 0.0)
        names = self.cluster.names
        for name in names:
            self.cluster.kill(name)
        await self.start_all(names)

    async def stop_all(self, _):
        names = self.cluster.names
        for name in names:
            await self.cluster.stop(name)
        await self.start_all(names)

    async def start_all(self, names):
        for name in self.rng.sample(names, len(names)):
            await self.start(name)
            await trio.sleep(self.rng.choice((0.0, 5.0)))

    async def resize(self, _):
        """Let the guest join, or leave and stop."""
        if is_there := GUEST in self.cluster.names:
            await self.change(leave=[GUEST])
            await self.cluster.stop(GUEST)
        else:
            await self.start(GUEST)
            await self.cluster.wait_reachable("n1", *NAMES, GUEST)
            await self.change(join=[GUEST])
        ring = await ring_of(self.cluster, "n1")
        assert (ring.member(GUEST) is None) is is_there

    async def change(self, **change):
        await until_done(self.cluster.ask, "n1", "change", **change)
        with trio.fail_after(60):
            while (await ring_of(self.cluster, "n1")).is_changing:  # noqa: ASYNC110 - virtual
                await trio.sleep(0.2)

    async def run_without(self, name):
        """Run a node without its disk for a while, then crash it or all nodes."""
        self.cluster.kill(name)
        await self.start(name, data_dir=None)
        await trio.sleep(5)
        await self.writer.write(20)
        await trio.sleep(self.rng.choice((1.0, 150.0)))
        if self.rng.random() < 0.5:
            await self.crash_all(name)
        else:
            await self.crash(name)

    async def old_copy(self, name):
        """Copy a node's disk; or, if there is a copy already, restart the node from that."""
        if name in self.copies:
            self.cluster.kill(name)
            self.cluster.disks[name] = self.copies.pop(name)
            if self.rng.random() < 0.5:
                await self.run_alone(name)
            await self.start(name)
        else:
            self.copies[name] = self.cluster.disks[name].after_crash(self.rng)

    async def run_alone(self, name):
        """Let a node write to its disk in a boot that no peer meets."""
        apart = self.cluster.network.faults.partition(name, list(self.cluster.names))
        await self.start(name)
        await trio.sleep(5)
        self.cluster.kill(name)
        for fault in apart:
            fault.stop()

    async def slow(self, name):
        await self.broken(name, self.rng.choice((0.1, 1.0, 8.0)), 0)

    async def fail(self, name):
        if self.rng.random() < 0.5:
            self.cluster.disks[name].lose()
        await self.broken(name, 0.0, errno.ENOSPC)

    async def broken(self, name, delay_s, failure):
        """Write while a disk is slow or fails with this errno (0: none); its node may crash."""
        end = self.cluster.disks[name].break_down(delay_s, failure)
        await self.writer.write(20)
        await trio.sleep(self.rng.choice((1.0, 20.0, 150.0)))
        await self.writer.write(3)
        if self.rng.random() < 0.4:
            await self.crash(name)
        end()
        await trio.sleep(25)  # until everything is saved


@virtual(horizon_s=HORIZON_S)
async def live(seed, events=EVENTS):
    """Play the random life of this seed, and check all keys after each event."""
    rng = random.Random(seed)
    options = {"data_dir": "disk", "fsync_interval_s": rng.choice((0.0, 1.0, 1.0))}
    async with (
        memory_cluster(3, seed=seed, boots_max=3, **options) as cluster,
        cluster.client() as cache,
    ):
        writer = Writer(cache, rng)
        disks = Disks(cluster, writer, options)
        for _ in range(events):
            await writer.write(25)
            await trio.sleep(rng.choice(PAUSES_S))
            await writer.write(5)
            await disks.happen()
            await writer.check()


@pytest.mark.nightly
@pytest.mark.swarm
@pytest.mark.parametrize("seed", [4, 6])
def test_no_value_is_lost_and_none_comes_back(seed):
    live(seed)


@pytest.mark.slow
def test_old_disks_would_bring_values_back():
    planted = patch.object(PeerJournals, "judge", lambda *_: JournalVerdict.CURRENT)
    with planted, pytest.raises(BaseExceptionGroup) as failed:
        live(3)
    assert failed.group_contains(AssertionError, match="key-")


if __name__ == "__main__":
    from loguru import logger

    logger.remove()
    for each in range(int(sys.argv[1]), int(sys.argv[2]) + 1):
        live(each)
        sys.stdout.write(f"{each} holds\n")
        sys.stdout.flush()
