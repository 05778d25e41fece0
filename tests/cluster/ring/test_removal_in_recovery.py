"""A dead node is removed or replaced while another node needs it to recover."""

import pytest
import trio

from actors.testing import virtual
from cluster.core.ring.waiting import STALLED_S
from cluster.errors import Unavailable
from tests.cluster.kit.memory_cluster import ALL, memory_cluster
from tests.cluster.kit.ring_changes import add_guest

pytestmark = pytest.mark.slow

VALUES = {f"key-{number}": number for number in range(100)}
WISHES = pytest.mark.parametrize("wish", [{"remove": "n4"}, {"replace": "n4=n5"}], ids=str)
STORAGE = pytest.mark.parametrize("options", [{}, {"data_dir": "disk"}], ids=["memory", "disks"])


async def fill_and_kill(cluster, name):
    async with cluster.client() as cache:
        await cache.set_many(VALUES, consistency=ALL)
    cluster.kill(name)
    await trio.sleep(1)


async def restart_empty(cluster, name, **options):
    cluster.kill(name)
    cluster.disks.pop(name, None)
    await cluster.start(name, seeds=("n1",), **options)
    await trio.sleep(5)


async def members(cluster):
    ring = await cluster.ask("n1", "ring")
    assert ring["change"] is None
    return [each["id"] for each in ring["nodes"]]


async def check_finished(cluster):
    await trio.sleep(15)
    assert "n4" not in await members(cluster)
    async with cluster.client() as cache:
        assert await cache.get_many(VALUES, consistency=ALL) == VALUES
        await cache.set_many(VALUES, consistency=ALL)


@virtual()
@WISHES
@STORAGE
async def test_it_is_refused_until_the_loss_is_accepted_and_then_finishes(wish, options):
    async with memory_cluster(4, **options) as cluster:
        await add_guest(cluster, "n5", **options)
        await fill_and_kill(cluster, "n4")
        await restart_empty(cluster, "n3", **options)
        with pytest.raises(Unavailable, match=r"n3 is recovering.*--accept-data-loss$"):
            await cluster.ask("n1", "change", **wish)
        await cluster.ask("n1", "change", **wish, accept_data_loss=True)
        await check_finished(cluster)
        assert cluster.logged("n3 error", "possible loss of data")


@virtual()
@pytest.mark.parametrize("accepts_loss", [False, True])
async def test_a_restart_during_the_change_cancels_it_unless_a_loss_was_accepted(accepts_loss):
    async with memory_cluster(4) as cluster:
        await fill_and_kill(cluster, "n4")
        fault = cluster.network.faults.drop("n*", "n*", 1.0, message="TransferReply")
        await cluster.ask("n1", "change", remove="n4", accept_data_loss=accepts_loss)
        await restart_empty(cluster, "n3")
        fault.stop()
        if accepts_loss:
            await check_finished(cluster)
        else:
            await trio.sleep(STALLED_S + 15)
            assert "n4" in await members(cluster)
            assert not cluster.logged("possible loss of data")


@virtual()
async def test_a_majority_that_needs_the_vote_of_a_restarted_node_says_so():
    async with memory_cluster(3) as cluster:
        await add_guest(cluster, "n4")
        await fill_and_kill(cluster, "n3")
        await restart_empty(cluster, "n2")
        wish = {"replace": "n3=n4", "accept_data_loss": True}
        with pytest.raises(Unavailable, match="n2 has restarted and cannot vote yet: start the"):
            await cluster["n1"].node.control.answer("change", wish, 15.0)
