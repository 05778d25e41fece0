"""A node is safe to restart if and only if the other owners could commit without it now."""

import errno
import json
import math
from unittest.mock import patch

import pytest
import trio

from actors.testing import virtual
from cluster.core.log.replica import LogReplica
from cluster.errors import Unavailable
from cluster.gateway import topics
from cluster.management.control import api, owner_fitness
from tests.cli.backups.test_backup import run
from tests.cluster.ring.test_ordered_rows import DISKS
from tests.management.test_ordered_logs import led_by_n1
from tests.redis.port.ordered.kit import actor_of, ask, ordered
from tests.redis.port.ports import say

pytestmark = pytest.mark.slow


async def reasons(cluster):
    """Return why each node that is not safe to restart is needed."""
    found = {name: await cluster.ask(name, "status") for name in cluster.names}
    return {name: x["unsafe_reason"] for name, x in found.items() if not x["safe_to_restart"]}


async def assert_only_safe(cluster, sick, why):
    found = await reasons(cluster)
    assert found.keys() == {*cluster.names} - {sick}
    assert all(sick in each and why in each for each in found.values()), found
    with pytest.raises(Unavailable, match=why):
        await cluster.ask(min(found), "drain")


@pytest.mark.parametrize("interval_s", [0.0, 60.0])
@pytest.mark.parametrize(
    ("delay_s", "error"), [(0.0, errno.ENOSPC), (math.inf, 0), (3.0, 0)], ids=str
)
@virtual()
async def test_a_disk_that_has_just_failed_in_an_idle_cluster_is_noticed(
    delay_s, error, interval_s
):
    async with ordered(**DISKS, fsync_interval_s=interval_s) as (cluster, connect):
        _, _, third = await led_by_n1(cluster, connect)
        assert await reasons(cluster) == {}
        repair = cluster.disks[third].break_down(delay_s, error)
        await assert_only_safe(cluster, third, "its disk")
        repair()
        await trio.sleep(10)
        assert await reasons(cluster) == {}


@virtual()
async def test_an_owner_that_cannot_save_one_log_does_not_count():
    async with ordered(**DISKS) as (cluster, connect):
        link, _, third = await led_by_n1(cluster, connect)
        series = actor_of(cluster, third)._files._series[16]
        with patch.object(series.files, "_failure_of", lambda _: errno.EIO):
            assert await say(link, "INCR count") == 1
            await trio.sleep(0.2)
            await assert_only_safe(cluster, third, "cannot save")


@virtual()
async def test_an_owner_that_lags_does_not_count_in_the_console_or_the_table():
    async with ordered(**DISKS) as (cluster, connect):
        link, _, third = await led_by_n1(cluster, connect)
        with patch.object(actor_of(cluster, third)._core.replicas[16], "accept", lambda *_: None):
            assert await say(link, "INCR count") == 1
            await trio.sleep(2)
            await assert_only_safe(cluster, third, "is behind")
            rows = (await cluster.ask("n2", "overview"))["nodes"]
            assert [each["id"] for each in rows if each["safe_to_restart"]] == [third]
            with patch.object(owner_fitness, "ask_member", wraps=owner_fitness.ask_member) as asked:
                rows = json.loads((await run(cluster, "status", "--json")).out)["nodes"]
            assert [each["node"] for each in rows if each["safe_to_restart"]] == [third]
            assert asked.call_count == 2, "one node asks for all"
        await trio.sleep(2)
        assert await reasons(cluster) == {}


@virtual()
async def test_an_owner_that_awaits_a_copy_does_not_count():
    async with ordered(**DISKS) as (cluster, connect):
        link, _, third = await led_by_n1(cluster, connect)
        with patch.object(LogReplica, "on_copy", lambda *_: None):
            actor_of(cluster, third)._core.replicas[16].discard()
            assert await say(link, "INCR count") == 1
            await assert_only_safe(cluster, third, "incomplete")


@virtual()
async def test_all_nodes_of_a_busy_cluster_with_a_distant_owner_are_safe():
    async with ordered(**DISKS) as (cluster, connect), trio.open_nursery() as nursery:
        link, member, third = await led_by_n1(cluster, connect)
        cluster.network.faults.delay(third, ["n1", member], 0.05, 0.05)

        async def write():
            while True:
                await ask(link, "INCR", "count")
                await trio.sleep(0.02)

        nursery.start_soon(write)
        await trio.sleep(3)
        assert await reasons(cluster) == {}
        nursery.cancel_scope.cancel()


@virtual()
async def test_owners_on_the_last_release_are_judged_by_their_reports():
    known = [each for each in topics.ARGUMENTS["report"] if each.name != "sync"]

    def old_log_body(state, real=api.log_body):
        return {name: each for name, each in real(state).items() if not name.startswith("is_")}

    async with ordered(**DISKS) as (cluster, connect):
        link, _, third = await led_by_n1(cluster, connect)
        with (
            patch.dict(topics.ARGUMENTS, report=known),
            patch.object(api, "log_body", old_log_body),
        ):
            assert await reasons(cluster) == {}
            cluster.disks[third].break_down(0.0, errno.ENOSPC)
            assert await say(link, "INCR count") == 1
            await trio.sleep(0.2)
            await assert_only_safe(cluster, third, "cannot save")


@virtual()
async def test_info_and_reports_ask_no_other_node_and_claim_no_safety():
    async with ordered(**DISKS) as (cluster, connect):
        link = await connect("n1")
        with patch.object(owner_fitness, "ask_member", side_effect=AssertionError) as asked:
            assert "used_memory:" in await say(link, "INFO memory")
            assert not (await cluster.ask("n1", "report"))["status"]["safe_to_restart"]
            await trio.sleep(15)
        assert not asked.called
