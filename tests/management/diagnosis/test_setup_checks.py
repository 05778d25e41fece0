"""The doctor's findings about how a cluster is set up: hosts, disks, and the ports of programs."""

import attrs
import pytest
import trio

from actors.testing import virtual
from cluster.core.telemetry.history import SampleHistory
from cluster.core.telemetry.metrics import Registry
from cluster.management.diagnosis.answers import Answer, SurveyedMember
from cluster.management.diagnosis.checks import diagnose
from cluster.management.diagnosis.findings import Survey
from cluster.management.diagnosis.host_checks import check_hosts, may_share_hosts
from cluster.management.diagnosis.setup_checks import check_setup
from cluster.management.diagnosis.situation import Situation
from tests.cli.commands.test_doctor import without_third
from tests.cli.commands.test_survey import status, three_nodes
from tests.cli.kit.simulated_shell import SimulatedShell
from tests.cluster.kit.memory_cluster import memory_cluster
from tests.management.diagnosis.test_data_checks import DAY_S, DISK, seen_by, timers, with_fields
from tests.management.diagnosis.test_load_checks import finding

NOW_S = 1000
"""The wall clock of the surveyed nodes."""


@pytest.mark.parametrize(
    ("hosts", "owners", "seen"),
    [
        ("a a b c", [[0, 2, 3], [1, 2, 3]], ""),
        (
            "a a b c",
            [[0, 1, 2], [1, 2, 3]],
            "1 of 2 partitions have owners on one host: a has n0, n1",
        ),
        ("a a b b", [[0, 1, 2], [1, 2, 3]], ""),
        (
            "a a a b",
            [[0, 1, 2], [1, 2, 3]],
            "1 of 2 partitions have owners on one host: a has n0, n1, n2",
        ),
        ("127.0.0.1 localhost [::1] localhost", [[0, 1, 3], [0, 1, 2]], ""),
    ],
)
def test_owners_share_a_host_although_there_is_another(hosts, owners, seen):
    """`hosts` has the host of each node, `owners` the nodes of each partition by their index.

    `seen` is the expected warning; empty for none.
    """
    members = [SurveyedMember(f"n{at}", f"{host}:1{at}") for at, host in enumerate(hosts.split())]
    statuses = [Answer(each, status(each.id)) for each in members]
    partitions = {"members": [{"id": each.id} for each in members], "owners": owners}
    (found,) = check_hosts(Situation.of(Survey((), statuses, [], partitions=partitions)))
    assert (found.seen if found.is_warning else "") == seen
    assert may_share_hosts(statuses) == hosts.startswith("a")


@pytest.mark.parametrize(
    ("other", "seen"),
    [
        ({"keyspace_events": ""}, ["AKE: n1; off: n2"]),
        ({"keyspace_events": "AKE"}, []),
        ({"keyspace_events": "", "resp": ""}, []),
    ],
    ids=["differs", "agrees", "never leads"],
)
def test_nodes_that_may_lead_differ_in_their_keyspace_events(other, seen):
    ports = {"resp": "host:6379", "resp_ordered": ""}
    statuses = [
        Answer(SurveyedMember(name, f"{name}:1"), status(name) | ports | fields)
        for name, fields in {"n1": {"keyspace_events": "AKE"}, "n2": other}.items()
    ]
    assert [
        each.seen for each in check_setup(Situation.of(Survey((), statuses, []))) if each.advice
    ] == seen


@pytest.mark.slow
@virtual()
async def test_the_advice_of_doctor_and_console_separates_the_owners(monkeypatch):
    hosts = {"n1": "a", "n2": "a", "n3": "b", "n4": "c"}
    monkeypatch.setattr(
        "cluster.management.diagnosis.host_checks.host_of", lambda address: hosts[address[:2]]
    )
    async with memory_cluster(4) as cluster:
        shell = SimulatedShell(cluster)
        assert b"LOOK\towners are on different hosts" in (await shell.run("doctor")).out
        findings = (await cluster.ask("n1", "overview"))["findings"]
        assert any(each["seen"].endswith("a has n1, n2") for each in findings)
        for node, host in hosts.items():
            await cluster.stop(node)
            await cluster.start(node, seeds=cluster.names, zone=host)
            await trio.sleep(5)
        ran = await shell.run("plan", "weight", *hosts, "--commit")
        assert ran.code == 0, ran.err
        await trio.sleep(5)
        assert b"ok\towners are on different hosts" in (await shell.run("doctor")).out


@pytest.mark.parametrize(("age_s", "is_told"), [(600, True), (DAY_S + 1, False)])
def test_a_refusal_is_reported_for_a_day(age_s, is_told):
    labels = {"command": "set", "reason": "too_large"}
    metrics = [
        ("resp_refused_total", {"labels": labels, "value": 4}),
        ("resp_refused_timestamp_seconds", {"labels": labels, "value": NOW_S - age_s}),
    ]
    findings = diagnose(seen_by("n2", metrics=metrics))
    assert [each.seen[:35] for each in findings if each.is_warning] == is_told * [
        "refused: 4 SET, the last 10 min ago"
    ]


def dropped_before(age_s):
    """Return a survey in which n2 has dropped a write this long ago, since its client had left."""
    labels = {"command": "set", "reason": "client_left"}
    metrics = [
        ("resp_refused_total", {"labels": labels, "value": 1}),
        ("resp_refused_timestamp_seconds", {"labels": labels, "value": NOW_S - age_s}),
    ]
    return seen_by("n2", metrics=metrics)


def test_dropped_writes_deserve_a_look_for_an_hour_and_blame_no_program_in_an_outage():
    check = "Redis clients wait for their writes"
    assert finding(dropped_before(3500), check).word == "LOOK"
    assert check not in [each.check for each in diagnose(dropped_before(3700))]
    in_outage = attrs.evolve(without_third(), stats=dropped_before(5).stats)
    assert finding(in_outage, check).advice == "another problem causes this: first start n3 again"


@pytest.mark.parametrize(("slow_steps", "is_named"), [(1, False), (6, True)])
def test_a_disk_that_has_become_slow_is_named(slow_steps, is_named):
    """There are 50 samples with fast syncs, then the slow ones, and then 20 without a sync."""
    registry = Registry()
    syncs = registry.histogram("hypercache_dist_journal_sync_seconds", "Syncs.").labels()
    history = SampleHistory(registry, 0.0)
    for number, times_s in enumerate([[0.002] * 100] * 50 + [[1.0]] * slow_steps + [[]] * 20, 1):
        for each in times_s:
            syncs.observe(each)
        history.take(number, 5.0 * number)
    asked = attrs.evolve(seen_by("n2", disk=DISK), samples={"n2": history.after(0)})
    found = finding(asked, "disks keep what nodes hold")
    assert (found.headline == "Node n2 has a slow disk") == is_named


@pytest.mark.slow
async def test_people_get_one_line_for_the_checks_that_have_passed():
    world = three_nodes()
    world.environment = {"HYPERCACHE_TARGET": "n1:1"}
    del world.nodes["n2:1"]
    short = (await world.run("doctor", for_people=True)).out
    assert b"WRONG" in short
    assert b"Clocks" not in short
    assert short.endswith(b"ok: 24 of 25 checks have passed; --all lists them\n")
    assert b"Clocks" in (await world.run("doctor", "--all", for_people=True)).out


@pytest.mark.parametrize(("late", "found"), [(3, []), (20, ["nodes do not stall"])])
def test_the_late_timers_of_a_start_are_no_overload(late, found):
    asked = seen_by("n1", metrics=[("loop_lag_seconds", timers(*[0.066] * late, *[0.001] * 20))])
    assert [x.check for x in diagnose(asked) if x.word != "ok"] == found


@pytest.mark.parametrize(("took_s", "nodes"), [(0.1, []), (3.0, [("n2",)])])
def test_a_long_script_is_named(took_s, nodes):
    findings = diagnose(seen_by("n2", metrics=[("ordered_script_seconds", took_s)]))
    assert [each.nodes for each in findings if each.check == "scripts are short"] == nodes


def test_a_node_that_does_not_report_its_ordered_caches_declares_none():
    declaring = {"options": {"--resp-ordered-evict": "1"}}
    findings = diagnose(with_fields(seen_by("n3"), n1=declaring, n2=declaring))
    (found,) = [each for each in findings if each.word != "ok"]
    assert "none on n3" in found.seen
    assert "nothing is evicted" in found.advice


def test_options_are_compared_only_among_the_nodes_that_report_them():
    options = {"n1": {"options": {"--a": "1", "--b": "1"}}, "n2": {"options": {"--a": "1"}}}
    assert {each.word for each in diagnose(with_fields(seen_by("n3"), **options))} == {"ok"}
