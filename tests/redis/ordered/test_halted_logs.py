"""A failed assertion stops one database on one node, loses nothing, and is reported."""

import re
import shlex
from functools import partial
from pathlib import Path
from unittest.mock import patch

import pytest
import trio

from actors.testing import virtual
from chaos.history.result import Verdict
from chaos.runner.scenario import Scenario, run_simulated
from cluster.core.log.register_store import DatabaseStore
from cluster.core.log.replica import LogReplica
from cluster.core.log.reports import LogEvent
from cluster.errors import Unavailable
from cluster.redis.core.ordered.leading.execution import Executor
from cluster.services.log_files.series import series_name
from tests.cli.backups.test_backup import run
from tests.cli.backups.test_ordered import call
from tests.cluster.ring.test_ordered_rows import DISKS, RESP, restart
from tests.management.test_ordered_logs import decisions, finding, led_by_n1, metric
from tests.redis.port.ordered.kit import actor_of, ask, leaders, ordered, rows_at
from tests.redis.port.ports import say

pytestmark = pytest.mark.slow

RUNBOOK = Path(__file__).parents[3] / "docs/alerts/HyperCacheDatabaseHalted.md"
WRITES = 20

halting = partial(ordered, may_halt=True)


def fail(*_):
    raise AssertionError("planted")


def replica_at(cluster, node):
    return actor_of(cluster, node)._core.replicas[16]


def in_accept(cluster, node):
    """The leader's flow fails before it sends the entry, and a follower's message handler."""
    replica_at(cluster, node).accept = fail


def after_commit(cluster, node):
    replica_at(cluster, node).log.note_committed = fail


def in_status(cluster, node):
    actor_of(cluster, node)._core._replication(16).on_status = fail


def in_disk_report(cluster, node):
    actor_of(cluster, node)._files._writers[16]._on_report = fail


def after_store_reply(cluster, node):
    replica = replica_at(cluster, node)

    def flow():
        yield from DatabaseStore(replica.scheduler, replica._host, 16).read()
        fail()

    replica.scheduler.start(flow())


async def files_of(cluster, node):
    if node not in cluster.disks:
        return {}
    files = cluster.disks[node].series(series_name(16))
    return {number: await files.read(number) for number, _ in await files.sizes()}


def crashes_in(cluster):
    found = []
    for name in cluster.names:
        cluster[name].node.system.on_crash.add(found.append)
    return found


@pytest.mark.parametrize(
    ("is_leader", "plant", "options"),
    [
        (True, in_accept, {}),
        (True, after_commit, DISKS),
        (True, after_commit, {}),
        (True, in_status, DISKS),
        (True, in_disk_report, DISKS),
        (False, in_accept, DISKS),
        (False, in_accept, {}),
        (False, after_store_reply, DISKS),
        (False, in_disk_report, DISKS),
    ],
)
@virtual()
async def test_the_other_owners_continue_and_a_restart_resumes(is_leader, plant, options):
    async with halting(**options) as (cluster, connect):
        _, member, _ = await led_by_n1(cluster, connect)
        node, crashes, counts = "n1" if is_leader else member, crashes_in(cluster), []
        other_database, cache = await connect(node, 17), await connect(node, 0)
        assert await say(other_database, "INCR count") == 1

        async def count(link):
            for _ in range(WRITES):
                with trio.fail_after(1):
                    counts.append(await say(link, "INCR count"))

        links = [await connect(name) for name in cluster.names]
        plant(cluster, node)
        async with trio.open_nursery() as nursery:
            for link in links:
                nursery.start_soon(count, link)
        total = 3 * WRITES
        assert sorted(counts) == [*range(1, total + 1)], "each call has taken effect once"
        assert [x for x in cluster.names if metric(cluster, x, "halted")] == [node]
        assert not metric(cluster, node, "leading")

        files, last = await files_of(cluster, node), replica_at(cluster, node).log.last
        assert await say(await connect(node), "INCR count") == total + 1
        await trio.sleep(10)
        assert await say(other_database, "INCR count") == 2
        assert await say(cache, "INCR count") == 1
        assert (await cluster.ask(node, "status"))["ready"]
        assert (replica_at(cluster, node).log.last, crashes) == (last, [])
        await cluster.stop(node)
        assert await files_of(cluster, node) == files

        await cluster.start(node, seeds=tuple(cluster.names), **RESP, **options)
        await cluster.serving(node)
        assert await say(await connect(node), "INCR count") == total + 2
        await trio.sleep(2)
        assert rows_at(cluster, "n1") == rows_at(cluster, "n2") == rows_at(cluster, "n3")
        assert (await finding(cluster))["word"] == "ok"


@virtual()
async def test_an_assertion_in_the_survey_of_the_own_log():
    async with halting() as (cluster, connect):
        actor_of(cluster, "n1")._core._shared.replica(16).surveyed = fail
        assert await say(await connect("n1"), "INCR count") == 1
        assert metric(cluster, "n1", "halted")
        assert leaders(cluster) in (["n2"], ["n3"])


@pytest.mark.parametrize("news", ["on_link_changed", "on_ring_changed", "on_progress"])
@virtual()
async def test_an_idle_leader_that_fails_on_news_is_replaced(news):
    async with halting() as (cluster, connect):
        _, member, _ = await led_by_n1(cluster, connect)
        core = actor_of(cluster, "n1")._core
        setattr(core._replication(16), news, fail)
        getattr(core, news)(*[] if news == "on_ring_changed" else [member])
        await trio.sleep(5)
        assert leaders(cluster) == [member]


@virtual()
async def test_a_halt_outlasts_a_crash_of_the_actor():
    async with halting(**DISKS) as (cluster, connect):
        link, *_ = await led_by_n1(cluster, connect)
        after_commit(cluster, "n1")
        assert await say(link, "INCR count") == 1
        files = await files_of(cluster, "n1")
        cluster["n1"].crash(actor_of(cluster, "n1")._node.refs.ordered.path)
        await trio.sleep(10)
        assert await say(await connect("n1"), "INCR count") == 2
        assert metric(cluster, "n1", "halted")
        assert await files_of(cluster, "n1") == files


@virtual()
async def test_an_assertion_in_a_command_stops_no_log():
    async with halting() as (cluster, connect):
        link, *_ = await led_by_n1(cluster, connect)
        crashes = crashes_in(cluster)
        with patch.object(Executor, "run", lambda *_, **__: fail()):
            await say(link, "INCR count")
        assert [str(each.error.__cause__) for each in crashes] == ["planted"]
        assert await say(await connect("n1"), "INCR count") == 1
        assert not any(metric(cluster, name, "halted") for name in cluster.names)


@virtual()
async def test_a_single_owner_refuses_at_once_and_has_everything_after_a_restart():
    async with halting(1, **DISKS) as (cluster, connect):
        link = await connect("n1")
        assert await say(link, "INCR count") == 1
        in_disk_report(cluster, "n1")
        with trio.fail_after(0.5):
            in_flight, later = await say(link, "INCR count"), await say(link, "INCR count")
        why = "n1 has stopped this database after a failed assertion; restart n1"
        assert f"{why}: it may or may not have taken effect" in in_flight.text
        assert f"{why}: nothing was done" in later.text
        await restart(cluster, "n1", bootstrap_expect=1, **DISKS)
        await cluster.serving("n1")
        assert await ask(await connect("n1"), "GET", "count") == "2"


@pytest.mark.parametrize(("plant", "count"), [(in_accept, b"1"), (after_commit, b"2")])
@virtual()
async def test_the_runbook_rescues_a_single_owner_without_a_disk(plant, count, tmp_path):
    lines = re.findall(r"^hypercache (.*rescue.hc.*)$", RUNBOOK.read_text(), re.MULTILINE)
    export, load = [shlex.split(x.replace("rescue.hc", str(tmp_path / "rescue"))) for x in lines]
    async with halting(1) as (cluster, connect):
        link = await connect("n1")
        assert await say(link, "INCR count") == 1
        plant(cluster, "n1")
        assert "run hypercache export" in (await say(link, "INCR count")).text
        ran = await run(cluster, *export)
        assert (ran.code, ran.out) == (0, b"1 keys\n"), ran.err
    async with halting(1) as (cluster, connect):
        assert (await run(cluster, *load)).code == 0
        assert await call(cluster, ["get", "count"]) == [count]


@virtual()
async def test_a_halt_is_reported_and_no_other_owner_may_stop():
    async with halting(**DISKS) as (cluster, connect):
        link, member, third = await led_by_n1(cluster, connect)
        assert (await cluster.ask(third, "status"))["safe_to_restart"]
        in_accept(cluster, member)
        await say(link, "INCR count")
        await trio.sleep(0.1)
        for name in ("n1", third):
            with pytest.raises(Unavailable, match=f"incomplete or stopped at {member}"):
                await cluster.ask(name, "drain")
        assert (await cluster.ask(member, "status"))["safe_to_restart"]
        assert cluster.logged(f"restart {member}\nTraceback", "on_step", "Error: planted")
        assert len(decisions(cluster, member, "halts_database")) == 1
        await trio.sleep(6)
        found = await finding(cluster)
        assert found["word"] == "WRONG"
        assert found["headline"].startswith(f"Node {member} has stopped database ordered 0")
        assert found["advice"].startswith(f"restart {member}")
        assert f"{member} (stopped)" in (await run(cluster, "status")).err
        await restart(cluster, member, **DISKS)
        await cluster.serving(member)
        await trio.sleep(1)
        assert (await cluster.ask(third, "status"))["safe_to_restart"]


@virtual()
async def test_different_rows_are_reported():
    async with halting() as (cluster, connect):
        await led_by_n1(cluster, connect)
        actor_of(cluster, "n1")._core._host.record_event(16, LogEvent.ROWS_DIFFER, "n3")
        assert cluster.logged("database ordered 0: the rows of n3 differ")
        assert "n3" in decisions(cluster, "n1", "finds_different_rows")[0]
        found = await finding(cluster, "n2")
        assert found["word"] == "LOOK"
        assert found["headline"].startswith("Node n3 had different rows in database ordered 0")


@virtual()
async def test_other_tests_fail_although_the_cluster_continues():
    with pytest.RaisesGroup(pytest.RaisesExc(AssertionError, match="planted")):
        async with ordered() as (cluster, connect):
            link, *_ = await led_by_n1(cluster, connect)
            after_commit(cluster, "n1")
            assert await say(link, "INCR count") == 1


def test_a_simulation_fails_although_the_cluster_continues():
    accept, answers = LogReplica.accept, []

    def fail_at_n2(replica, *entries):
        return fail() if replica._host.node == "n2" else accept(replica, *entries)

    async def scenario(world):
        answers.extend(await call(world.cluster, ["incr", "count"]))
        await world.sleep(1)

    with patch.object(LogReplica, "accept", fail_at_n2):
        ended = run_simulated(Scenario("test", scenario), seed=1, nodes=3)
    assert (answers, ended.verdict) == ([1], Verdict.CRASHED)
    assert "AssertionError: planted" in ended.violations[0].text
