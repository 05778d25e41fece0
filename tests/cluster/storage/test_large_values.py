"""`--value-max` alone allows values beyond the usual frame."""

import pytest
import trio

from actors.testing import virtual
from cluster.config import load
from cluster.core.telemetry.history import total_of
from cluster.errors import ValueTooLarge
from tests.cluster.kit.memory_cluster import ALL, memory_cluster

MIB = 1 << 20


def total(cluster, name, label="", node="n1"):
    return total_of(cluster[node].node.registry, name, label)


@pytest.mark.parametrize(("value", "frame_mib"), [("1KiB", 4), ("2MiB", 4), ("16MiB", 32)])
def test_frames_follow_values(value, frame_mib):
    assert load(["--value-max", value], {}).frame_max_bytes == frame_mib * MIB


@pytest.mark.slow
@virtual()
@pytest.mark.parametrize("method", ["set", "add"])
async def test_a_value_is_not_resent_while_it_travels(method):
    value = bytes(6 * MIB)
    async with (
        memory_cluster(3, value_max_bytes=len(value), no_anti_entropy=True) as cluster,
        cluster.only("n1") as cache,
    ):
        cluster.network.faults.slow_link(cluster.names, cluster.names, 20 * MIB)
        await getattr(cache, method)("k", value)
        await trio.sleep(3)
        assert total(cluster, "frame_bytes_total", "out") // len(value) == 2, "once to each peer"


@pytest.mark.nightly
@virtual()
async def test_values_are_not_resent_while_they_queue_behind_each_other():
    values = {f"k{number}": bytes(900_000) for number in range(12)}
    async with memory_cluster(2, no_anti_entropy=True) as cluster, cluster.only("n1") as cache:
        cluster.network.faults.slow_link(cluster.names, cluster.names, 600_000)
        await cache.set_many(values, ttl=600, timeout=40)
        await trio.sleep(5)
        copies = total(cluster, "frame_bytes_total", "out") // 900_000
        assert copies == 12


@pytest.mark.slow
@virtual()
async def test_a_node_with_the_old_limit_keeps_its_links_and_gets_the_value_later():
    value = bytes(100_000)
    async with memory_cluster(3) as cluster:
        await cluster.stop("n3")
        await cluster.start("n3", seeds=["n1"], value_max_bytes=1000, frame_max_bytes=65_536)
        await trio.sleep(5)
        before = total(cluster, "member_transitions_total")
        async with cluster.only("n1") as cache:
            await cache.set("large", value)
            await cache.set("small", 1, consistency=ALL)
            await trio.sleep(10)
        assert total(cluster, "member_transitions_total") == before
        assert cluster.logged("n1 warning", "n3", "--value-max")
        await cluster.stop("n3")
        await cluster.start("n3", seeds=["n1"])
        await trio.sleep(5)
        assert (await cluster.ask("n3", "status"))["bytes"] > len(value)


@pytest.mark.nightly
@virtual()
async def test_a_full_cache_makes_room_for_the_largest_values():
    value = bytes(16 * MIB)
    options = {"value_max_bytes": len(value), "memory_max_bytes": 16 * len(value)}
    async with memory_cluster(1, **options) as cluster, cluster.client() as cache:
        for number in range(22):
            await cache.set(f"k{number}", value)
        assert total(cluster, "evicted_total")


@pytest.mark.slow
@virtual()
async def test_a_node_with_the_default_limit_reads_many_values_of_nodes_with_a_higher_one():
    values = {f"k{number}": bytes(200_000) for number in range(30)}
    async with memory_cluster(3, value_max_bytes=16 * MIB) as cluster:
        await cluster.start("n4", seeds=["n1"], value_max_bytes=MIB, frame_max_bytes=4 * MIB)
        await trio.sleep(5)
        async with cluster.only("n4") as cache:
            await cache.set_many(values)
            assert len(await cache.get_many(values)) == len(values)


@virtual()
async def test_a_client_has_the_lowest_limit_of_the_nodes_that_are_connected():
    value = bytes(100_000)
    async with memory_cluster(3) as cluster, cluster.client() as cache:
        await cluster.stop("n3")
        await cluster.start("n3", seeds=["n1"], value_max_bytes=65_536)
        await trio.sleep(10)
        with pytest.raises(ValueTooLarge, match=r"65,536.* n3"):
            await cache.set("large", value)
        await cluster.stop("n3")
        await trio.sleep(1)
        await cache.set("large", value)
        assert await cache.get("large") == value
