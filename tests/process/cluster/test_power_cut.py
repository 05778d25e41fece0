"""A power cut just after a ring change, in which all that was not synced really vanishes."""

import sys
from contextlib import nullcontext, suppress

import pytest
import trio

from cluster.client import connect
from cluster.client.control.link import ask_node
from cluster.launch import LaunchError, launch_cluster
from tests.process.kit import power_cut
from tests.process.kit.raw import PATIENCE_S, UNHURRIED

pytestmark = pytest.mark.process

OLD = {f"old-{number}": number for number in range(300)}
WRITERS = 4


@pytest.mark.nightly
@pytest.mark.parametrize("interval_s", [1, 0])
async def test_a_majority_has_all_writes_but_those_of_the_last_interval(tmp_path, interval_s):
    options = (*UNHURRIED, "--virtual-nodes", "256", "--data-dir", f"{tmp_path}/{{node}}")
    options += ("--fsync-interval", f"{interval_s}s")
    command = (sys.executable, "-P", power_cut.__file__)
    acknowledged: dict[str, float] = {}

    async def write(cache, writer):
        for turn in range(1_000_000):
            await cache.set(f"{writer}-{turn}", "new")
            acknowledged[f"{writer}-{turn}"] = trio.current_time()
            await trio.sleep(0.02)

    launched = launch_cluster(4, options=options, command=command, log_dir=tmp_path / "logs")
    async with launched as cluster:
        majority = [cluster.node(name) for name in ("n1", "n2", "n4")]  # of both rings
        async with (
            connect(*cluster.addresses, timeout=PATIENCE_S) as cache,
            trio.open_nursery() as writers,
        ):
            await cache.set_many(OLD)
            for writer in range(WRITERS):
                writers.start_soon(write, cache, writer)
            await trio.sleep(2)
            await leave(cluster.nodes[0], "n4")
            for node in cluster.nodes:
                node.pause()  # all at the same moment
            cut_at = trio.current_time()
            writers.cancel_scope.cancel()
            with trio.CancelScope(shield=True):
                for node in cluster.nodes:
                    await node.kill()
        async with trio.open_nursery() as nursery:
            for node in majority:
                power_cut.cut_power(tmp_path / node.id)
                nursery.start_soon(node.restart, PATIENCE_S)
        async with connect(*(node.ws for node in majority), timeout=PATIENCE_S) as cache:
            found = await cache.get_many([*OLD, *acknowledged])
    promised = [
        key for key, at in acknowledged.items() if not interval_s or at < cut_at - interval_s
    ]
    assert len(promised) > WRITERS
    assert [key for key in (*OLD, *promised) if key not in found] == []


@pytest.mark.nightly
@pytest.mark.parametrize("bug", ["", *power_cut.BUGS])
async def test_a_single_node_has_all_that_it_has_acknowledged(tmp_path, bug):
    options = ("--virtual-nodes", "256", "--data-dir", f"{tmp_path}/{{node}}")
    command = (sys.executable, "-P", power_cut.__file__, *filter(None, [bug]))
    acknowledged = {}

    async def write(cache):
        for turn in range(1_000_000):
            await cache.set(f"key-{turn}", turn)
            acknowledged[f"key-{turn}"] = turn

    async with launch_cluster(1, options=options, command=command) as cluster:
        [node] = cluster.nodes
        async with connect(node.ws, timeout=PATIENCE_S) as cache, trio.open_nursery() as writers:
            await cache.set_many(OLD)
            writers.start_soon(write, cache)
            await trio.sleep(0.5)
            node.pause()
            writers.cancel_scope.cancel()
            with trio.CancelScope(shield=True):
                await node.kill()
        power_cut.cut_power(tmp_path / node.id)
        found = {}
        with suppress(LaunchError) if bug else nullcontext():  # it may refuse a damaged journal
            await node.restart(PATIENCE_S)
            async with connect(node.ws, timeout=PATIENCE_S) as cache:
                found = await cache.get_many([*OLD, *acknowledged])
    assert (found == OLD | acknowledged) == (not bug)


async def leave(node, leaver):
    """Let a node leave the ring; returns as soon as the other node knows that it has."""
    await ask_node(node.ws, "change", {"leave": leaver}, PATIENCE_S)
    with trio.fail_after(PATIENCE_S):
        while True:
            ring = await ask_node(node.ws, "ring", {}, PATIENCE_S)
            if not ring["change"] and all(each["id"] != leaver for each in ring["nodes"]):
                return
            await trio.sleep(0.01)
