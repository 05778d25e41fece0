"""A node with far less memory than the others takes nothing from them, and keeps to its limit."""

import pytest
import trio

from actors.testing import virtual
from cluster.core.journal import upkeep
from cluster.core.owners import memory_sizes
from cluster.core.ring import waiting
from cluster.core.ring_automation import absence
from cluster.errors import Unavailable
from tests.cluster.kit.memory_cluster import ALL, memory_cluster
from tests.cluster.kit.reserved_session import ReservedSession, page
from tests.cluster.storage.test_memory import metric

pytestmark = pytest.mark.slow

NODES = ("n1", "n2", "n3")
LIMIT = 200_000
LOW = 40_000
HARD_LOW = 1.1 * LOW
OPTIONS = {"memory_max_bytes": LIMIT, "value_max_bytes": 4096, "virtual_nodes": 256}
DISK = {"data_dir": "disk"}
VALUE = b"." * 2000
VALUES = {f"key-{number}": VALUE for number in range(70)}
WITH_AND_WITHOUT_DISKS = pytest.mark.parametrize("disk", [{}, DISK], ids=["no disks", "disks"])


async def start(cluster, name, limit, **options):
    await cluster.start(name, seeds=NODES, **OPTIONS | options | {"memory_max_bytes": limit})
    await trio.sleep(6)


async def restart(cluster, name, limit, **options):
    await cluster.stop(name)
    await start(cluster, name, limit, **options)


async def write(cluster, keys):
    """Write at n1, which is the small node."""
    async with cluster.only("n1") as cache:
        for key in keys:
            await cache.set(key, VALUE)
    await trio.sleep(3)


async def kept(cluster, **level):
    """Return how many of `VALUES` a client of n1 finds."""
    async with cluster.only("n1") as cache:
        return len(await cache.get_many(VALUES, **level))


async def held_bytes(cluster, name):
    return (await cluster.ask(name, "status"))["memory_bytes"]


@virtual()
async def test_the_others_evict_only_when_they_are_full_themselves():
    async with memory_cluster(3, **OPTIONS) as cluster:
        await restart(cluster, "n1", LOW)
        await write(cluster, VALUES)
        assert await kept(cluster) == len(VALUES)
        assert not (await cluster.ask("n2", "status"))["safe_to_restart"]
        await write(cluster, (f"more-{number}" for number in range(100)))
        assert await held_bytes(cluster, "n1") <= HARD_LOW
        assert 0.8 * LIMIT < await held_bytes(cluster, "n2") <= LIMIT


@WITH_AND_WITHOUT_DISKS
@virtual()
async def test_a_start_with_too_low_a_limit_loses_no_value(disk):
    async with memory_cluster(3, **OPTIONS, **disk) as cluster:
        await write(cluster, VALUES)
        await restart(cluster, "n1", LOW, **disk)
        assert await held_bytes(cluster, "n1") <= HARD_LOW
        first = (await cluster.ask("n2", "overview"))["findings"][0]
        assert first["advice"].startswith("give n1 the --memory-max")
        await restart(cluster, "n1", LIMIT, **disk)
        assert await kept(cluster, consistency=ALL) == len(VALUES)


@virtual()
async def test_its_disk_stays_whole_while_an_owner_is_not_heard(monkeypatch):
    monkeypatch.setattr(upkeep, "SMALL_BYTES", 0)
    async with memory_cluster(3, **OPTIONS, **DISK) as cluster:
        await write(cluster, VALUES)
        await cluster.stop("n3")
        await restart(cluster, "n1", LOW, **DISK)
        await restart(cluster, "n2", LIMIT, **DISK)
        await restart(cluster, "n1", LIMIT, **DISK)
        await trio.sleep(6)
        assert await kept(cluster) == len(VALUES)


@pytest.mark.parametrize("coordinator", ["n1", "n2"])
@virtual()
async def test_it_refuses_reserved_keys_that_the_others_take(coordinator):
    async with memory_cluster(3, **OPTIONS, eviction="none") as cluster:
        await restart(cluster, "n1", LOW, eviction="none")
        session = ReservedSession(cluster, coordinator)
        for number in range(100):
            assert await session.write([page(number)], VALUE) is None
        assert await held_bytes(cluster, "n1") <= HARD_LOW


@WITH_AND_WITHOUT_DISKS
@pytest.mark.parametrize("limit", [LIMIT // 2, LOW, 5 * LIMIT])
@virtual()
async def test_the_limit_is_changed_node_by_node(disk, limit):
    async with memory_cluster(3, **OPTIONS, **disk) as cluster:
        await write(cluster, VALUES)
        for name in NODES:
            await restart(cluster, name, limit, **disk)
            is_undersized = (name, limit) == ("n1", LOW)
            assert (await cluster.ask(name, "status"))["ready"] is not is_undersized
            await write(cluster, (f"{name}-{number}" for number in range(20)))
        assert max(await metric(cluster, "memory_bytes")) <= limit


@virtual()
async def test_its_disk_stays_whole_while_some_partitions_have_an_unheard_owner():
    async with memory_cluster(5, **OPTIONS, **DISK) as cluster:
        await write(cluster, VALUES)
        await cluster.stop("n5")
        await restart(cluster, "n1", LOW, **DISK)
        await restart(cluster, "n1", LIMIT, **DISK)
        await start(cluster, "n5", LIMIT, **DISK)
        await trio.sleep(20)
        assert await kept(cluster) == len(VALUES)


@pytest.mark.parametrize("was_heard", [True, False])
@virtual()
async def test_it_evicts_and_serves_once_a_larger_owner_is_gone(monkeypatch, was_heard):
    """The last writes at n1 would raise if it did not serve."""
    monkeypatch.setattr(memory_sizes, "GONE_S", 20.0)
    async with memory_cluster(3, **OPTIONS, **DISK) as cluster:
        await write(cluster, (f"old-{number}" for number in range(130)))
        await restart(cluster, "n2", 5 * LIMIT, **DISK)
        if was_heard:
            await restart(cluster, "n3", 5 * LIMIT, **DISK)
            await write(cluster, VALUES)
        await cluster.stop("n3")
        if not was_heard:
            await restart(cluster, "n1", LIMIT, **DISK)
        before = await held_bytes(cluster, "n2")
        await trio.sleep(10)
        assert await held_bytes(cluster, "n2") == before, "n3 may only be restarting"
        await trio.sleep(15)
        await write(cluster, (f"new-{number}" for number in range(40)))


async def members(cluster):
    """Return the members that hold replicas, in a ring that must be stable."""
    ring = await cluster.ask("n2", "ring")
    assert not ring["change"]
    return [each["id"] for each in ring["nodes"] if not each["void"]]


@pytest.mark.parametrize("is_needed", [True, False], ids=["needed", "fits again"])
@virtual()
async def test_it_does_not_stay_void(monkeypatch, is_needed):
    monkeypatch.setattr(absence, "LONG_AWAY_S", absence.AWAY_S)
    monkeypatch.setattr(absence, "SYNC_INTERVALS_MIN", 1)
    monkeypatch.setattr(memory_sizes, "GONE_S", 30.0)
    options = {"tombstone_max_bytes": 10_000}
    async with memory_cluster(3, **OPTIONS, **options) as cluster:
        await restart(cluster, "n1", LOW, **options)
        await write(cluster, VALUES)
        await trio.sleep(15)
        async with cluster.only("n2") as cache:
            await cache.delete_many([f"gone-{number}" for number in range(100)])
            await trio.sleep(120)  # it returns once, runs out of room again, and has to pause
            assert await members(cluster) == ["n2", "n3"]
            if is_needed:
                cluster.kill("n3")
            else:
                await cache.delete_many(list(VALUES)[3:])
                monkeypatch.setattr(waiting, "RETURN_PAUSE_S", 30.0)
        await trio.sleep(50)
        assert (await cluster.ask("n1", "status"))["ready"]
        await write(cluster, ["new"])


async def fill_small_node(cluster, *, votes):
    """Leave n1 without room, and start n4.

    With `votes`, n1 gets its low limit before the writes. Otherwise it gets it afterwards, and
    cannot recover its replicas.
    """
    if votes:
        await restart(cluster, "n1", LOW)
    await write(cluster, VALUES)
    if not votes:
        await restart(cluster, "n1", LOW)
    await start(cluster, "n4", LIMIT)


@pytest.mark.parametrize(
    ("votes", "leave", "is_replaced"), [(True, {}, False), (False, {"leave": "n1"}, True)]
)
@virtual()
async def test_a_change_that_needs_it_is_refused_with_advice_that_works(votes, leave, is_replaced):
    async with memory_cluster(3, **OPTIONS) as cluster:
        await fill_small_node(cluster, votes=votes)
        await trio.sleep(40)
        with pytest.raises(Unavailable, match=r"--memory-max .* stop it.* replace n1 --with n4"):
            await cluster.ask("n2", "change", join="n4", **leave)
        await cluster.stop("n1")
        if is_replaced:
            await cluster.ask("n2", "change", replace="n1=n4")
        else:
            await start(cluster, "n1", LIMIT)
            await cluster.ask("n2", "change", join="n4")
        await trio.sleep(10)
        assert "n4" in await members(cluster)
        async with cluster.only("n4") as cache:
            assert await cache.get_many(VALUES, consistency=ALL) == VALUES


@virtual()
async def test_it_is_replaced_while_it_runs_if_its_replicas_vote():
    async with memory_cluster(3, **OPTIONS) as cluster:
        await fill_small_node(cluster, votes=True)
        await cluster.ask("n2", "change", replace="n1=n4")
        await trio.sleep(10)
        assert await members(cluster) == ["n2", "n3", "n4"]


@virtual()
async def test_it_cancels_a_change_during_which_it_runs_out_of_room():
    async with memory_cluster(3, **OPTIONS) as cluster:
        await write(cluster, VALUES)
        await start(cluster, "n4", LIMIT, no_rebalance=True)
        await cluster.ask("n2", "change", join="n4")
        await restart(cluster, "n1", LOW)
        await trio.sleep(25)
        assert await members(cluster) == list(NODES)
        assert await kept(cluster) == len(VALUES)
