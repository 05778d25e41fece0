"""A node records what `doctor` would report about it, from its start to its end.

Simulated nodes have no `history` actor, so these tests run the reviews themselves.
"""

import itertools
import json
import re
from contextlib import asynccontextmanager
from functools import partial

import pytest
import trio

from actors.testing import virtual
from cluster.core.identity.identity import UNRESTRICTED
from cluster.core.telemetry.history import STEP_S, SampleHistory
from cluster.core.telemetry.load import RECENT
from cluster.gateway.arguments import Arguments
from cluster.gateway.topics import AnswerTopic
from cluster.management.control import problem_recorder, story_problems
from cluster.management.control.api import ControlAccess, Standby
from cluster.management.control.problem_recorder import ProblemRecorder
from cluster.management.diagnosis import node_answers
from cluster.management.diagnosis.findings import Check
from cluster.management.diagnosis.node_answers import NodeAnswers
from cluster.redis.messages import GetQueues
from cluster.services.messages.replicator import GetRecovery
from tests.cli.kit.simulated_shell import SimulatedShell
from tests.cluster.kit.memory_cluster import empty_cluster, memory_cluster
from tests.management.diagnosis.test_network_checks import warnings

pytestmark = pytest.mark.slow

SHELLS = itertools.count()
REQUESTS = {
    "ordered": GetQueues(has_records=False),
    "replicator": GetRecovery(),
    "control": AnswerTopic(Arguments("members", {}, UNRESTRICTED), 60),
}


async def review_forever(node, step_s):
    context, control = node._wiring.node, node.control
    standby = Standby(control.actor_health, node._make_standby)
    access = ControlAccess(
        context, node.config, node.events, control.access_control, standby=standby
    )
    recorder = ProblemRecorder(context, access.answer, control.actor_health.problems)
    history = SampleHistory(node.registry, trio.current_time())
    for number in range(1, 1000):
        await trio.sleep(step_s)
        history.take(number, trio.current_time())
        await recorder.review(history.after(0)[-RECENT:])


@asynccontextmanager
async def reviewing(cluster, step_s=STEP_S):
    async with trio.open_nursery() as nursery:
        for name in cluster.names:
            nursery.start_soon(review_forever, cluster[name].node, step_s)
        yield
        nursery.cancel_scope.cancel()


async def story(cluster, *flags):
    shell = SimulatedShell(cluster, host=f"shell-{next(SHELLS)}")
    ran = await shell.run("story", "--json", "--limit", 1000, *flags)
    return json.loads(ran.out)["rows"]


async def rows_of(cluster, kind):
    return [each for each in await story(cluster) if each["kind"] == kind]


def now_s(cluster):
    return cluster["n1"].node.wall_ms() / 1000


@virtual()
async def test_a_healthy_cluster_records_nothing():
    async with memory_cluster() as cluster, cluster.client() as cache, reviewing(cluster):
        for number in range(20):
            await cache.set("key", number)
            await trio.sleep(1)
        assert await story(cluster, "--since", "18s") == []


@virtual()
async def test_reviews_are_rare_only_while_a_node_is_idle(monkeypatch):
    reviews = []
    monkeypatch.setattr(problem_recorder, "problems_of", lambda *_: reviews.append(1) or ())
    async with memory_cluster(1) as cluster, cluster.client() as cache, reviewing(cluster):
        await trio.sleep(3.5 * STEP_S)
        reviews.clear()
        await trio.sleep(2 * problem_recorder.CALM_STEPS * STEP_S)
        assert len(reviews) == 2
        for _ in range(3):
            await cache.set("key", 1)
            await trio.sleep(STEP_S)
        assert len(reviews) == 2 + 3


@virtual()
async def test_a_peer_that_would_restart_alone_does_not_break_the_review():
    async with empty_cluster() as cluster:
        await cluster.start("n1")
        await cluster.start("n2", seeds=("n1",), value_max_bytes=2 << 20)
        async with reviewing(cluster):
            await trio.sleep(2 * STEP_S + 1)
            rows = await rows_of(cluster, "options_differ")
    assert {node for row in rows for node in row["nodes"]} == {"n1", "n2"}


@pytest.mark.parametrize("actor", ["ordered", "replicator", "control"])
@virtual()
async def test_a_stuck_actor_is_recorded_from_its_start(actor):
    async with memory_cluster() as cluster, reviewing(cluster):
        await trio.sleep(1)
        began_s = now_s(cluster)
        system = cluster["n2"].node.system
        system.suspend(actor)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(partial(system.ref(actor).ask, REQUESTS[actor], timeout_s=60))
            await trio.sleep(20)
            system.resume(actor)
        await trio.sleep(20)
        [row] = await rows_of(cluster, "actor_stuck")
    assert (row["nodes"], row["actor"], row["times"]) == (["n2"], actor, 1)
    assert row["since_s"] == pytest.approx(began_s, abs=0.1)
    assert began_s + 20 - STEP_S <= row["until_s"] <= began_s + 20


@virtual()
async def test_no_actor_is_blamed_directly_after_a_pause_of_the_process():
    async with memory_cluster() as cluster, reviewing(cluster, step_s=17):
        system = cluster["n2"].node.system
        system.suspend("replicator")
        with trio.move_on_after(18):
            await system.ref("replicator").ask(GetRecovery(), timeout_s=60)
        system.resume("replicator")
        assert await rows_of(cluster, "actor_stuck") == []


@virtual()
async def test_a_lost_quorum_is_recorded_on_the_node_that_is_cut_off_until_it_returns():
    async with memory_cluster() as cluster, reviewing(cluster):
        await trio.sleep(1)
        began_s = now_s(cluster)
        cuts = cluster.network.faults.partition("n3", ("n1", "n2"))
        await trio.sleep(30)
        for each in cuts:
            each.stop()
        await trio.sleep(30)
        [row] = await rows_of(cluster, "quorum_lost")
    assert (row["nodes"], row["times"]) == (["n3"], 1)
    assert began_s < row["since_s"] <= began_s + 2 * STEP_S
    assert row["until_s"] == pytest.approx(began_s + 30, abs=STEP_S)


@virtual()
async def test_the_nodes_that_reply_before_syncing_are_told_to_change_although_they_are_most():
    async with memory_cluster(data_dir="disk", fsync_interval_s=1.0) as cluster:
        await cluster.stop("n3")
        await cluster.start("n3", seeds=("n1",), data_dir="disk")
        await cluster.serving()
        found = (await warnings(cluster))["nodes have the same options"]
    assert found["nodes"] == ["n1", "n2"]


@virtual()
async def test_a_disk_that_is_slow_three_times_takes_one_line():
    async with memory_cluster(data_dir="disk") as cluster, reviewing(cluster):
        await trio.sleep(3 * STEP_S)  # until the node is calm
        syncs = cluster["n3"].node.registry.find("hypercache_dist_journal_sync_seconds").labels()
        await trio.sleep(0.5)
        for sync_s in ([0.08] * 15 + [0.001] * 10) * 3:
            syncs.observe(sync_s)
            await trio.sleep(1)
        ended_s = now_s(cluster) - 10
        [row] = await rows_of(cluster, "slow_disk")
    assert (row["nodes"], row["times"]) == (["n3"], 3)
    assert row["until_s"] == pytest.approx(ended_s, abs=STEP_S)


@pytest.mark.parametrize(
    ("kind", "delays_s"), [("long_round_trip", (0.04, 0.04)), ("late_probes", (0.0, 0.3))]
)
@virtual()
async def test_a_slow_network_ends_when_it_does_and_not_when_doctor_forgets_it(kind, delays_s):
    async with memory_cluster() as cluster, reviewing(cluster):
        fault = cluster.network.faults.delay(["n1", "n2"], "n3", *delays_s)
        await trio.sleep(50)
        fault.stop()
        ended_s = now_s(cluster)
        await trio.sleep(20)
        rows = await rows_of(cluster, kind)
    assert rows
    assert all("n3" in each["nodes"] + each["peers"] for each in rows)
    assert max(each["until_s"] for each in rows) == pytest.approx(ended_s, abs=STEP_S + 1)


@virtual()
async def test_the_wait_for_a_new_connection_is_no_round_trip():
    """The connections break in step with the probes, so that every probe has to wait."""
    async with memory_cluster() as cluster, reviewing(cluster):
        for _ in range(50):
            cut = cluster.network.faults.cut(["n1", "n2"], "n3")
            await trio.sleep(0.1)
            cut.stop()
            await trio.sleep(0.4)
        assert await rows_of(cluster, "long_round_trip") == []
        assert "nodes are close to each other" not in await warnings(cluster)


@virtual()
async def test_differing_options_are_named_until_the_node_restarts_without_them():
    async with memory_cluster() as cluster:
        options = {"seeds": ("n1", "n2"), "virtual_nodes": 256}
        cluster.kill("n3")
        await cluster.start("n3", value_max_bytes=64 << 10, log_level="debug", **options)
        async with reviewing(cluster):
            await trio.sleep(12)
        found = (await warnings(cluster))["nodes have the same options"]
        assert found["nodes"] == ["n3"]
        assert {*re.findall(r"--[a-z-]+", found["seen"])} <= {"--value-max", "--frame-max"}
        rows = await rows_of(cluster, "options_differ")
        assert {(*sorted(x["nodes"]), *x["peers"]) for x in rows} == {("n1", "n2", "n3"), ("n3",)}
        assert {each["detail"] for each in rows} == {found["seen"]}
        cluster.kill("n3")
        await cluster.start("n3", **options)
        async with reviewing(cluster):
            await trio.sleep(12)
        assert "options_differ" not in [x["kind"] for x in await story(cluster, "--since", "12s")]


@virtual()
async def test_an_injected_fault_takes_one_line_from_its_start_to_its_end():
    async with memory_cluster() as cluster:
        trace, began_s = cluster["n1"].node.system.trace, now_s(cluster)
        story_problems.record_fault(trace, "lag n1", 0, is_active=True)
        await trio.sleep(8)
        story_problems.record_fault(trace, "skew n1", 0, is_active=True)
        story_problems.record_fault(trace, "lag n1", 8, is_active=False)
        lag, skew = await rows_of(cluster, "injected_fault")
    assert (lag["since_s"], lag["until_s"]) == pytest.approx((began_s, began_s + 8), abs=0.01)
    assert (lag["detail"], skew["detail"]) == ("ended", "active")


def report(without_quorum, uptime_s=5, state="alive"):
    status = {"ring": {"digest": "a"}, "partitions_without_quorum": without_quorum}
    ring = {"nodes": [{"id": "n2", "copies": 1}]}
    members = {"members": [{"id": "n2", "state": state}]}
    return NodeAnswers("n1", status | {"uptime_s": uptime_s}, members, ring, {})


@pytest.mark.parametrize(
    ("before", "now", "is_lost"),
    [
        (NodeAnswers("n1", {}, {}, {}, {}), report(9), False),
        (NodeAnswers("n1", {}, {}, {}, {}), report(9, state="dead"), False),
        (report(9), report(9), False),
        (report(9), report(9, state="dead"), True),
        (report(9), report(9, uptime_s=60), True),
        (report(0), report(9), True),
    ],
)
def test_owners_that_are_still_starting_have_lost_no_quorum(before, now, is_lost):
    assert story_problems._RULES[Check.QUORUMS].is_current(before, now) is is_lost


@pytest.mark.parametrize("direct", [True, False])
@virtual()
async def test_a_flood_names_its_client_and_only_doctor_names_its_key(direct, monkeypatch):
    monkeypatch.setattr(NodeAnswers, "is_busy", True)  # simulated nodes measure no load
    monkeypatch.setattr(node_answers, "FLOOD_BYTES_PER_S", 100_000)
    async with memory_cluster() as cluster, cluster.client(direct=direct) as cache:
        async with reviewing(cluster):
            for number in range(36):
                await cache.set("secret-report", bytes(200_000))
                await cache.set(f"small-{number}", 1)
                await trio.sleep(0.3)
        found = (await warnings(cluster))[Check.LARGE_WRITES]
        rows = await rows_of(cluster, "large_writes")
    assert re.search("100 % from the client .+, 100 % for the key 'secret-report'", found["seen"])
    assert all(re.search("from the client .+ for one key", each["detail"]) for each in rows)
    assert rows
