"""Nodes send invalidations to clients with a near cache."""

import pytest
import trio

from actors.testing import virtual
from cluster.client import Consistency, Near
from tests.cluster.kit.memory_cluster import QUIET, memory_cluster

LONG = 3600
SOON_S = 0.2
KEYS = [f"k{number}" for number in range(30)]


def figure(cluster, name, *nodes):
    """Return a metric, summed over these nodes, or all."""
    return sum(
        series.value
        for node, life in cluster.lives.items()
        if node in (nodes or cluster.lives)
        for family in life.node.registry.families()
        if family.name == f"hypercache_dist_{name}"
        for series in family.series.values()
    )


@pytest.mark.slow
@virtual()
async def test_another_clients_writes_invalidate_the_near_cache_at_once():
    async with (
        memory_cluster(3, **QUIET) as cluster,
        cluster.client() as writer,
        cluster.client(near=LONG) as reader,
    ):
        await writer.set_many(dict.fromkeys(KEYS, "old"))
        assert await reader.get_many([*KEYS, "absent"]) == dict.fromkeys(KEYS, "old")
        await trio.sleep(SOON_S)
        await writer.set_many(dict.fromkeys(KEYS[:10], "new"))
        await writer.delete(KEYS[10])
        await writer.incr("absent")
        await writer.set(KEYS[11], "atomic", consistency=Consistency.LINEARIZABLE)
        await trio.sleep(SOON_S)
        expected = dict.fromkeys(KEYS, "old") | dict.fromkeys(KEYS[:10], "new")
        expected |= {KEYS[11]: "atomic", "absent": 1}
        del expected[KEYS[10]]
        assert await reader.get_many([*KEYS, "absent"]) == expected
        near = reader.statistics().near
        assert near.ended_by_push == 13, "11 sets, a delete and an increment"
        assert near.misses == 31 + 13, "each key at first, and the changed ones again"
        await reader.set(KEYS[20], "mine")
        await trio.sleep(SOON_S)
        assert await reader.get(KEYS[20]) == "mine"
        assert reader.statistics().near.misses == near.misses, "it knows its own writes"


@pytest.mark.slow
@virtual()
async def test_keys_first_read_through_a_non_replica_still_get_invalidations():
    """Two of five nodes own no replica of a key, and do not hear of its changes."""
    async with memory_cluster(5, **QUIET) as cluster, cluster.client() as writer:
        await writer.set_many(dict.fromkeys(KEYS, "old"))
        async with cluster.client("n1", near=LONG) as reader:
            assert await reader.get_many(KEYS) == dict.fromkeys(KEYS, "old")
            await trio.sleep(SOON_S)
            assert await reader.get_many(KEYS) == dict.fromkeys(KEYS, "old")
            await trio.sleep(SOON_S)
            await writer.set_many(dict.fromkeys(KEYS, "new"))
            await trio.sleep(SOON_S)
            assert await reader.get_many(KEYS) == dict.fromkeys(KEYS, "new")


@pytest.mark.slow
@virtual()
async def test_nothing_is_left_of_a_client_that_has_gone():
    async with memory_cluster(3, **QUIET) as cluster, cluster.client() as writer:
        async with cluster.client(near=LONG) as reader:
            await reader.get_many(KEYS)
            await writer.set_many(dict.fromkeys(KEYS, 1))
            await trio.sleep(SOON_S)
            assert figure(cluster, "followers") > 0
            told = figure(cluster, "invalidations_sent_total")
            assert told > 0
        await trio.sleep(SOON_S)
        assert figure(cluster, "followers") == 0
        await writer.set_many(dict.fromkeys(KEYS, 2))
        await trio.sleep(SOON_S)
        assert figure(cluster, "invalidations_sent_total") == told
        async with cluster.client(near=Near(follow=False)) as reader:
            await reader.get_many(KEYS)
            assert figure(cluster, "followers") == 0


@pytest.mark.slow
@virtual()
async def test_near_cache_entries_from_a_lost_node_are_dropped_and_read_again():
    async with (
        memory_cluster(3, **QUIET) as cluster,
        cluster.client() as writer,
        cluster.client(near=LONG) as reader,
    ):
        await writer.set_many(dict.fromkeys(KEYS, 1))
        for key in KEYS:
            assert await reader.get(key) == 1
        held = reader.statistics().near.entries
        told_by = [name for name in cluster.names if figure(cluster, "followers", name)]
        cluster.kill(told_by[0])
        await trio.sleep(SOON_S)
        near = reader.statistics().near
        assert 0 < near.ended_by_push == held - near.entries
        assert await reader.get_many(KEYS) == dict.fromkeys(KEYS, 1)
        await writer.set_many(dict.fromkeys(KEYS, 2))
        await trio.sleep(SOON_S)
        assert await reader.get_many(KEYS) == dict.fromkeys(KEYS, 2)
