"""Nodes report whether they may be restarted, while others start and stop."""

from contextlib import suppress

import pytest
import trio

from actors.testing import virtual
from cluster.core.messages.operations import FailureDetail
from cluster.errors import InvalidValue, Unavailable
from tests.cluster.kit.memory_cluster import generator, memory_cluster

PATIENCE_S = 60.0


async def unsafe_reason(cluster, name):
    status = await cluster.ask(name, "status")
    assert status["safe_to_restart"] == (not status["unsafe_reason"])
    return status["unsafe_reason"]


async def until_unsafe_reason(cluster, name, part):
    """Wait until the reason against stopping a node contains this text; empty: until there is
    none.
    """
    with trio.fail_after(PATIENCE_S):
        while True:
            reason = await unsafe_reason(cluster, name)
            if part in reason and bool(part) == bool(reason):
                return reason
            await trio.sleep(0.05)


async def until_safe_to_restart(cluster, name):
    await until_unsafe_reason(cluster, name, part="")


@pytest.mark.slow
@virtual()
async def test_each_of_three_may_end_until_one_does_and_again_when_it_has_its_replicas():
    async with memory_cluster(3) as cluster, cluster.client(timeout=2.0) as cache:
        await cache.set_many({f"key-{number}": b"x" * 1000 for number in range(500)})
        for name in cluster.names:
            await until_safe_to_restart(cluster, name)
        await cluster.stop("n3")
        assert await unsafe_reason(cluster, "n1") == "n3 cannot be reached"
        await cluster.start("n3", seeds=("n1", "n2"), bootstrap_expect=3)
        seen = set()
        while not cluster["n3"].node.serving.is_set():
            seen.add(await unsafe_reason(cluster, "n1"))
            await trio.sleep(0.005)
        assert "replicas are being recovered at n3" in seen
        assert "" not in seen, "n1 is never safe to restart before n3 is ready"
        for name in cluster.names:
            await until_safe_to_restart(cluster, name)


@pytest.mark.slow
@virtual()
async def test_hints_keep_a_node_until_they_are_delivered():
    async with memory_cluster(5) as cluster, cluster.only("n1", timeout=2.0) as cache:
        cluster.kill("n5")
        await cluster.wait_reachable("n1", "n2", "n3", "n4")
        await cache.set_many({f"key-{number}": number for number in range(100)})
        await until_unsafe_reason(cluster, "n1", "it keeps hints for n5")
        await cluster.start("n5", seeds=("n1", "n2"), bootstrap_expect=5)
        await until_safe_to_restart(cluster, "n1")
        assert (await cluster.ask("n1", "hints"))["total"] == 0


@pytest.mark.slow
@virtual()
async def test_small_clusters_say_what_a_restart_costs():
    async with memory_cluster(2) as cluster:
        assert "two copies" in await until_unsafe_reason(cluster, "n1", "unavailable at QUORUM")
    async with memory_cluster(1) as cluster:
        assert "would be lost" in await unsafe_reason(cluster, "n1")
        async with cluster.client() as cache:
            with pytest.raises(Unavailable) as caught:
                await cache.control("drain")
        assert caught.value.detail == FailureDetail.LASTING


async def refusal_of_drain(cluster, name, **arguments):
    """Ask a node to stop; return why it refuses, or an empty text if it stops."""
    try:
        answer = await cluster.ask(name, "drain", **arguments)
    except Unavailable as refusal:
        assert not cluster[name].node.drained.is_set()
        assert not (await cluster.ask(name, "status"))["ending"]
        return str(refusal)
    assert answer == {"node": name, "ending": True}
    assert cluster[name].node.drained.is_set()
    return ""


@pytest.mark.slow
@virtual()
async def test_a_node_ends_on_request_unless_it_is_needed():
    async with memory_cluster(3) as cluster:
        await until_safe_to_restart(cluster, "n1")
        assert await refusal_of_drain(cluster, "n1") == ""
        assert await refusal_of_drain(cluster, "n1") == "", "asked again, it says the same again"
        assert (await cluster.ask("n1", "status"))["ending"]
        assert await refusal_of_drain(cluster, "n2") == "n2 is needed: n1 is shutting down, too"
        await cluster.stop("n1")
        assert await refusal_of_drain(cluster, "n2") == "n2 is needed: n1 cannot be reached"
        with pytest.raises(InvalidValue, match="force must be true or false"):
            await cluster.ask("n2", "drain", force="yes")
        assert await refusal_of_drain(cluster, "n2", force=True) == ""


@pytest.mark.slow
@virtual()
async def test_a_node_stays_while_the_others_cannot_reach_each_other():
    async with memory_cluster(3) as cluster:
        await until_safe_to_restart(cluster, "n1")
        cuts = cluster.network.faults.partition("n2", "n3")
        await cluster.wait_reachable("n2", "n1")
        reason = await until_unsafe_reason(cluster, "n1", "n2 cannot reach n3; n3 cannot reach n2")
        assert await refusal_of_drain(cluster, "n1") == f"n1 is needed: {reason}"
        for cut in cuts:
            cut.stop()
        await cluster.wait_reachable("n2", "n1", "n3")
        await cluster.wait_reachable("n3", "n1", "n2")
        assert await refusal_of_drain(cluster, "n1") == ""


@pytest.mark.slow
@virtual()
async def test_of_nodes_that_are_asked_at_the_same_moment_one_ends_at_most():
    async with memory_cluster(3) as cluster:
        await until_safe_to_restart(cluster, "n1")
        rng, ended = generator(7), 0
        for _ in range(30):  # in about half of these rounds one ends
            async with trio.open_nursery() as nursery:
                for name in cluster.names:
                    await trio.sleep(rng.choice((0.0, 0.001, 0.003)))
                    nursery.start_soon(drained_or_refused, cluster, name)
            ending = [name for name in cluster.names if cluster[name].node.drained.is_set()]
            assert len(ending) <= 1
            for name in ending:
                ended += 1
                await cluster.stop(name)
                others = tuple(cluster.names)
                await cluster.start(name, seeds=others, bootstrap_expect=3)
                for each in cluster.names:
                    await until_safe_to_restart(cluster, each)
            if ended == 5:
                break
        assert ended == 5, "and they do not stand in each other's way for ever"


async def drained_or_refused(cluster, name):
    with suppress(Unavailable):
        await cluster.ask(name, "drain")


@pytest.mark.slow
@virtual()
async def test_a_cancelled_drain_request_leaves_the_node_running():
    async with memory_cluster(3) as cluster:
        await until_safe_to_restart(cluster, "n1")
        cluster.network.faults.delay("n1", ["n2", "n3"], 0.1, 0.1)
        with trio.move_on_after(0.05) as scope:
            await cluster.ask("n1", "drain")
        assert scope.cancelled_caught
        assert not cluster["n1"].node.drained.is_set()
        assert not (await cluster.ask("n1", "status"))["ending"]


@pytest.mark.slow
@virtual()
async def test_a_node_that_stops_hands_over_the_hints_that_can_be_delivered():
    async with memory_cluster(3, no_anti_entropy=True) as cluster:
        faults = cluster.network.faults.partition("n3", ["n1", "n2"])
        await cluster.wait_reachable("n1", "n2")
        async with cluster.only("n1", timeout=2.0) as cache:
            await cache.set_many({f"key-{number}": number for number in range(50)})
        await until_unsafe_reason(cluster, "n1", "it keeps hints for n3")
        for each in faults:
            each.stop()
        await cluster.wait_reachable("n1", "n2", "n3")
        assert (await cluster.ask("n1", "hints"))["targets"] == {"n3": 50}
        await cluster.stop("n1")
        held = [await cluster.held(f"key-{number}") for number in range(50)]
        assert all(each["n3"] == each["n2"] is not None for each in held)
