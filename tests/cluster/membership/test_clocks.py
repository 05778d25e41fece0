"""Machines with wrong clocks: the nodes follow the majority of clocks."""

import pytest
import trio

from actors.testing import virtual
from cluster.core.membership.agreed_time import MEMORY_S
from tests.cluster.kit.memory_cluster import ALL, empty_cluster

HOUR_MS = 3_600_000
QUICK_S = 0.15
"""A timeout that is longer than any write here takes, and shorter than the first resend."""


async def start_with_skews(cluster, skews_ms, **options):
    for name, skew_ms in skews_ms.items():
        seeds = () if name == "n1" else ("n1",)
        await cluster.start(
            name, seeds=seeds, bootstrap_expect=len(skews_ms), skew_ms=skew_ms, **options
        )
    await cluster.serving()
    for name in cluster.names:
        await cluster.wait_reachable(name, *cluster.names)


async def write_by_all(cluster, turns=3):
    """Write and read a key through each node in turn, and check that the stamps rise."""
    stamps = []
    for turn in range(turns * len(cluster.names)):
        async with cluster.only(cluster.names[turn % len(cluster.names)]) as one:
            stamps.append(await one.set("key", turn, ttl=None, consistency=ALL, timeout=QUICK_S))
            assert await one.get("key", timeout=QUICK_S) == turn
            new_key = f"new {trio.current_time()}"
            await one.set(new_key, turn, ttl=2, timeout=QUICK_S)
            assert await one.get(new_key, timeout=QUICK_S) == turn
    assert stamps == sorted(stamps), "each write comes after the one before it"


@pytest.mark.slow
@virtual()
@pytest.mark.parametrize("skew_ms", [5_000, -5_000, HOUR_MS, -HOUR_MS])
async def test_two_that_agree_decide_and_the_third_writes_like_them(skew_ms):
    async with empty_cluster() as cluster:
        await start_with_skews(cluster, {"n1": skew_ms, "n2": 0, "n3": 30})
        await write_by_all(cluster)
        offset_s = cluster["n1"].counter("hypercache_dist_clock_offset_seconds")
        assert offset_s == pytest.approx(skew_ms / 1000, abs=0.1)
        told_ms = [(await cluster.ask(name, "status"))["wall_ms"] for name in ("n1", "n2")]
        assert told_ms[0] - told_ms[1] == pytest.approx(skew_ms, abs=100), "as doctor compares them"
        where = "ahead of" if skew_ms > 0 else "behind"
        told = [line for line in cluster.log if "the clock of this machine" in line]
        [line] = told
        assert line.startswith("n1 warning")
        assert f"{abs(skew_ms) / 1000:.1f} s {where} those of most members" in line
        for name in cluster.names:
            stats = (await cluster.ask(name, "stats"))["replicator"]
            assert (stats["replica_refused_skewed"], stats["stamps_skewed"]) == (0, 0)


@pytest.mark.slow
@virtual()
async def test_a_clock_that_jumps_forth_and_back_is_noticed_at_once():
    async with empty_cluster() as cluster:
        await start_with_skews(cluster, {"n1": 0, "n2": 0, "n3": 0})
        world = cluster["n2"].node.environment
        for skew_ms in (5_000, 0, -5_000, HOUR_MS, 0):
            world.skew_ms = skew_ms
            await write_by_all(cluster, turns=1)
            await trio.sleep(3)
            await write_by_all(cluster, turns=1)
        assert cluster.logged(
            "n2 info", "the clock of this machine agrees with the other clocks again"
        )


@pytest.mark.slow
@virtual()
async def test_a_cluster_whose_clocks_are_all_set_right_follows_them():
    async with empty_cluster() as cluster:
        await start_with_skews(cluster, {"n1": -20_000, "n2": -20_000, "n3": -20_000})
        for name in cluster.names:
            cluster[name].node.environment.skew_ms = 0
            await write_by_all(cluster, turns=1)
            await trio.sleep(5)
        for name in cluster.names:
            assert cluster[name].counter("hypercache_dist_clock_offset_seconds") == pytest.approx(
                0, abs=0.1
            )


@pytest.mark.slow
@virtual()
@pytest.mark.parametrize("skews_ms", [(5_000, 0), (0, 5_000, 10_000), (HOUR_MS, 0, -5_000)])
async def test_where_nobody_can_tell_who_is_right_all_go_by_the_lowest(skews_ms):
    async with empty_cluster() as cluster:
        await start_with_skews(
            cluster, {f"n{at}": skew_ms for at, skew_ms in enumerate(skews_ms, 1)}
        )
        await trio.sleep(5)  # by then, answers from before the lowest clock was known have expired
        await write_by_all(cluster)


@pytest.mark.slow
@virtual()
async def test_of_two_nodes_both_go_on_writing_after_one_was_set_back():
    async with empty_cluster() as cluster:
        await start_with_skews(cluster, {"n1": 0, "n2": 0})
        cluster["n2"].node.environment.skew_ms = -HOUR_MS
        await write_by_all(cluster, turns=1)
        await trio.sleep(MEMORY_S + 10)  # no node can tell any more which clock is right
        await write_by_all(cluster, turns=1)
        again = "info the clock of this machine agrees with the other clocks again"
        assert not any(again in line for line in cluster.log)
        cluster["n2"].node.environment.skew_ms = 0
        await trio.sleep(5)
        await write_by_all(cluster)
        assert {f"n1 {again}", f"n2 {again}"} <= set(cluster.log)


@pytest.mark.slow
@virtual()
@pytest.mark.parametrize(
    ("count", "membership"), [(1, "swim"), (1, "static"), (3, "swim"), (3, "static")]
)
async def test_nodes_whose_clocks_are_all_set_back_go_on_writing(count, membership):
    """This happens if all nodes run on one machine."""
    async with empty_cluster() as cluster:
        await start_with_skews(
            cluster, {f"n{at}": 0 for at in range(1, count + 1)}, membership=membership
        )
        for sleep_s in (0, MEMORY_S + 10):
            await trio.sleep(sleep_s)
            await write_by_all(cluster, turns=1)
            for name in cluster.names:
                cluster[name].node.environment.skew_ms -= HOUR_MS
            await write_by_all(cluster, turns=1)
            await trio.sleep(5)
            await write_by_all(cluster, turns=1)
            offset_s = cluster["n1"].counter("hypercache_dist_clock_offset_seconds")
            assert offset_s == pytest.approx(0, abs=0.1)


@pytest.mark.slow
@virtual()
@pytest.mark.parametrize("count", [2, 3])
async def test_a_node_that_starts_after_all_clocks_were_set_back_recovers_its_replicas(count):
    async with empty_cluster() as cluster:
        await start_with_skews(cluster, {f"n{at}": 0 for at in range(1, count + 1)})
        await write_by_all(cluster, turns=1)
        for name in cluster.names:
            cluster[name].node.environment.skew_ms = -HOUR_MS
        life = await cluster.stop("n2")
        await cluster.start(
            "n2", seeds=("n1",), bootstrap_expect=count, skew_ms=-HOUR_MS, above=life.node.boot
        )
        await cluster.serving()
        await write_by_all(cluster, turns=1)
