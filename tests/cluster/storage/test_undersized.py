"""A node with far less memory than the others takes nothing from them, and keeps to its limit."""

import pytest
import trio

from actors.testing import virtual
from cluster.core.journal import upkeep
from cluster.core.messages.operations import FailureCode
from cluster.core.reserved_keys import ROOM_PREFIX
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


@pytest.mark.parametrize("leader", ["n1", "n2"])
@virtual()
async def test_an_ordered_database_grows_until_the_others_are_full(leader):
    async with memory_cluster(3, **OPTIONS, eviction="none") as cluster:
        await restart(cluster, "n1", LOW, eviction="none")
        session = ReservedSession(cluster, leader)
        for numbers, refusal in (range(50), None), (range(50, 100), FailureCode.FULL):
            for number in numbers:
                assert await session.write([page(number)], VALUE) is None
            assert await held_bytes(cluster, "n1") <= HARD_LOW
            assert await session.write([ROOM_PREFIX + b"a"], b"") == refusal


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
