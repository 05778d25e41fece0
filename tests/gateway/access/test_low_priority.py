"""Low-priority clients are served one after the other, when the node has nothing else to do."""

from types import SimpleNamespace

import trio
import trio.testing

from actors.testing import virtual
from cluster.core.requests.fair_scheduling import PATIENCE, ClientLoad
from cluster.core.telemetry.metrics import Registry
from cluster.gateway.access.low_priority import LowPriorityQueue

WORK_S = 0.001


def queue():
    registry = Registry()
    return LowPriorityQueue(SimpleNamespace(now=trio.current_time), registry), registry


async def many(low_priority, done, name, owner, rounds=30):
    share = ClientLoad(last_s=WORK_S)
    for _ in range(rounds):
        await low_priority.wait(share, owner)
        done.append(name)


@virtual()
async def test_they_take_turns():
    (low_priority, _), done = queue(), []
    async with trio.open_nursery() as nursery:
        for name in range(3):
            nursery.start_soon(many, low_priority, done, name, SimpleNamespace(in_line=0))
    assert sorted(done[:30]) == sorted([0, 1, 2] * 10)


@virtual()
async def test_several_connections_of_one_owner_have_no_more_than_one_of_another():
    (low_priority, _), done = queue(), []
    crowd, single = (SimpleNamespace(in_line=0) for _ in range(2))
    async with trio.open_nursery() as nursery:
        for _ in range(9):
            nursery.start_soon(many, low_priority, done, "crowd", crowd)
        nursery.start_soon(many, low_priority, done, "single", single)
    assert 13 <= done[20:50].count("single") <= 17


@virtual()
async def test_other_running_tasks_go_before_a_low_priority_client():
    (low_priority, _), done = queue(), []

    async def under_way():
        for _ in range(50):
            await trio.lowlevel.checkpoint()
        done.append("other")

    async with trio.open_nursery() as nursery:
        nursery.start_soon(under_way)
        nursery.start_soon(many, low_priority, done, "yields", SimpleNamespace(in_line=0), 1)
    assert done == ["other", "yields"]


@virtual()
async def test_one_goes_on_though_the_node_never_rests():
    low_priority, registry = queue()

    async def never_rests():
        for _ in range(10_000):
            await trio.sleep(WORK_S / 100)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(never_rests)
        began = trio.current_time()
        for _ in range(10):
            await low_priority.wait(ClientLoad(last_s=WORK_S), SimpleNamespace(in_line=0))
        assert trio.current_time() - began <= 10 * PATIENCE * WORK_S * 1.001
        nursery.cancel_scope.cancel()
    counted = {each.name: each.series[()].value for each in registry.families()}
    assert counted["hypercache_dist_client_pauses_seconds_total"] >= 0


@virtual()
async def test_a_cancelled_waiter_does_not_block_the_queue():
    (low_priority, _), done = queue(), []
    owner = SimpleNamespace(in_line=0)
    scopes = [trio.CancelScope() for _ in range(4)]

    async def leaves(scope):
        with scope:
            await many(low_priority, done, "gone", owner, rounds=1_000)

    async with trio.open_nursery() as nursery:
        for scope in scopes:
            nursery.start_soon(leaves, scope)
        nursery.start_soon(many, low_priority, done, "stays", owner, 40)
        for scope in scopes:
            for _ in range(5):
                await trio.lowlevel.checkpoint()
            scope.cancel()
    assert done.count("stays") == 40
    with trio.fail_after(1):
        await low_priority.wait(ClientLoad(last_s=WORK_S), owner)
