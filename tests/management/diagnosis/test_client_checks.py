"""`doctor` and the story name what happens to the clients of each port."""

import json
from contextlib import suppress

import attrs
import httpx2
import pytest
import trio

from actors.testing import virtual
from cluster.client.values import PassOn
from cluster.core.identity.proofs import digest_of
from cluster.core.telemetry.calls import Call
from cluster.core.telemetry.client_failures import FailureKind, kind_of
from cluster.errors import Contended, Forbidden, Unauthorized
from cluster.management.diagnosis.causes import with_causes
from cluster.management.diagnosis.checks import diagnose
from cluster.management.diagnosis.findings import Check, judged
from cluster.management.diagnosis.node_answers import FAILURES_TOLD_S
from cluster.management.diagnosis.situation import Situation
from cluster.management.http.app import make_app
from cluster.management.http.data_endpoints import DataEndpoints
from cluster.redis import channels
from cluster.services.client_failures import REASONS_MAX
from tests.cli.kit.simulated_shell import SimulatedShell
from tests.core.telemetry.test_history import sample
from tests.gateway.kit.identities import rules
from tests.management.diagnosis.test_data_checks import seen_by
from tests.redis.port.reports.test_failed_commands import failed
from tests.redis.port.talk import redis_cluster, services_of, talker

EXPIRED = f'[[token]]\nid = "web"\nsha256 = "{digest_of("web").hex()}"\nscopes = ["read"]\n'
RULES = rules(more=f"{EXPIRED}expires = 2001-01-31\n")


async def ask(cluster, command, token):
    for name in cluster.names:  # as the review does, which simulated nodes lack
        cluster[name].node._wiring.node.client_failures.flush()
    cluster.hosts += 1
    shell = SimulatedShell(cluster, token, f"shell{cluster.hosts}")
    return json.loads((await shell.run(command, "--json")).out)


async def doctor(cluster, token=None):
    return {x["check"]: x for x in (await ask(cluster, "doctor", token))["findings"]}


async def story(cluster, token=None):
    rows = (await ask(cluster, "story", token))["rows"]
    return [each for each in rows if each["kind"].startswith("client_")]


def counts(rows):
    return [(each["actor"], each["kind"], each["amount"]) for each in rows]


async def over_http(cluster, method, token):
    async with cluster.client(serializer=PassOn(), token="all") as cache:

        async def client():
            return cache

        node = cluster["n1"].node
        app = make_app(node.control, DataEndpoints(client, 1 << 20), node._wiring.node)
        headers = {"authorization": f"Bearer {token}"}
        transport = httpx2.ASGITransport(app)
        async with httpx2.AsyncClient(transport=transport, base_url="http://127.0.0.1") as http:
            await http.request(method, "/v1/cache/cart", headers=headers)


async def write_at(actor, cluster, token, times=1):
    """Try to write a key at the port of an actor."""
    redis = await talker(cluster)
    for _ in range(times):
        if actor == "http":
            await over_http(cluster, "PUT", token)
        elif actor == "front_door":
            with suppress(Unauthorized, Forbidden):
                async with cluster.client(token=token) as cache:
                    await cache.set("cart", "tea")
        elif await redis(f"AUTH {token}") == "OK":
            await redis("SET cart tea")


@pytest.mark.slow
@pytest.mark.parametrize("actor", ["front_door", "resp", "http"])
@virtual()
async def test_an_expired_token_is_named_however_often_it_is_tried(actor):
    async with redis_cluster(1, RULES) as cluster:
        await write_at(actor, cluster, "web", times=15)
        found, rows = await doctor(cluster, "all"), await story(cluster, "all")
        assert ["token of web has expired" in x["reason"] for x in failed(cluster)] == [True] * 10
        without_admin = await doctor(cluster, "reader")
    assert counts(rows) == [(actor, "client_login", 15)]
    assert "token of web has expired" in rows[0]["detail"]
    assert "token of web has expired" in found[Check.LOGINS]["seen"]
    assert found[Check.REQUESTS]["caused_by"] == Check.LOGINS
    assert "n1 has counted 15" in without_admin[Check.LOGINS]["seen"]
    assert "web" not in json.dumps(without_admin)


@pytest.mark.slow
@pytest.mark.parametrize("actor", ["resp", "http"])
@virtual()
async def test_a_wrong_token_is_named_while_its_attempts_are_throttled(actor):
    """A client that keeps trying stays throttled, so its first refusals are soon forgotten."""
    async with redis_cluster(1, RULES) as cluster:
        await write_at(actor, cluster, "nonsense", times=15)
        rows = await story(cluster, "all")
    assert [("too many" in x["detail"], "unknown" in x["detail"]) for x in rows] == [
        (False, True),
        (True, True),
    ]


@pytest.mark.slow
@pytest.mark.parametrize("actor", ["front_door", "resp", "http"])
@virtual()
async def test_a_missing_permission_names_the_identity_but_no_key(actor):
    async with redis_cluster(1, RULES) as cluster:
        await write_at(actor, cluster, "reader")
        found, rows = await doctor(cluster, "all"), await story(cluster, "all")
    assert counts(rows) == [(actor, "client_permission", 1)]
    assert "from reader@" in found[Check.PERMISSIONS]["seen"]
    assert "cart" not in json.dumps([found, rows])


@pytest.mark.slow
@virtual()
async def test_a_revoked_client_is_disconnected():
    async with redis_cluster(1, RULES) as cluster, cluster.client(token="writer"):
        services_of(cluster).access_control.authority.put_in_force(rules("all"))
        await trio.sleep(1)
        rows = await story(cluster, "all")
    assert ("front_door", "client_disconnect", 1) in counts(rows)


@pytest.mark.slow
@virtual()
async def test_contention_for_a_lock_is_reported_for_ten_minutes():
    async def wait_in_vain():
        with pytest.raises(Contended):
            async with cache.lock("hot", ttl=10, timeout=1):
                pass

    async with redis_cluster(1) as cluster:
        async with cluster.client() as cache, cache.lock("hot", ttl=10):
            async with trio.open_nursery() as nursery:
                for _ in range(12):
                    nursery.start_soon(wait_in_vain)
            await trio.sleep(1)
        found = await doctor(cluster)
        assert counts(await story(cluster)) == [("front_door", "client_contention", 12)]
        await trio.sleep(FAILURES_TOLD_S)
        later = await doctor(cluster)
    assert found[Check.REQUESTS]["caused_by"] == Check.CONTENTION
    assert Check.CONTENTION not in later
    assert later[Check.REQUESTS]["headline"] == "Requests succeed"


@pytest.mark.slow
@virtual()
async def test_a_subscriber_that_is_cut_off_fails_no_request():
    async with redis_cluster(1, RULES) as cluster:
        redis = await talker(cluster)
        for line in ("AUTH all", "CLIENT SETNAME feed", "SUBSCRIBE news"):
            await redis(line)
        services_of(cluster).publisher.channels.cut_off(channels.TOO_SLOW)
        await trio.sleep(1)
        found, rows = await doctor(cluster, "all"), await story(cluster, "all")
    assert counts(rows) == [("resp", "client_disconnect", 1)]
    assert f"from 'feed' at all@talker1: {channels.TOO_SLOW}" in found[Check.DISCONNECTS]["seen"]
    assert found[Check.REQUESTS]["headline"] == "Requests succeed"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("sent", "kind"),
    [
        (b"*1\r\n!\r\n", "client_disconnect"),
        (b"\x16\x03\x01", "client_connection"),
        (b"SET k v\r\nHSET k f v\r\n", "client_call"),
    ],
)
@virtual()
async def test_what_a_redis_client_can_do_wrong(sent, kind):
    async with redis_cluster(1) as cluster:
        await (await talker(cluster)).stream.send_all(sent)
        await trio.sleep(2)
        assert counts(await story(cluster)) == [("resp", kind, 1)]


@pytest.mark.slow
@virtual()
async def test_a_call_that_a_port_passes_on_is_counted_once():
    async with redis_cluster() as cluster:
        redis = await talker(cluster)
        cluster.kill("n2")
        cluster.kill("n3")
        await trio.sleep(1)
        for line in ("GET k", "INCR k", "DEL k"):
            assert (await redis(line)).startswith("-CLUSTERDOWN")
        await trio.sleep(2)
        rows = await story(cluster)
    assert {(each["actor"], each["kind"]) for each in rows} == {("resp", "client_call")}
    assert sum(each["amount"] for each in rows) == 3


@pytest.mark.slow
@virtual()
async def test_errors_that_correct_programs_cause_are_no_warning_and_no_success():
    async with redis_cluster(1) as cluster, cluster.client() as cache:
        assert (await (await talker(cluster))(f"EVALSHA {'a' * 40} 0")).startswith("-NOSCRIPT")
        with pytest.raises(KeyError):
            await cache.get_or_load("user", lambda: {}["missing"], ttl=10)
        await trio.sleep(1)
        found = await doctor(cluster)
        assert await story(cluster) == []
    assert not any(each["advice"] for each in found.values())
    assert found[Check.REQUESTS]["headline"] == "The cluster fails no requests"


@pytest.mark.slow
@virtual()
async def test_ever_new_reasons_take_few_lines_and_hide_no_other_kind():
    async with redis_cluster(1) as cluster:
        failures = cluster["n1"].node._wiring.node.client_failures
        for number in range(1000):
            failures.add(FailureKind.CALL, "front_door", str(number), "rude:1")
        failures.add(FailureKind.LOGIN, "resp", "expired", "web:1")
        rows = await story(cluster)
    assert len(rows) == REASONS_MAX + 2
    assert sum(each["amount"] for each in rows) == 1001
    assert "from web: expired" in [each["detail"] for each in rows]


@pytest.mark.parametrize(
    ("outcome", "waits_s", "kind"),
    [
        ("timeout", {}, "call"),
        ("timeout", {"contention": 0.1}, "call"),
        ("timeout", {"contention": 0.9}, "contention"),
        ("cancelled", {"contention": 0.9}, "contention"),
        ("contended", {}, "contention"),
        ("cancelled", {}, "call"),
        ("cancelled", {"loader": 0.99}, "expected"),
        ("lost", {}, "call"),
        ("lost", {"blocked": 0.99}, "expected"),
    ],
)
def test_a_failed_call_of_one_second_is_judged_by_its_waits(outcome, waits_s, kind):
    steps = [(1.0, "wait", why, "", 0, took_s) for why, took_s in waits_s.items()]
    assert kind_of(Call("call", 0.0, 1.0, steps=[steps], outcome=outcome)) == kind


@pytest.mark.parametrize(
    ("op", "operations", "transactions", "seen"),
    [
        ("ordered", 3, 100_000, None),
        ("ordered", 100_000, 60, "50 of 60 ordered transactions"),
        ("get", 60, 100_000, "50 of 60 attempts"),
        ("get", 100_000, 3, None),
    ],
)
def test_failures_are_compared_with_attempts_of_their_own_kind(op, operations, transactions, seen):
    metrics = [
        ("quorum_failures_total", {"labels": {"op": op}, "value": 50}),
        ("operations_total", operations),
        ("ordered_transactions_total", transactions),
    ]
    [found] = [x for x in diagnose(seen_by("n1", metrics=metrics)) if x.check == Check.REQUESTS]
    assert found.word == ("LOOK" if seen else "ok")
    assert (seen or "") in found.seen


STEPS = {
    "x": {"ordered_failures": 1, "ordered_calls": 1, "requests": 10_000},
    "t": {"quorum_failures": 2, "requests": 100, "ordered_calls": 10_000},
    "r": {"ordered_failures": 1, "ordered_calls": 1_000},
    "+": {"ordered_calls": 1, "requests": 1},
    "f": {"failures": 1, "requests": 1},
    " ": {"requests": 0},
}
"""A step in which calls of one kind fail, fail rarely, succeed, are mistaken, or are absent."""


@pytest.mark.parametrize(
    ("steps", "is_wrong"),
    [
        ("x" * 25, True),
        ("t" * 25, True),
        ("x" * 24, False),
        ("x+++++" * 6, True),
        ("x".ljust(30) * 2, True),
        ("x".ljust(30, "+") + "x", False),
        ("x" * 60 + "+" * 12, False),
        ("x" * 60 + " " * 36, False),
        ("r" * 120, False),
        ("f" * 120, False),
    ],
)
def test_failures_that_the_cluster_causes_are_wrong_while_they_last(steps, is_wrong):
    samples = [sample(number, **STEPS[each]) for number, each in enumerate(steps)]
    survey = attrs.evolve(seen_by("n1"), samples={"n1": samples})
    [found] = [each for each in diagnose(survey) if each.check == Check.REQUESTS]
    assert (found.word == "WRONG") == is_wrong


@pytest.mark.parametrize(
    ("kind", "nodes", "is_cause"),
    [
        ("cut", ["n1", "n2"], True),
        ("cut", ["n1", "n3"], False),
        ("skew", ["n1", "n2"], False),
        ("lag", ["n2"], True),
        ("lag", ["n3"], False),
    ],
)
def test_a_drill_is_reported_and_explains_only_what_it_can_cause(kind, nodes, is_cause):
    fault = {"id": "a", "text": "a drill", "kind": kind, "nodes": nodes, "age_s": 1, "left_s": 9}
    survey = seen_by("n1", "alive dead alive", faults=[fault])
    found = {each.check: attrs.asdict(each) for each in diagnose(survey)}
    assert found[Check.FAULTS]["seen"] == "a drill (9 s left)"
    assert found[Check.LINKS]["caused_by"] == (Check.FAULTS if is_cause else "")
    assert ("fault clear" in found[Check.LINKS]["advice"]) is is_cause


def test_doctor_does_not_advise_waiting_for_a_fault_that_a_scenario_renews():
    fault = {"id": "a", "text": "x", "kind": "cut", "nodes": [], "left_s": 30, "renewed": True}
    [found] = [x for x in diagnose(seen_by("n1", faults=[fault])) if x.check == Check.FAULTS]
    assert found.seen == "x (renewed by a scenario)"
    assert "wait" not in found.advice


@pytest.mark.parametrize(
    ("kind", "node", "check", "is_named"),
    [
        ("crash", "n2", Check.ACTORS, True),
        ("crash", "n3", Check.ACTORS, False),
        ("lag", "n2", Check.REFUSALS, True),
        ("lag", "n2", Check.ACTORS, False),
        ("lag", "n2", Check.MEMBERS, False),
    ],
)
def test_advice_names_a_recent_drill_that_may_explain_it(kind, node, check, is_named):
    fault = {"text": "the drill", "kind": kind, "nodes": [node], "ago_s": 35}
    situation = Situation.of(seen_by("n1", recent_faults=[fault]))
    [found] = with_causes(situation, [judged(check, "x", "look", headline="x").about(["n2"])])
    assert ("the drill" in found.advice) is is_named
