"""Three real nodes with a limit serve through a kill and a late return, and lose nothing."""

import pytest
import trio

from cluster.client import connect
from cluster.launch import NodeProcess, launch_cluster
from tests.process.cluster.test_rolling_upgrade import (
    LAST_RELEASE,
    ROOT,
    Users,
    assert_all_replicas_answer_with,
    at_all_nodes,
    install,
    lay_out,
    python_with,
)
from tests.process.kit.breaking import page, wait_until
from tests.process.kit.raw import PATIENCE_S, UNHURRIED

pytestmark = [pytest.mark.process, pytest.mark.nightly]

OPTIONS = (
    *UNHURRIED,
    *("--memory-max", "32MiB", "--tombstone-bytes-max", "64KiB", "--resp", "127.0.0.1:0"),
)
SESSIONS = {f"session:{number}": f"user {number}" for number in range(1000)}
LOGGED_OUT = [f"logged-out:{number}" for number in range(500)]
PURGE_S = 600.0


class Shop:
    """Takes a lock and calls a cached function all the time; a failed call fails the test."""

    def __init__(self, cache):
        self.cache = cache
        self.turns = 0
        self.runs = 0

    async def work(self):
        token = None
        while True:
            async with self.cache.lock("stock", ttl=PATIENCE_S) as lock:
                assert token is None or lock.token > token
                token = lock.token
            for _ in range(2):
                found = await self.cache.get_or_load(f"page:{self.turns}", self._render, ttl=3600)
                assert found == self.turns
            self.turns += 1
            assert self.runs == self.turns, "a result was not cached"
            await trio.sleep(0.2)

    async def _render(self):
        self.runs += 1
        return self.turns


async def has_void(node, *members):
    """Whether no ring change is under way and exactly these members are void.

    A member is void if its replicas no longer count after a long absence.
    """
    ring = await page(node, "/cluster/ring")
    return not ring["change"] and [x["id"] for x in ring["nodes"] if x["void"]] == [*members]


async def has_purged_the_logouts(node):
    metrics = (await page(node, "/dist/stats"))["metrics"]
    purged = metrics["hypercache_dist_tombstones_purged_total"]["series"][0]["value"]
    await trio.sleep(1)
    return purged >= len(LOGGED_OUT)


@pytest.mark.parametrize(
    ("absent_release", "waits_for_purge"),
    [
        ("earlier", False),
        ("earlier", True),
        ("this", True),
    ],
)
async def test_a_killed_node_returns_by_itself_after_its_replicas_became_void(
    tmp_path, absent_release, waits_for_purge
):
    lay_out(tmp_path, LAST_RELEASE)
    for node_id in ("n1", "n2", "n3")[: 2 if absent_release == "earlier" else 3]:
        install(ROOT, tmp_path, node_id)
    command = (*python_with(tmp_path / "{node}"), "-m", "cluster.node")
    options = (*OPTIONS, "--data-dir", str(tmp_path / "{node}-data"))
    async with (
        launch_cluster(3, options=options, command=command, log_dir=tmp_path / "logs") as cluster,
        connect(*cluster.addresses[:2], timeout=PATIENCE_S, direct=False) as cache,
    ):
        first, second, third = cluster.nodes
        await cache.set_many({**SESSIONS, **dict.fromkeys(LOGGED_OUT, "x")}, consistency="ALL")
        assert await third.terminate() == 0  # so that all of that is on its disk
        await third.restart()
        await third.kill()
        with Users(cluster, python_with(tmp_path / "earlier")) as users:
            await trio.to_thread.run_sync(users.start)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(Shop(cache).work)
                await cache.delete_many(LOGGED_OUT)
                await wait_until(has_void, first, "n3")
                for node in (first, second) * waits_for_purge:
                    await wait_until(has_purged_the_logouts, node, patience_s=PURGE_S)
                await trio.to_thread.run_sync(users.wait_for_turns)
                await third.restart()
                await wait_until(has_void, first)
                await trio.to_thread.run_sync(users.wait_for_turns)
                nursery.cancel_scope.cancel()
            expected = await trio.to_thread.run_sync(users.end)
        await assert_all_replicas_answer_with(cluster, expected)
        assert await cache.get_many([*SESSIONS, *LOGGED_OUT], consistency="ALL") == SESSIONS
        users.queue.assert_all_tasks_are_there_once(first)
        assert not list((tmp_path / "n3-data").glob("*.old"))
    for node in cluster.nodes:
        assert "Traceback" not in node.log_path.read_text()


async def test_the_last_release_follows_a_return_by_name_and_opens_the_disks_afterwards(tmp_path):
    lay_out(tmp_path, LAST_RELEASE)
    earlier = tmp_path / "earlier"
    for node_id in ("n1", "n3"):
        install(ROOT, tmp_path, node_id)
    command = (*python_with(tmp_path / "{node}"), "-m", "cluster.node")
    options = (*OPTIONS, "--data-dir", str(tmp_path / "{node}-data"), "--fsync-interval", "0")

    async def assert_only_the_sessions_are_at(*nodes):
        async with connect(*(each.ws for each in nodes), timeout=PATIENCE_S) as cache:
            consistency = "ALL" if len(nodes) == 3 else "QUORUM"
            found = await cache.get_many([*SESSIONS, *LOGGED_OUT], consistency=consistency)
        assert found == SESSIONS
        for node in nodes:
            # Two decisions make a member void. A return by a ring change would be two more.
            assert (await page(node, "/cluster/ring"))["epoch"] == 4

    async with launch_cluster(
        3, options=options, command=command, log_dir=tmp_path / "logs"
    ) as cluster:
        first, second, third = cluster.nodes
        async with connect(first.ws, timeout=PATIENCE_S, direct=False) as cache:
            await cache.set_many(dict.fromkeys(LOGGED_OUT, "x"), consistency="ALL")
            await third.kill()
            await cache.set_many(SESSIONS)
            await cache.delete_many(LOGGED_OUT)
        await wait_until(has_void, second, "n3", patience_s=PURGE_S)
        await wait_until(has_void, first, "n3")
        await second.kill()  # or it might be first to request the return, as a ring change
        await third.restart()
        await assert_only_the_sessions_are_at(first, third)
        await second.restart()
        with Users(cluster, python_with(earlier)) as users:
            await trio.to_thread.run_sync(users.start)
            await trio.to_thread.run_sync(users.wait_for_turns)
            expected = await trio.to_thread.run_sync(users.end)
        await assert_only_the_sessions_are_at(*cluster.nodes)
        await at_all_nodes(cluster, NodeProcess.kill)
        for node in cluster.nodes:
            install(earlier, tmp_path, node.id)
        await at_all_nodes(cluster, NodeProcess.restart)
        await assert_only_the_sessions_are_at(*cluster.nodes)
        await assert_all_replicas_answer_with(cluster, expected)
        users.queue.assert_all_tasks_are_there_once(first)
    for node in cluster.nodes:
        assert "Traceback" not in node.log_path.read_text()
