"""A degraded node leads an ordered database only for its own clients."""

import attrs
import pytest
import trio

from actors.testing import virtual
from cluster.core.failure_detector.degradation import DEGRADED_S
from tests.redis.port.ordered.kit import counted, ordered
from tests.redis.port.ports import say

pytestmark = pytest.mark.slow

NOTICED_S = 15.0


def ordered_actor(cluster, node):
    return cluster[node].node.system.cell("ordered").current._behaviour


async def degrade(cluster, node):
    others = [name for name in cluster.names if name != node]
    cluster.network.faults.delay(node, others, 0.2, 0.2)
    await trio.sleep(NOTICED_S)
    assert cluster.logged(f"{node} info most peers answer")


@pytest.mark.parametrize(("is_degraded", "takeovers"), [(False, 1), (True, 0)])
@virtual()
async def test_a_degraded_node_declines_a_handover(is_degraded, takeovers):
    async with ordered() as (cluster, connect):
        actor = ordered_actor(cluster, "n1")
        actor._limits = attrs.evolve(actor._limits, hand_over_commits=4)
        await say(await connect("n1"), "INCR n")
        if is_degraded:
            await degrade(cluster, "n2")
        link = await connect("n2")
        for number in range(2, 12):
            assert await say(link, "INCR n") == number
        assert counted(cluster, "takeovers_total", nodes=["n2"]) == takeovers


@virtual()
async def test_a_sole_survivor_undoes_a_pop_once_a_majority_is_back():
    async with ordered(resp_redeliver="all") as (cluster, connect):
        await trio.sleep(2)
        await say(await connect("n1"), "RPUSH q a", "BLPOP q 1")
        cluster.kill("n1")
        cluster.network.faults.partition("n2", "n3")
        await trio.sleep(NOTICED_S)
        assert cluster.logged("n2 info most peers answer")
        cluster.network.faults.clear()
        await trio.sleep(DEGRADED_S)
        assert counted(cluster, "redelivered_total", nodes=["n2", "n3"]) == 1


@virtual()
async def test_a_degraded_node_finds_a_leader_for_a_blocked_client():
    async with ordered(resp_redeliver="all") as (cluster, connect):
        ordered_actor(cluster, "n3")._has_port = False
        await say(await connect("n1"), "INCR n")
        await degrade(cluster, "n2")
        await say(await connect("n1"), "RPUSH q a", "BLPOP q 1")
        waiter = await connect("n2")
        await waiter.send(["BLPOP", "q", 0])
        await trio.sleep(1)
        cluster.kill("n1")
        with trio.fail_after(25):
            assert await waiter.receive() == ["q", "a"]
        assert counted(cluster, "takeovers_total", nodes=["n2", "n3"]) == 1
