"""Deletes, recreations, expiries and overwrites, against everything that can hide them from an
owner.

Each cell of the matrix is a cluster of three nodes in which one owner holds an old value, and a
fault happens while the key is changed. In the end all owners must hold the outcome: first with a
tombstone or expiry marker, then, long after, with no record at all, and never the old value.
"""

from contextlib import asynccontextmanager

import pytest
import trio

from actors.testing import virtual
from chaos.simulated.cluster import WALL_START_MS
from cluster.core.anti_entropy.differences import ABSENT, PurgeAges
from cluster.core.storage import record as rec
from cluster.services.messages.replicator import GetRecord
from tests.cluster.kit.memory_cluster import ALL, ONE, QUORUM, memory_cluster

pytestmark = pytest.mark.swarm

NAMES = ("n1", "n2", "n3")
KEYS = [f"key-{number}" for number in range(12)]
INTERVAL_S = 10.0
OPTIONS = {"tombstone_ttl_ms": 60_000, "sync_interval_s": INTERVAL_S}
LIMITS = PurgeAges(tombstone_ms=60_000, offset_ms=500)
FORGOTTEN_S = 400.0
"""A pause after which tombstones are purged: their lifetime, late messages and all comparisons."""


# --------------------------------------------------------------------------- rows: what is done


async def delete(cache):
    await cache.delete_many(KEYS)


async def recreate(cache):
    await cache.delete_many(KEYS)
    await cache.set_many(dict.fromkeys(KEYS, "again"))
    return "again"


async def expire(cache):
    await cache.set_many(dict.fromkeys(KEYS, "short"), ttl=2)


async def overwrite(cache):
    await cache.set_many(dict.fromkeys(KEYS, "new"))
    return "new"


# --------------------------------------------------------------------------- columns: what happens


@asynccontextmanager
async def replica_down(cluster):
    """An owner is unreachable for a while, and keeps its memory."""
    faults = cluster.network.faults.partition("n3", ["n1", "n2"])
    yield
    await trio.sleep(10)
    for fault in faults:
        fault.stop()


@asynccontextmanager
async def hint_lost(cluster):
    """The coordinator that has the hints for the missed write loses its memory."""
    async with replica_down(cluster):
        yield
    cluster.kill("n1")
    await cluster.start("n1", seeds=("n2",), bootstrap_expect=3, **OPTIONS)


@asynccontextmanager
async def hint_expired(cluster):
    """An owner is away for longer than hints for it are kept."""
    async with replica_down(cluster):
        yield


@asynccontextmanager
async def restarted_empty(cluster):
    """An owner is killed and restarts with empty memory."""
    cluster.kill("n3")
    await cluster.wait_reachable("n1", "n1", "n2")
    await cluster.wait_reachable("n2", "n1", "n2")
    yield
    await cluster.start("n3", seeds=("n1",), bootstrap_expect=3, **OPTIONS)


@asynccontextmanager
async def duplicated_late(cluster):
    """Every message between nodes arrives twice and late, and messages overtake each other."""
    table = cluster.network.faults
    faults = [
        made
        for a in NAMES
        for b in NAMES
        if a != b
        for made in (table.duplicate(a, b, 1.0), table.reorder(a, b, 0.5, 3.0))
    ]
    yield
    await trio.sleep(10)
    for fault in faults:
        fault.stop()


@asynccontextmanager
async def clock_skew(cluster):
    """The clock of the change's coordinator is behind the others, as far as nodes accept."""
    for name, skew_ms in (("n1", -240), ("n2", 0), ("n3", 240)):
        cluster[name].node.environment.skew_ms = skew_ms
    async with cluster.only("n3") as ahead:
        await ahead.set_many(dict.fromkeys(KEYS, "old"), consistency=ALL)
    yield


ROWS = (delete, recreate, expire, overwrite)
COLUMNS = (
    replica_down,
    hint_lost,
    hint_expired,
    restarted_empty,
    duplicated_late,
    clock_skew,
)
OPTIONS_OF = {hint_expired: {"hint_ttl_s": 2.0}}


async def replicas(cluster, key):
    """Return the version of each node's replica of a key; None if it has none, or one past its age
    limit.
    """
    asked = GetRecord(key.encode())
    held, now_ms = {}, round(trio.current_time() * 1000)
    for name in cluster.names:
        replica = await cluster[name].node.system.ref("replicator").ask(asked, timeout_s=2.0)
        version = ABSENT if replica is None else rec.version(replica)
        over = version == ABSENT or LIMITS.is_purgeable(version, WALL_START_MS + now_ms)
        held[name] = None if over else version
    return held


async def assert_all_hold(cluster, wanted):
    """Check that all owners hold the same, and that each node returns it at level ONE."""
    for key in KEYS:
        held = await replicas(cluster, key)
        assert len(set(held.values())) == 1, (key, held)
    for name in NAMES:
        async with cluster.only(name) as one:
            found = await one.get_many(KEYS, consistency=ONE)
            assert found == ({} if wanted is None else dict.fromkeys(KEYS, wanted)), name


@pytest.mark.nightly
@pytest.mark.parametrize("column", COLUMNS, ids=lambda each: each.__name__)
@pytest.mark.parametrize("row", ROWS, ids=lambda each: each.__name__)
@virtual()
async def test_the_outcome_reaches_every_owner_and_the_old_value_never_comes_back(row, column):
    async with memory_cluster(3, **OPTIONS, **OPTIONS_OF.get(column, {})) as cluster:
        async with cluster.client() as cache:
            await cache.set_many(dict.fromkeys(KEYS, "old"), consistency=ALL)
        async with column(cluster), cluster.only("n1", consistency=QUORUM) as cache:
            wanted = await row(cache)
        for name in NAMES:
            await cluster.wait_reachable(name, *NAMES)
        await trio.sleep(INTERVAL_S + 3)
        await assert_all_hold(cluster, wanted)
        await trio.sleep(FORGOTTEN_S)
        await assert_all_hold(cluster, wanted)
        if wanted is None:
            for name in NAMES:
                stats = (await cluster.ask(name, "stats"))["replicator"]
                assert stats["records"] == 0, "it is forgotten"
