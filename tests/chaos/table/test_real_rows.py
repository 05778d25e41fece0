"""Three rows of the table on real nodes with disks. Each takes minutes, and mostly waits."""

from contextlib import asynccontextmanager

import pytest
import trio

from chaos._selftest.failure_matrix.play import WHOLE_S
from cluster.client import connect
from cluster.launch import launch_cluster
from tests.chaos.table.real_nodes import SIZES, Users, ask, start
from tests.process.kit.breaking import add, order, wait_until
from tests.process.kit.raw import UNHURRIED

pytestmark = [pytest.mark.process, pytest.mark.nightly]


@asynccontextmanager
async def frozen(sick, peer):
    sick.pause()
    yield
    sick.resume()


@asynccontextmanager
async def broken_link(sick, peer):
    await add(sick, "cut", sick.id, peer.id)
    await add(peer, "cut", peer.id, sick.id)
    yield
    await order(sick, "clear")
    await order(peer, "clear")


@asynccontextmanager
async def crash_loop_5_40(sick, peer):
    cured = trio.Event()

    async def crash_until_cured():
        while not cured.is_set():
            await sick.kill()
            await trio.sleep(40)
            await start(sick)
            await trio.sleep(5)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(crash_until_cured)
        yield
        cured.set()


async def has_no_void_member(node):
    await trio.sleep(2)
    return not any(each["void"] for each in (await ask(node, "ring"))["nodes"])


@pytest.mark.parametrize("illness", [frozen, broken_link, crash_loop_5_40])
async def test_the_others_serve_and_purge_and_the_cluster_is_whole_afterwards(tmp_path, illness):
    disks = ("--data-dir", f"{tmp_path}/{{node}}")
    options = (*UNHURRIED, *SIZES, *disks, "--chaos", "--resp", "127.0.0.1:0")
    async with (
        launch_cluster(3, options=options, log_dir=tmp_path / "logs") as cluster,
        connect(*cluster.addresses, timeout=5) as cache,
    ):
        healthy, peer, sick = cluster.nodes
        users = Users(cluster, cache)
        await users.are_served("ALL")
        async with illness(sick, peer):
            await users.are_served()
            await trio.sleep(15)
            await users.delete_much()
            await users.see_purges(sick)
            await users.are_served()
        await wait_until(has_no_void_member, healthy, patience_s=WHOLE_S)
        await users.are_served("ALL")
