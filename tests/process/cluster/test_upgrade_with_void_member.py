"""A cluster with a void member is upgraded, and goes back; see docs/operating/upgrading.md."""

from contextlib import asynccontextmanager, suppress

import pytest
import redis
import trio

from cluster.client import connect
from cluster.errors import Timeout, Unavailable
from cluster.launch import NodeProcess
from tests.process.cluster.test_going_back import Machines
from tests.process.cluster.test_rolling_restart import drain
from tests.process.cluster.test_rolling_upgrade import (
    LAST_RELEASE,
    ONE_TURN,
    QUEUE_DATABASE,
    ROOT,
    Users,
    assert_all_replicas_answer_with,
    at_all_nodes,
    install,
    lay_out,
    python_with,
    redis_at,
    run_every_kind,
)
from tests.process.kit.breaking import wait_until
from tests.process.kit.raw import PATIENCE_S
from tests.process.kit.steady_user import PAUSE_S, TURNS
from tests.process.programs.test_long_absence import (
    LOGGED_OUT,
    PURGE_S,
    has_purged_the_logouts,
    has_void,
)

pytestmark = [pytest.mark.process, pytest.mark.nightly]

SIZES = ("--memory-max", "128MiB", "--tombstone-bytes-max", "64KiB")
OUTAGES = (Unavailable, Timeout, redis.ConnectionError, redis.exceptions.ClusterError)


@pytest.fixture
def machines(tmp_path):
    lay_out(tmp_path, LAST_RELEASE)
    return Machines(tmp_path)


@pytest.fixture(params=["upgrade", "going back"])
def sources(request, machines):
    """The release that makes the member void, and the release that follows it."""
    return (machines.earlier, ROOT) if request.param == "upgrade" else (ROOT, machines.earlier)


@asynccontextmanager
async def cluster_with_void_n3(machines, before, after):
    """Yield a cluster that has purged keys which are still on the disk of n3.

    After the block, these keys have to stay deleted, and data of every kind has to be there.
    """
    async with machines.cluster_of(before, *SIZES) as cluster:
        first, second, third = cluster.nodes
        await run_every_kind("store", python_with(before), first)
        async with connect(first.ws, timeout=PATIENCE_S, direct=False) as cache:
            await cache.set_many(dict.fromkeys(LOGGED_OUT, 1), consistency="ALL")
        await third.kill()
        # The old client might send the write to n3 before it notices the closed connection.
        async with connect(first.ws, timeout=PATIENCE_S, direct=False) as cache:
            await cache.delete_many(LOGGED_OUT)
        for node in (first, second):
            await wait_until(has_purged_the_logouts, node, patience_s=PURGE_S)
            assert await has_void(node, "n3")
        yield cluster
        await assert_all_replicas_answer_with(cluster, dict.fromkeys(LOGGED_OUT))
        await run_every_kind("check", python_with(after), third)


async def bring_back_n3(machines, source, cluster):
    install(source, machines.folder, "n3")
    await cluster.node("n3").restart()
    for node in cluster.nodes:
        await wait_until(has_void, node)


async def crash_and_start_all(cluster):
    await at_all_nodes(cluster, NodeProcess.kill)
    await at_all_nodes(cluster, NodeProcess.restart)


async def test_no_call_fails_if_the_void_member_changes_its_release_first(machines, sources):
    before, after = sources
    async with cluster_with_void_n3(machines, before, after) as cluster:
        first, second, third = cluster.nodes
        with Users(cluster, python_with(machines.earlier)) as users:
            await trio.to_thread.run_sync(users.start)
            await trio.to_thread.run_sync(users.wait_for_turns)
            ran = await drain(cluster, third)  # as the loop of the manual does
            assert ran.returncode == 0, ran.stderr
            await bring_back_n3(machines, after, cluster)
            users.redis_node = third
            for node in (first, second):
                await machines.change(after, cluster, node)
                await trio.to_thread.run_sync(users.wait_for_turns)
            expected = await trio.to_thread.run_sync(users.end)
        await crash_and_start_all(cluster)
        await assert_all_replicas_answer_with(cluster, expected)
        users.queue.assert_all_tasks_are_there_once(third)


class PatientUser:
    """Sets and deletes a key and adds a task in each turn. It repeats a turn that an outage ends.

    Attributes:
        turns: how many were acknowledged.
    """

    def __init__(self, cache, redis_node):
        self._cache = cache
        self._redis_node = redis_node
        self._is_over = False
        self.turns = 0

    async def work(self):
        while True:
            await trio.sleep(PAUSE_S)
            with suppress(*OUTAGES):
                await self._cache.set(f"kept-{self.turns}", 1)
                await self._cache.set(f"deleted-{self.turns}", 1)
                await self._cache.delete(f"deleted-{self.turns}")
                await trio.to_thread.run_sync(self._add_task)
                self.turns += 1
                if self._is_over:
                    return

    def _add_task(self):
        with redis_at(self._redis_node, QUEUE_DATABASE) as client:
            client.eval(ONE_TURN, 2, "done", "waiting", self.turns, self.turns)

    async def wait_for_turns(self):
        until = self.turns + TURNS
        with trio.fail_after(PATIENCE_S):
            while self.turns < until:  # noqa: ASYNC110 - a count has no event
                await trio.sleep(PAUSE_S)

    def stop(self):
        self._is_over = True

    async def assert_every_turn_is_kept(self, cluster):
        turns = list(range(self.turns))
        kept = {f"kept-{turn}": 1 for turn in turns}
        deleted = {f"deleted-{turn}": None for turn in turns}
        await assert_all_replicas_answer_with(cluster, kept | deleted)
        with redis_at(self._redis_node, QUEUE_DATABASE) as client:
            tasks = client.lrange("done", 0, -1) + client.lrange("waiting", 0, -1)
        assert list(map(int, tasks)) == turns


async def test_nothing_is_lost_if_the_void_member_changes_its_release_last(machines, sources):
    before, after = sources
    async with cluster_with_void_n3(machines, before, after) as cluster:
        first, second, _ = cluster.nodes
        refused = await drain(cluster, first, ("--timeout", "10s"))
        assert refused.returncode != 0
        assert b"n1 is needed" in refused.stderr
        async with (
            connect(*cluster.addresses, timeout=PATIENCE_S) as cache,
            trio.open_nursery() as nursery,
        ):
            user = PatientUser(cache, first)
            nursery.start_soon(user.work)
            await user.wait_for_turns()
            for node in (first, second):
                await machines.change(after, cluster, node, "--force")
                await user.wait_for_turns()
                assert await has_void(node, "n3")
            await bring_back_n3(machines, after, cluster)
            await user.wait_for_turns()
            user.stop()
        await crash_and_start_all(cluster)
        await user.assert_every_turn_is_kept(cluster)
