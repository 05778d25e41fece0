"""A node that holds no keys warns of that, and the command in its warning works."""

import shlex

import pytest
import trio

from actors.testing import virtual
from tests.cli.kit.simulated_shell import SimulatedShell
from tests.cluster.kit.memory_cluster import memory_cluster

pytestmark = pytest.mark.slow

SMALL = {"virtual_nodes": 256}


def warnings_of(cluster, name):
    return [line for line in cluster.log if line.startswith(f"{name} warning this node holds no")]


async def obey(cluster, warning):
    """Run the command with which a warning ends, and check that it succeeds."""
    command = warning.rpartition(": hypercache ")[2]
    ran = await SimulatedShell(cluster, host=f"shell-{warning[:2]}").run(*shlex.split(command))
    assert ran.code == 0, ran.err


async def replicas(cluster):
    return {each["id"]: each["copies"] for each in (await cluster.ask("n1", "ring"))["nodes"]}


@virtual()
async def test_two_nodes_with_only_a_seed_warn_once_and_join_by_their_commands_at_one_time():
    async with memory_cluster(1, data_dir="disk", **SMALL) as cluster:
        for name in ("n2", "n3"):
            await cluster.start(name, seeds=("n1",), **SMALL)
        await cluster.serving("n2", "n3")
        warnings = warnings_of(cluster, "n2") + warnings_of(cluster, "n3")
        assert len(warnings) == 2
        assert "keeps only 1 of 3 replicas of each key" in warnings[0]
        async with trio.open_nursery() as nursery:
            for warning in warnings:
                nursery.start_soon(obey, cluster, warning)
        assert await replicas(cluster) == {"n1": 256, "n2": 256, "n3": 256}
        assert warnings_of(cluster, "n2") + warnings_of(cluster, "n3") == warnings


@virtual()
async def test_founders_and_joining_nodes_do_not_warn_until_they_have_left():
    async with memory_cluster(3, **SMALL) as cluster:
        await cluster.start("n4", seeds=("n1",), join=True, **SMALL)
        await trio.sleep(8)
        assert "n4" in await replicas(cluster)
        assert not cluster.logged("holds no keys")
        assert (await SimulatedShell(cluster).run("plan", "leave", "n4", "--commit")).code == 0
        await trio.sleep(1)
        [warning] = warnings_of(cluster, "n4")
        assert "replicas of each key" not in warning
