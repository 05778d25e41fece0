"""The leases of a run with `--target`, against nodes that have only the topic `faults`."""

from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
import trio

from chaos.errors import NotPossible
from chaos.processes.target import ExistingNode, TargetWorld
from cluster.errors import Unavailable
from tests.cli.commands.test_fault import MEMBERS, Cluster

FAULTS = [
    lambda world: world.isolate("n3"),
    lambda world: world.lag("n3", 500),
    lambda world: world.skew("n3", 500),
    lambda world: world.freeze_actor("n3", "hint_queue"),
]


@asynccontextmanager
async def run_against(cluster):
    async def ask(address, topic, arguments, timeout_s, _node_id):
        if topic != "faults":
            raise Unavailable("no such topic")
        return await cluster.ask(address, topic, arguments, timeout_s)

    nodes = [ExistingNode(name, at, 1, False, 0, {}) for name, at in MEMBERS.items()]
    async with trio.open_nursery() as nursery:
        yield TargetWorld(1, nodes, SimpleNamespace(ask=ask, token=None), "chaos-1:", nursery)
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("fault", FAULTS)
async def test_every_node_reports_a_fault_once_as_renewed_until_it_ends(fault, autojump_clock):
    cluster = Cluster()
    async with run_against(cluster) as world:
        with fault(world):
            await world.sleep(42)
            assert cluster.left_s() == {name: [28] for name in MEMBERS}
            assert (await cluster.fault("list")).out.count(b"renewed") == 1
        await world.sleep(10)
    assert cluster.left_s() == {}


@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("then", ["goes on", "stops the fault", "ends"])
async def test_a_run_fails_if_its_fault_is_cleared(fault, then, autojump_clock):
    cluster = Cluster()
    with pytest.RaisesGroup(pytest.RaisesExc(NotPossible, match="ended early")):
        async with run_against(cluster) as world:
            handle = fault(world)
            await world.sleep(3)
            await cluster.fault("clear")
            if then == "stops the fault":
                handle.stop()
            await world.sleep(3 if then == "goes on" else 0)
            if then == "ends":
                await world.count_hits(*world.up())
