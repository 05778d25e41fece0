"""What `doctor`, the console and the story say about the queues, locks and scripts of a program."""

import json
import re
from hashlib import sha1

import attrs
import pytest
import trio

from actors.testing import virtual
from cluster.core.identity.identity import UNRESTRICTED, Identity, Scope
from cluster.core.telemetry.incidents import Incident, IncidentKind
from cluster.errors import Contended
from cluster.management.control.story import story_body, story_episodes
from cluster.management.diagnosis.checks import diagnose
from cluster.management.diagnosis.findings import Check
from cluster.redis.core.ordered.commands import backlogs
from cluster.services.incidents import KEPT_MAX
from tests.cli.kit.simulated_shell import SimulatedShell
from tests.management.diagnosis.test_data_checks import seen_by
from tests.redis.port.ordered.kit import ask, counted, ordered
from tests.redis.port.ports import say

STALL_S = 40
"""A stalled queue is reported within this time."""


async def problems(cluster):
    """Return what `doctor` has seen, by the checks that have not passed."""
    findings = json.loads((await SimulatedShell(cluster).run("doctor", "--json")).out)["findings"]
    return {x["check"]: x["seen"] for x in findings if x["is_warning"] or not x["ok"]}


def story(cluster, *codes):
    bodies = [story_body(cluster[name].node.system.trace) for name in cluster.names]
    return [x for body in bodies for x in story_episodes(body) if x.code in codes]


def incidents(cluster):
    nodes = [cluster[name].node._wiring.node for name in cluster.names]
    return [row for node in nodes for row in node.incidents.rows(has_names=True)]


def flushes(cluster):
    return [(each.subject, each.amount) for each in story(cluster, "flushes")]


# ------------------------------------------------------------------ queues


@pytest.mark.parametrize(
    ("push", "pop"),
    [
        ("LPUSH jobs {}", "BRPOP other jobs 1"),
        ("LPUSH jobs {}", "RPOP jobs"),
        ("LPUSH jobs {}", "LMPOP 1 jobs RIGHT"),
        ("LPUSH jobs {}", "BLMOVE jobs active RIGHT LEFT 1"),
        ("LPUSH jobs {}", "RPOPLPUSH jobs active"),
        ("ZADD jobs 1 {}", "BZPOPMIN jobs 1"),
        ("XADD jobs * task {}", "XREADGROUP GROUP mail w1 STREAMS jobs >"),
    ],
)
@virtual()
async def test_a_queue_is_reported_from_its_last_pop_until_the_next(push, pop):
    async with ordered(1) as (cluster, connect):
        link = await connect("n1")
        if pop.startswith("X"):
            await say(link, "XGROUP CREATE jobs mail $ MKSTREAM")
        for number in range(4):
            await trio.sleep(1)
            await say(link, push.format(number), pop)
        await say(link, *map(push.format, range(10, 22)))
        await trio.sleep(25)
        assert incidents(cluster) == []
        await trio.sleep(STALL_S - 25)
        seen = (await problems(cluster))[Check.CONSUMERS]
        assert re.search(r"'jobs': .* ordered 0 has grown from 0 to 12; .* pop was 3\d s ago", seen)
        assert "jobs" not in story(cluster, "stalled_queue")[-1].detail
        await say(link, pop)
        await trio.sleep(STALL_S)
        assert incidents(cluster) == [], "the rest of the backlog has not grown"


@virtual()
async def test_the_story_has_a_line_for_each_database_with_a_stalled_queue():
    async with ordered(1) as (cluster, connect):
        for database in (16, 17):
            link = await connect("n1")
            await say(link, f"SELECT {database}", "RPUSH jobs a", "BLPOP jobs 1", "RPUSH jobs b c")
        await trio.sleep(STALL_S + 10)
        table = (await SimulatedShell(cluster).run("story")).out.decode()
    assert sorted(re.findall(r"a queue in database ordered (\d)", table)) == ["0", "1"]


@virtual()
async def test_only_the_group_that_nobody_reads_is_reported():
    async with ordered(1) as (cluster, connect):
        link = await connect("n1")
        await say(link, *["XADD log * a 1"] * 30)
        await say(link, "XGROUP CREATE log idle $", "XGROUP CREATE log busy 0")
        for _ in range(STALL_S // 2):
            await say(link, "XADD log * a 1", "XREADGROUP GROUP busy w COUNT 1 STREAMS log >")
            await trio.sleep(2)
        (found,) = incidents(cluster)
    assert found["key"] == "group 'idle' of 'log'"
    assert re.search(r"from 0 to (1\d|20); it has had no pop", found["text"])


@pytest.mark.slow
@pytest.mark.parametrize("stalled_s", [2, 15])
@virtual()
async def test_a_frozen_worker_is_found_by_the_next_leader(stalled_s):
    """The worker's blocked pop gets one more task, and the worker never asks again."""
    async with ordered() as (cluster, connect):
        await say(await connect("n1"), "SET k v")
        await (await connect("n1")).send(["BRPOP", "jobs", 0])
        producer = await connect("n2")
        await trio.sleep(6)
        await say(producer, "LPUSH jobs a")
        await trio.sleep(1)
        await say(producer, "LPUSH jobs b c")
        await trio.sleep(stalled_s)
        cluster.kill("n1")
        await say(producer, "LPUSH jobs d")
        await trio.sleep(STALL_S)
        seen = (await problems(cluster))[Check.CONSUMERS]
    assert re.search(r"'jobs': .* to [34];", seen)
    assert ("its last pop was" in seen) is (stalled_s > 2)


@virtual()
async def test_keys_for_single_replies_do_not_displace_a_queue(monkeypatch):
    monkeypatch.setattr(backlogs, "QUEUES_MAX", 2)
    async with ordered(1) as (cluster, connect):
        link = await connect("n1")
        await say(link, "BRPOP jobs 0.1", "BRPOP jobs 0.1")
        for number in range(20):
            await say(link, f"LPUSH reply{number} a", f"BRPOP reply{number} 1")
        await say(link, "LPUSH jobs a")
        await trio.sleep(STALL_S)
        assert [each["key"] for each in incidents(cluster)] == ["'jobs'"]


@virtual()
async def test_a_message_that_expires_is_no_backlog():
    """A reply arrives after its reader has given up, and a channel outlives its reader."""
    async with ordered(1) as (cluster, connect):
        link = await connect("n1")
        await say(link, "BRPOP reply 0.1", "BZPOPMIN channel 0.1", "BRPOP jobs 0.1")
        await say(link, "LPUSH reply a", "EXPIRE reply 600", "LPUSH jobs a")
        await say(link, "ZADD channel 1 a", "EXPIRE channel 60")
        await trio.sleep(STALL_S)
        assert [each["key"] for each in incidents(cluster)] == ["'jobs'"]


@virtual()
async def test_steady_traffic_needs_no_further_commits():
    async with ordered(1) as (cluster, connect):
        link = await connect("n1")
        for rounds in (3, 10):
            before = counted(cluster, "commits_total")
            for _ in range(rounds):
                await say(link, "MULTI", "LPUSH jobs a", "BRPOP jobs 1", "EXEC")
                await trio.sleep(4)
        assert counted(cluster, "commits_total") - before == rounds


@pytest.mark.slow
@pytest.mark.parametrize("minutes", [6, pytest.param(60, marks=pytest.mark.nightly)])
@virtual(horizon_s=4000)
async def test_a_healthy_application_has_no_incident(minutes):
    """Workers are fast or slow, and the second third of the time is quiet."""
    async with ordered(1) as (cluster, connect), cluster.client() as cache:
        link, cache_link = await connect("n1"), await connect("n1", 17)
        await say(link, "XGROUP CREATE events mail $ MKSTREAM")

        async def use_lock():
            async with cache.lock("report", timeout=5):
                await trio.sleep(0.2)

        for step in (*range(minutes), *range(2 * minutes, 3 * minutes)):
            await say(
                link,
                *("LPUSH celery a", "BRPOP celery 1", "LPUSH slow a b", "BRPOP slow 1"),
                *("RPUSH log a", "LPUSH capped a", "LTRIM capped 0 4", "RPUSH batch a"),
                *(f"LREM seen 0 {step}", f"LPUSH seen {step}", "LPUSH dead a", f"ZADD z 9 {step}"),
                *(f"ZADD schedule {step + 30} {step}", f"ZREM schedule {step - 30}"),
                *("XADD audit * a 1", "XADD events * a 1"),
                "XREADGROUP GROUP mail w STREAMS events >",
            )
            async with trio.open_nursery() as nursery:
                nursery.start_soon(use_lock)
                nursery.start_soon(use_lock)
            if not step % 4:
                await say(link, *["LPOP batch"] * 5, "RPOPLPUSH dead replayed", "ZPOPMIN z")
                await say(cache_link, "SET page a", "LPUSH hits a", "EXPIRE hits 99", "FLUSHDB")
                await cache.clear("pages:")
            await trio.sleep(20 * (1 + minutes * (step == minutes - 1)))
            assert incidents(cluster) == []
        assert await problems(cluster) == {}
        assert story(cluster, "stalled_queue", "flushed_queue", "client_contention") == []


# ------------------------------------------------------------------ flushes


@pytest.mark.parametrize(
    "commands",
    [
        [["FLUSHDB"]],
        [["FLUSHALL"]],
        [["MULTI"], ["FLUSHDB"], ["EXEC"]],
        [["EVAL", "redis.call('flushdb') for i = 1, 1000000 do end", 0]],
    ],
)
@virtual()
async def test_a_flush_of_a_queue_is_reported_with_its_client(commands):
    """The client's node does not lead. The script runs twice, the second time in slices."""
    async with ordered(2) as (cluster, connect):
        await say(await connect("n1"), "RPUSH jobs a b c", "SET page a")
        link = await connect("n2", 16)
        await say(link, "CLIENT SETNAME release")
        await link.ask(commands, 60)
        seen = (await problems(cluster))[Check.FLUSHES]
        assert ("FLUSHDB of ordered 0 from 'release' at c1", 2) in flushes(cluster)
        assert len(story(cluster, "flushed_queue")) == 1
    assert re.match(r"'jobs': .*keys: 2, .*queues: 3.*\(sent by 'release' at c1:\d+\)", seen)


@virtual()
async def test_a_flush_that_is_undone_is_not_reported():
    async with ordered(1, ordered_steps_max=100_000) as (cluster, connect):
        link = await connect("n1")
        await say(link, "RPUSH jobs a")
        await ask(link, "EVAL", "redis.call('flushdb') while true do end", 0)
        assert await say(link, "LLEN jobs") == 1
        assert story(cluster, "flushes", "flushed_queue") == []


@virtual()
async def test_in_a_declared_cache_only_lists_with_consumers_are_queues():
    async with ordered(1, resp_ordered_evict=(0,)) as (cluster, connect):
        link = await connect("n1")
        await say(link, "RPUSH timeline a b", "FLUSHDB")
        assert incidents(cluster) == []
        await say(link, "BRPOP jobs 0.1", "RPUSH jobs a", "RPUSH timeline a b", "FLUSHDB")
        assert [each["key"] for each in incidents(cluster)] == ["'jobs'"]


@virtual()
async def test_clearing_a_cache_is_an_event_and_no_problem():
    async with ordered(1) as (cluster, connect), cluster.client() as cache:
        for database in (1, 17):
            await say(await connect("n1", database), "MSET a 1 b 2", "MULTI", "FLUSHDB", "EXEC")
        await cache.set_many({f"page:{number}": 1 for number in range(1200)})
        await cache.clear("page:")
        await trio.sleep(1)
        assert [(subject.partition(" from ")[0], keys) for subject, keys in flushes(cluster)] == [
            ("FLUSHDB of 1", 2),
            ("FLUSHDB of ordered 1", 2),
            ("a clear", 1200),
        ]
        assert await problems(cluster) == {}


# ------------------------------------------------------------------ locks and scripts


@virtual()
async def test_a_lock_is_reported_with_its_holder_to_those_who_may_see_both():
    """The holder has waited for 20 s, which do not count."""
    async with ordered(1) as (cluster, _), cluster.client() as cache:

        async def hold(seconds):
            async with cache.lock("import", timeout=30):
                await trio.sleep(seconds)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(hold, 20)
            await trio.sleep(1)
            nursery.start_soon(hold, 100)
            await trio.sleep(68.5)
            with pytest.raises(
                Contended, match=r"process 1 on simulated has held it for (49|5.) s"
            ):
                async with cache.lock("import", timeout=1):
                    pass
            ttl = await SimulatedShell(cluster, host="other").run("ttl", "import:lock")
        assert "process 1 on simulated has held it for 5" in ttl.err
        named = r"'import:lock': .*process 1 on simulated"
        assert re.match(named, (await problems(cluster))[Check.CONTENTION])

        async def shown_to(asker):
            body = await cluster["n1"].node.control.answer("overview", {}, 5, asker)
            (seen,) = [x["seen"] for x in body["findings"] if x["check"] == Check.CONTENTION]
            return seen

        assert re.match(named, await shown_to(UNRESTRICTED))
        for scopes, prefixes in (
            ({Scope.READ}, ()),
            ({Scope.ADMIN}, ()),
            ({Scope.ADMIN, Scope.READ}, (b"other:",)),
        ):
            seen = await shown_to(Identity("some", frozenset(scopes), prefixes))
            assert seen.startswith("a caller gave up on a lock")
            assert not re.search("import|simulated", seen)


@virtual()
async def test_a_long_script_is_reported_with_its_client_for_longer_than_a_minute(monkeypatch):
    monkeypatch.setattr("cluster.redis.ordered.actor.LONG_SCRIPT_S", 0.0)  # time stands still
    script = "for i = 1, 1000000 do end return 1"
    async with ordered(2) as (cluster, connect):
        await say(await connect("n1"), "SET k v")
        link = await connect("n2")
        await say(link, "CLIENT SETNAME report")
        assert await ask(link, "EVAL", script, 0) == 1
        await trio.sleep(90)
        seen = (await problems(cluster))[Check.SCRIPTS]
    digest = sha1(script.encode(), usedforsecurity=False).hexdigest()
    assert seen.startswith(f"script {digest} has blocked")
    assert "(sent by 'report' at c1:" in seen


@pytest.mark.parametrize(("ago_s", "cause"), [(95, Check.SCRIPTS), (70, Check.SCRIPTS), (5, "")])
def test_clients_that_waited_for_a_script_get_no_advice_of_their_own(ago_s, cause):
    dropped = {"command": "lpush", "reason": "client_left"}
    metrics = {
        "resp_refused_total": {"labels": dropped, "value": 1},
        "resp_refused_timestamp_seconds": {"labels": dropped, "value": 1000 - ago_s},
        "client_failure_timestamp_seconds": {"labels": {"reason": "call"}, "value": 1000 - ago_s},
    }
    script = Incident(IncidentKind.LONG_SCRIPT, "a script", lasted_s=9, age_s=90)
    survey = seen_by("n1", metrics=metrics.items())
    found = {
        x.check: x for x in diagnose(attrs.evolve(survey, incidents={"n2": [attrs.asdict(script)]}))
    }
    for check in (Check.CLIENTS_WAIT, Check.REQUESTS):
        assert found[check].caused_by == cause
        assert (found[check].advice == found[Check.SCRIPTS].advice) is bool(cause)


@virtual()
async def test_only_the_latest_incidents_are_remembered():
    async with ordered(1) as (cluster, _):
        for number in range(3 * KEPT_MAX):
            incident = Incident(IncidentKind.LOCK_TIMEOUT, "a timeout", key=str(number))
            cluster["n1"].node._wiring.node.incidents.add(incident)
        assert [int(x["key"]) for x in incidents(cluster)] == [*range(2 * KEPT_MAX, 3 * KEPT_MAX)]
