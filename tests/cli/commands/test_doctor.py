"""The doctor: a healthy cluster, and each fault alone.

Exit codes besides 0: 1 (a problem was found), 3 (not done, or not in time).
"""

import json

import attrs
import pytest

from cluster.management.diagnosis.answers import Answer, SurveyedMember
from cluster.management.diagnosis.checks import diagnose
from cluster.management.diagnosis.findings import Survey
from cluster.net.dial_causes import NotListening
from tests.cli.commands.test_survey import RING, status, three_nodes

NO_RING = {"epoch": 0, "digest": "", "phase": "none"}
NODES = [SurveyedMember(f"n{n}", f"n{n}:1") for n in (1, 2, 3)]


def survey(**changes):
    alive = {"members": [{"id": each.id, "state": "alive"} for each in NODES]}
    healthy = Survey(
        unreachable=(),
        statuses=[Answer(each, status(each.id), sent_s=1000.0, took_s=0.002) for each in NODES],
        members=[Answer(each, alive) for each in NODES],
    )
    return attrs.evolve(healthy, **changes)


def without_third(role="owner"):
    """Return a survey in which n3 refuses connections, and the others see it as dead."""
    rows = [{"id": each.id, "state": "alive"} for each in NODES[:2]]
    rows.append({"id": "n3", "state": "unreachable"})
    third = attrs.evolve(NODES[2], is_owner=role == "owner")
    return survey(
        statuses=[*survey().statuses[:2], Answer.failed(third, NotListening("connection refused"))],
        members=[Answer(each, {"members": rows}) for each in NODES[:2]],
    )


def with_second(body):
    """Return all statuses, with this one for n2."""
    statuses = survey().statuses
    return [statuses[0], attrs.evolve(statuses[1], body=body), statuses[2]]


def test_a_healthy_cluster():
    findings = list(diagnose(survey()))
    assert [each.check for each in findings if not each.ok] == []
    assert len(findings) == 25


def test_a_slow_node_is_named_unless_one_answer_alone_was_late():
    well = survey()
    findings = diagnose(
        survey(
            statuses=[attrs.evolve(each, took_s=0.9) for each in well.statuses],
            members=[
                attrs.evolve(each, took_s=took_s)
                for each, took_s in zip(well.members, (0.8, 0.01, 0.002), strict=True)
            ],
        )
    )
    (found,) = (each for each in findings if each.check == "nodes answer quickly")
    assert (found.seen, found.is_warning, found.ok) == ("n1 in 800 ms", True, True)
    assert "docs/alerts/HyperCacheNodeSlow.md" in found.advice


# By check: a survey that fails only this check, what the doctor sees, and a part of its advice.
ILL = {
    "targets answer": (
        survey(unreachable=[Answer(SurveyedMember("x:1", "x:1"), None, "refused")]),
        "x:1: refused",
        "--target",
    ),
    "members answer": (without_third(), "n3 at n3:1: connection refused", "start n3 again"),
    "nodes are ready": (
        survey(statuses=with_second(status("n2", ready=False, reason="no ring yet", ring=NO_RING))),
        "n2: no ring yet",
        "wait",
    ),
    "one ring on all nodes": (
        survey(
            statuses=with_second(status("n2", ring={"epoch": 1, "digest": "aa", "phase": "stable"}))
        ),
        "1/00ff00ff00ff00ff: n1, n3; 1/aa: n2",
        "--seed",
    ),
    "a change of the ring goes on": (
        survey(
            rings=[Answer(NODES[0], RING | {"change": {"text": "n5 joins", "waits_for": ["n4"]}})]
        ),
        "n5 joins: waits for n4, which cannot be reached",
        "start it again, or cancel the ring change (hypercache cancel)",
    ),
    "seeds lead to nodes": (
        survey(
            statuses=with_second(
                status(
                    "n2",
                    silent=[
                        {
                            "address": "typo:1",
                            "reason": "no such host",
                            "seed": True,
                            "cause": "other",
                        }
                    ],
                )
            )
        ),
        "n2 cannot connect to typo:1: no such host",
        "--seed",
    ),
    "every member reaches every other": (
        survey(
            members=[Answer(NODES[0], {"members": [{"id": "n3", "state": "unreachable"}]})],
        ),
        "n1 cannot reach n3 (no answer)",
        "firewall",
    ),
    "clocks agree": (
        survey(statuses=with_second(status("n2", wall_ms=1_000_400))),
        "400 ms apart at most (give or take 2 ms): n1 is behind, n2 is ahead",
        "time service",
    ),
    "one release": (
        survey(statuses=with_second(status("n2", release="0.2.0"))),
        "0.1.0 (protocol 1): n1, n3; 0.2.0 (protocol 1): n2",
        "upgrade",
    ),
}

HEADLINES = {
    "targets answer": "A target does not answer",
    "members answer": "Node n3 is down",
    "nodes are ready": "Node n2 is not ready",
    "one ring on all nodes": "Nodes have different rings",
    "a change of the ring goes on": "A ring change is stuck",
    "seeds lead to nodes": "A seed cannot be reached",
    "every member reaches every other": "Node n1 is cut off from n3",
    "clocks agree": "The clocks of the nodes differ",
    "one release": "Node n2 runs a different release than the rest",
}


@pytest.mark.parametrize("check", ILL)
def test_every_illness_is_found_alone_and_has_an_advice(check):
    ill, seen, advice = ILL[check]
    wrong = [each for each in diagnose(ill) if not each.ok]
    assert [each.check for each in wrong] == [check]
    assert (wrong[0].headline, wrong[0].seen) == (HEADLINES[check], seen)
    assert advice in wrong[0].advice


def test_a_change_that_goes_on_is_no_illness():
    changes = [None, {"text": "n5 joins"}, {"text": "n5 joins", "waits_for": []}]
    rings = [Answer(each, RING | {"change": it}) for each, it in zip(NODES, changes, strict=True)]
    findings = {each.check: each for each in diagnose(survey(rings=rings))}
    found = findings["a change of the ring goes on"]
    assert (found.ok, found.seen) == (True, "under way: n5 joins")


@pytest.mark.parametrize(("stalled_s", "is_ok"), [(29, True), (30, False)])
def test_a_change_without_progress_is_stuck_although_all_nodes_answer(stalled_s, is_ok):
    change = {"text": "n4 is removed", "waits_for": [], "stalled_s": stalled_s}
    findings = diagnose(survey(rings=[Answer(NODES[0], RING | {"change": change})]))
    assert [each.headline for each in findings if not each.ok] == (
        [] if is_ok else ["A ring change is stuck"]
    )


def test_a_member_that_would_restart_alone_is_reported():
    ring = RING | {
        "nodes": [{"id": name, "copies": 1024, "primaries": 341} for name in ("n1", "n2", "n3")]
    }
    statuses = with_second(status("n2", founds_alone=True))
    findings = diagnose(survey(statuses=statuses, rings=[Answer(x, ring) for x in NODES]))
    (wrong,) = [each for each in findings if each.advice]
    assert wrong.headline == "Node n2 would serve alone after a restart"


def test_a_coordinator_that_has_gone_is_no_illness():
    assert all(each.ok for each in diagnose(without_third("coordinator")))


def test_of_two_clocks_nobody_can_tell_which_is_wrong():
    clocks, *_ = diagnose(survey(statuses=with_second(status("n2", wall_ms=999_000))[:2]))
    assert not clocks.ok
    assert clocks.seen.endswith("n2 is behind, n1 is ahead")


def test_a_slow_answer_is_no_wrong_clock():
    slow = attrs.evolve(survey().statuses[1], sent_s=999.0, took_s=1.6)
    findings = diagnose(survey(statuses=[survey().statuses[0], slow]))
    assert all(each.ok for each in findings)


def test_of_many_nodes_only_a_few_are_described():
    many = [SurveyedMember(f"n{n}", f"n{n}:1") for n in range(1, 51)]
    well = Answer(many[0], status("n1"), sent_s=1000.0, took_s=0.002)
    silent = [Answer(each, None, "refused") for each in many[1:]]
    found = {each.check: each for each in diagnose(Survey((), [well, *silent], []))}
    seen = found["members answer"].seen
    assert found["members answer"].headline == "49 nodes do not answer"
    assert seen.startswith("n2 at n2:1: refused; n3 at n3:1: refused; ")
    assert seen.endswith("n6 at n6:1: refused and 44 more")


async def test_a_node_that_is_open_to_everybody_is_told_of_and_is_no_fault():
    world = three_nodes()
    world.environment = {"HYPERCACHE_TARGET": "n1:1"}
    world.nodes["n2:1"]["status"] |= {"open": "whoever reaches 0.0.0.0:7946 may do everything"}
    ran = await world.run("doctor")
    assert ran.code == 0
    [line] = [each for each in ran.out.decode().splitlines() if each.startswith("LOOK")]
    assert "n2: whoever reaches 0.0.0.0:7946" in line
    _, check, _, advice, *_ = line.split("\t")
    assert check == "nobody else gets in"
    assert "set up identities" in advice
    world.nodes["n3:1"]["status"] |= {"lenient": ["without TLS", "without a secret"]}
    ran = await world.run("doctor")
    [line] = [each for each in ran.out.decode().splitlines() if each.startswith("LOOK")]
    assert "n3: without TLS; n3: without a secret" in line
    assert "finish the change" in line


async def test_the_command():
    world = three_nodes()
    world.environment = {"HYPERCACHE_TARGET": "n1:1"}
    ran = await world.run("doctor")
    assert ran.code == 0
    assert ran.out.count(b"ok\t") == 25
    del world.nodes["n2:1"]
    ran = await world.run("doctor", "--json")
    assert ran.code == 1
    wrong = [each for each in json.loads(ran.out)["findings"] if not each["ok"]]
    assert [each["check"] for each in wrong] == ["members answer"]
    assert wrong[0]["headline"] == "Node n2 cannot be reached from here"
    head, first = (await world.run("doctor")).out.decode().splitlines()[:2]
    assert head.startswith("\tcheck\tseen\twhat to do"), "scripts for 0.1.0 count these columns"
    assert first.startswith("WRONG\tmembers answer\tcheck failed: n2 at ")
    assert first.split("\t")[4] == wrong[0]["headline"]


async def test_doctor_exits_3_when_no_node_answers():
    world = three_nodes()
    world.nodes.clear()
    ran = await world.run("doctor")
    assert ran.code == 3
    assert b"n9:1: connection refused" in ran.out


@pytest.mark.parametrize(
    ("scope", "outcome", "word", "seen"),
    [
        ("one_key", "done", "ok", "all used one key"),
        ("several_keys", "done", "ok", "7 used several keys"),
        ("several_keys", "partial", "LOOK", "n2: 7 were partially executed"),
    ],
)
def test_redis_transactions_that_need_one_step_for_several_keys(scope, outcome, word, seen):
    series = [{"labels": {"scope": scope, "outcome": outcome}, "value": 7}]
    stats = {"metrics": {"hypercache_dist_resp_transactions_total": {"series": series}}}
    findings = diagnose(survey(stats=[Answer(NODES[1], stats)]))
    (found,) = (each for each in findings if each.check == "Redis transactions are whole")
    assert found.word == word
    assert found.seen.startswith(seen)


def test_pops_that_can_lose_a_task_get_the_option():
    family = {"series": [{"labels": {}, "value": 7}]}
    stats = {"metrics": {"hypercache_dist_ordered_unprotected_pops_total": family}}
    findings = diagnose(survey(stats=[Answer(NODES[1], stats)]))
    (found,) = (each for each in findings if "--resp-redeliver all" in each.advice)
    assert (found.word, found.seen[:5]) == ("LOOK", "n2: 7")
