"""The row of the table that one process cannot simulate: n3 runs the last release.

Purges take minutes of real time, so one cluster goes through the second events in turn.
"""

import sys
from contextlib import asynccontextmanager

import pytest
import trio

from cluster.client import connect
from cluster.launch import launch_cluster
from tests.chaos.table.real_nodes import SIZES, Users, ask, start
from tests.process.cluster.test_rolling_restart import drain
from tests.process.cluster.test_rolling_upgrade import LAST_RELEASE, ROOT, install, lay_out
from tests.process.kit.raw import PATIENCE_S, UNHURRIED

pytestmark = [pytest.mark.process, pytest.mark.nightly]


async def change(node, members, **arguments):
    """Request a ring change, and wait until the ring has these members."""
    await ask(node, "change", **arguments)
    with trio.fail_after(PATIENCE_S):
        while True:
            ring = await ask(node, "ring")
            if not ring["change"] and [each["id"] for each in ring["nodes"]] == members:
                return
            await trio.sleep(0.5)


@asynccontextmanager
async def mixed_cluster(folder):
    lay_out(folder, LAST_RELEASE)
    for node in ("n1", "n2"):
        install(ROOT, folder, node)
    for node in ("n4", "n5"):
        (folder / node).symlink_to(ROOT)
    command = ("env", f"PYTHONPATH={folder}/{{node}}", sys.executable, "-P", "-m", "cluster.node")
    options = (*UNHURRIED, *SIZES, "--resp", "127.0.0.1:0", "--data-dir", f"{folder}/{{node}}-data")
    async with (
        launch_cluster(3, options=options, command=command, log_dir=folder / "logs") as cluster,
        connect(*cluster.addresses, timeout=5) as cache,
    ):
        users = Users(cluster, cache)
        await users.are_served("ALL")
        yield cluster, users


async def test_the_last_release_beside_each_second_event(tmp_path):
    async with mixed_cluster(tmp_path) as (cluster, users):
        n1, n2, n3 = cluster.nodes
        await users.delete_much()
        await users.see_purges()

        assert (await drain(cluster, n2)).returncode == 0
        await n2.wait()
        await users.are_served()
        await n2.restart()

        for end in ("terminate", "kill"):
            await users.are_served("ALL")
            await trio.sleep(3)  # the earlier release syncs only once per second
            for node in cluster.nodes:
                await getattr(node, end)()
            for node in cluster.nodes:
                await start(node)

        for source in (ROOT, tmp_path / "earlier"):
            await users.are_served("ALL")
            install(source, tmp_path, n3.id)
            await n3.restart()

        n4 = await cluster.add("n4")
        await change(n1, ["n1", "n2", "n3", "n4"], join="n4")
        await users.are_served("ALL")
        await change(n1, ["n1", "n2", "n3"], leave="n4")
        await n4.terminate()
        await users.are_served("ALL")

        await n3.kill()
        await cluster.add("n5")
        await change(n1, ["n1", "n2", "n5"], replace="n3=n5")
        await users.are_served("ALL")


@pytest.mark.parametrize("absent", ["n3", "n2"])
async def test_purging_goes_on_without_a_node_which_then_returns(tmp_path, absent):
    async with mixed_cluster(tmp_path) as (cluster, users):
        await cluster.node(absent).kill()
        await users.delete_much()
        await users.see_purges()
        await users.are_served()
        await start(cluster.node(absent))
        await users.are_served("ALL")
