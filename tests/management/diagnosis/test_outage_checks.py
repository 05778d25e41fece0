"""One diagnosis of an outage: who is down, who is cut off, and which replicas are the last ones."""

import itertools
import random
import re

import attrs
import pytest

from cluster.core.values import quorum
from cluster.management.diagnosis.advice import sides_of
from cluster.management.diagnosis.answers import Answer, SurveyedMember
from cluster.management.diagnosis.checks import diagnose
from cluster.management.diagnosis.findings import Survey
from cluster.management.diagnosis.situation import Cut, Presence, Situation
from cluster.net.dial_causes import DialCause, NoAnswer, NoRoom, NotListening
from tests.cli.commands.test_doctor import NO_RING
from tests.cli.commands.test_survey import status
from tests.management.diagnosis.test_data_checks import DISK, with_fields

REFUSED = "connection refused"
TIMED_OUT = "no answer within 3 s"
CAUSES = {REFUSED: "not_listening", TIMED_OUT: "no_answer"}
RECOVERING = {"ready": False, "reason": "recovering", "warming": 512}


def outage(size=3, replicas=3, *, down=(), silent=(), hidden=(), cuts=()):
    """Return the survey of a cluster with these faults; a cut is a pair of ids.

    A node that is `down` refuses connections, a `silent` one answers no dial, and a `hidden` one is
    reached by the nodes but not by the survey.
    """
    members = [SurveyedMember(f"n{at}", f"n{at}:1") for at in range(1, size + 1)]
    shares = [{"id": x.id, "copies": 60 * replicas, "primaries": 60} for x in members]
    ring = status("n1")["ring"] | {"nodes": shares, "change": None, "lineage": "aa"}

    def failure(source, target):
        if target in silent or {source, target} in map(set, cuts):
            return TIMED_OUT
        return REFUSED if target in down else ""

    statuses, lists = [], []
    for member in members:
        if member.id in (*down, *silent, *hidden):
            error = NotListening(REFUSED) if member.id in down else NoAnswer(TIMED_OUT)
            statuses.append(Answer.failed(member, error))
            continue
        failures = {each: failure(member.id, each.id) for each in members}
        dials = [
            {"address": x.address, "reason": y, "seed": False, "cause": CAUSES.get(y)}
            for x, y in failures.items()
        ]
        body = status(member.id, silent=[each for each in dials if each["reason"]])
        if size - sum(map(bool, failures.values())) < quorum(replicas):
            body["partitions_without_quorum"] = body["partitions"]
        statuses.append(Answer(member, body, sent_s=1000.0))
        rows = [
            {"id": each.id, "address": each.address, "state": "dead" if reason else "alive"}
            for each, reason in failures.items()
        ]
        lists.append(Answer(member, {"members": rows}))
    return Survey((), statuses, lists, [Answer(each.member, ring) for each in lists])


def with_ring_of(asked, node_id, **ring):
    head = {name: ring[name] for name in ("epoch", "digest")}
    rings = [x if x.member.id != node_id else Answer(x.member, x.body | ring) for x in asked.rings]
    return with_fields(attrs.evolve(asked, rings=rings), **{node_id: {"ring": head}})


def troubles(asked):
    return [each for each in diagnose(asked) if each.word != "ok"]


def test_the_cause_comes_before_its_consequences():
    link, node, keys = troubles(outage(down=["n3"], cuts=[("n1", "n2")]))
    assert link.headline == "Node n1 is cut off from n2"
    assert link.advice.startswith("fix the network between n1 and n2")
    assert link.advice.endswith("do not stop n1, n2, which may hold the last replicas of writes")
    assert node.headline == "Node n3 is down"
    assert node.advice.startswith(
        "start n3 again, with the same options as before (--node-id, --data-dir) and also --seed n1"
    )
    assert keys.headline == "All keys are unavailable at QUORUM"
    assert keys.advice == (
        "another problem causes this: first fix the network between n1 and n2; "
        "meanwhile clients can read the remaining replicas at consistency level ONE"
    )


def test_keys_that_only_one_node_cannot_serve_are_not_unavailable():
    link, keys = troubles(outage(cuts=[("n1", "n2"), ("n1", "n3")]))
    assert link.headline == "Node n1 is cut off from n2, n3"
    assert (keys.word, keys.headline) == ("WRONG", "Node n1 cannot serve all keys")


def test_a_cut_is_found_although_the_node_behind_it_is_down():
    link, *_ = troubles(outage(down=["n1", "n2"], cuts=[("n3", "n1"), ("n3", "n2")]))
    assert link.advice.startswith("fix the network between n3 and n1, n2")


def test_a_silent_node_is_looked_for_before_another_is_started():
    node, _ = troubles(outage(down=["n3"], silent=["n2"]))
    assert node.headline == "Nodes n2, n3 do not answer"
    assert re.fullmatch(r"check on n2: .*; then start n3 again.*stop n1, n2, .*", node.advice)


def beside_idle_node(size=3, replicas=3, **faults):
    """Return the survey of an outage in which one more node runs, and owns nothing."""
    asked = outage(size + 1, replicas, **faults)
    rings = [Answer(x.member, x.body | {"nodes": x.body["nodes"][:size]}) for x in asked.rings]
    return with_fields(
        attrs.evolve(asked, rings=rings), **{f"n{size + 1}": {"role": "coordinator"}}
    )


@pytest.mark.parametrize("fault", ["down", "silent"])
def test_a_missed_node_may_be_started_or_replaced_by_an_idle_one(fault):
    node, idle = troubles(beside_idle_node(**{fault: ["n3"]}))
    replacing = "if n3 is permanently lost, run this instead: hypercache plan replace n3 --with n4"
    assert "with the same options as before" in node.advice
    assert replacing in node.advice
    assert "hypercache plan join n4 --commit" in idle.advice
    assert replacing in idle.advice


@pytest.mark.parametrize(
    "faults",
    [
        {"down": ["n2", "n3"]},
        {"down": ["n3"], "cuts": [("n1", "n2")]},
        {"down": ["n3"], "replicas": 1},
        {"down": ["n2"], "size": 2, "replicas": 2},
        {"hidden": ["n3"]},
    ],
)
def test_no_replacement_is_advised_that_would_be_refused_or_is_needless(faults):
    assert not any("plan replace" in each.advice for each in troubles(beside_idle_node(**faults)))


def test_a_node_with_another_cluster_name_is_no_fault_of_the_network():
    refusal = "n3:1 refused the connection: this is the cluster other"
    dials = [{"address": "n3:1", "reason": refusal, "seed": False, "cause": "handshake"}]
    link, node = troubles(with_fields_of_all(outage(silent=["n3"]), silent=dials))
    assert link.headline == "Node n3 is rejected by the others"
    assert "named in the error, on n3; " in link.advice
    assert "leave n1, n2 running" in link.advice
    assert node.advice == "another problem causes this: first correct the options of n3"


def refused_between(size, pairs, cause="secret"):
    """Return a survey in which these pairs of nodes refuse each other, with a text of no help."""
    asked = outage(size, cuts=pairs)
    for answer in asked.statuses:
        for row in answer.body["silent"]:
            row.update(reason="too many attempts from your address", cause=cause)
    return asked


@pytest.mark.parametrize(
    ("size", "odd", "others", "step"),
    [
        (3, ["n1"], ["n2", "n3"], "give n1 the secret of n2, n3,"),
        (5, ["n2", "n4"], ["n1", "n3", "n5"], "give n2, n4 the secret of n1, n3, n5,"),
        (4, ["n1", "n2"], ["n3", "n4"], "give n1, n2, n3, n4 the same secret,"),
        (3, ["n1"], ["n2"], "give n1, n2 the same secret,"),
    ],
)
def test_only_a_minority_is_blamed_for_its_secret_and_no_node_restarts(size, odd, others, step):
    link, *_ = troubles(refused_between(size, list(itertools.product(odd, others))))
    assert step in link.advice
    assert "do not restart any node" in link.advice
    assert "(their secrets differ)" in link.seen
    assert link.advice.startswith("wait a minute") is (len(odd + others) < size)


def test_a_cause_that_only_a_later_release_knows_leads_to_no_restart():
    link, *_ = troubles(refused_between(3, [("n1", "n2")], cause="something new"))
    assert link.headline == "Node n1 is cut off from n2"


@pytest.mark.parametrize(
    "text", [REFUSED, TIMED_OUT, "n3:1 refused the connection: no", "abgelehnt"]
)
@pytest.mark.parametrize(
    ("cause", "presence"),
    [
        ("not_listening", Presence.DOWN),
        ("no_answer", Presence.SILENT),
        ("other", Presence.SILENT),
        ("handshake", Presence.REFUSING),
        ("secret", Presence.REFUSING),
    ],
)
def test_the_cause_of_a_failed_dial_decides_whatever_its_text(cause, presence, text):
    dials = [{"address": "n3:1", "reason": text, "seed": False, "cause": cause}]
    asked = with_fields_of_all(outage(silent=["n3"]), silent=dials)
    statuses = [*asked.statuses[:2], attrs.evolve(asked.statuses[2], error=text)]
    assert Situation.of(attrs.evolve(asked, statuses=statuses)).absent == {"n3": presence}


def test_a_node_that_its_seeds_refuse_is_not_told_to_found_a_cluster():
    dials = [
        {
            "address": "n9:1",
            "reason": "n9:1 refused the connection: no",
            "seed": True,
            "cause": "handshake",
        }
    ]
    alone = with_fields_of_all(outage(1, 1), ring=NO_RING, ready=False, reason="x", silent=dials)
    assert {each.advice[:23] for each in troubles(alone)} == {"nodes refuse each other"}


def test_of_equal_clusters_the_one_with_records_stays():
    asked = with_fields_of_all(outage(), records=0)
    for node_id in ("n1", "n2", "n3"):
        asked = with_ring_of(asked, node_id, epoch=1, digest=node_id, lineage=node_id)
    [ring] = troubles(with_fields(asked, n2={"records": 9}))
    assert "only then stop n1, n3, and start them with --seed n2:1" in ring.advice


def with_fields_of_all(asked, **fields):
    statuses = [
        x if x.body is None else attrs.evolve(x, body=x.body | fields) for x in asked.statuses
    ]
    return attrs.evolve(asked, statuses=statuses)


def test_a_node_that_has_missed_a_ring_change_is_no_second_cluster():
    asked = with_ring_of(outage(cuts=[("n1", "n2")]), "n3", epoch=3, digest="cc")
    _, ring = troubles(asked)
    assert ring.headline == "Some nodes have an outdated ring"
    assert ring.caused_by == "every member reaches every other"


def test_the_keys_of_a_second_cluster_are_saved_before_it_is_given_up():
    alone = [{"id": "n3", "copies": 60, "primaries": 60}]
    asked = with_ring_of(outage(), "n3", epoch=3, digest="cc", lineage="bb", nodes=alone)
    [ring] = troubles(asked)
    assert ring.advice.split("; ")[1:5] == [
        "work on a machine that can connect to n3:1, n1:1",
        "save its keys using hypercache export --target n3:1 n3.hc",
        "only then stop n3, and start it with --seed n1:1, and no --bootstrap-expect",
        (
            "later, when all nodes are ready, run hypercache import --target n1:1 n3.hc "
            "--skip-existing"
        ),
    ]
    moved = Answer(attrs.evolve(asked.statuses[2].member, target="n3:9"), asked.statuses[2].body)
    ring, *_ = troubles(attrs.evolve(asked, statuses=[*asked.statuses[:2], moved]))
    assert "hypercache export --target n3:9 n3.hc" in ring.advice


def at_ipv6_addresses(asked):
    def moved(answer):
        address = f"[fd00::{answer.member.id[1:]}]:7946"
        return attrs.evolve(answer, member=SurveyedMember(answer.member.id, address))

    return attrs.evolve(asked, statuses=[*map(moved, asked.statuses)])


def test_advised_addresses_are_quoted_for_the_shell():
    """Unquoted brackets are a pattern of file names, and zsh refuses one that matches nothing."""
    alone = [{"id": "n3", "copies": 60, "primaries": 60}]
    asked = with_ring_of(outage(), "n3", epoch=3, digest="cc", lineage="bb", nodes=alone)
    ring, *_ = troubles(at_ipv6_addresses(asked))
    assert "hypercache export --target '[fd00::3]:7946' n3.hc" in ring.advice
    assert "hypercache import --target '[fd00::1]:7946' n3.hc" in ring.advice
    assert "--seed '[fd00::1]:7946'" in ring.advice
    absent, *_ = troubles(at_ipv6_addresses(outage(down=["n3"])))
    assert "--seed '[fd00::1]:7946'" in absent.advice


@pytest.mark.parametrize(
    ("fields", "advice"),
    [
        ({"ring": NO_RING}, "otherwise, restart all nodes with --bootstrap-expect 3"),
        ({"ring": NO_RING, "disk": DISK}, "if the cluster had data, mount the volumes"),
        (
            {
                "ring": NO_RING,
                "silent": [
                    {"address": "n4:1", "reason": REFUSED, "seed": True, "cause": "not_listening"}
                ],
            },
            "start the node at n4:1 again",
        ),
        (RECOVERING, "wait until the replicas of n1, n2, n3 are complete again; do not stop"),
        ({}, "wait a minute"),
    ],
)
def test_the_advice_for_nodes_that_are_not_ready_depends_on_the_cause(fields, advice):
    asked = with_fields_of_all(outage(), **{"ready": False, "reason": "x"} | fields)
    assert advice in troubles(asked)[0].advice


def test_reading_at_one_is_not_advised_while_all_nodes_recover():
    asked = with_fields_of_all(outage(), partitions_without_quorum=51, **RECOVERING)
    _, keys = troubles(asked)
    assert keys.headline == "10 % of the keys are unavailable at QUORUM"
    assert "ONE" not in keys.advice


def test_members_that_a_balancer_lists_as_alive_are_not_called_down():
    asked = outage(down=("n1", "n2", "n3"))
    statuses = [
        attrs.evolve(each, member=attrs.evolve(each.member, state=state))
        for each, state in zip(asked.statuses, ("alive", "alive", "dead"), strict=True)
    ]
    absent = Situation.of(attrs.evolve(asked, statuses=statuses)).absent
    assert absent == {"n1": Presence.HIDDEN, "n2": Presence.HIDDEN, "n3": Presence.DOWN}


EVERY_TROUBLE = {
    "role": "coordinator",
    "release": "0.2.0",
    "open": "everybody may do everything",
    "loss": {"partitions": 1, "from_ms": 0, "until_ms": 1},
    "disk": DISK | {"set_aside_bytes": 1},
    "memory_bytes": 2047,
}
DISTURBING = re.compile(
    r"hypercache (plan|acknowledge-loss|restore|sync|drain)|upgrade|--memory-max"
)


def test_no_restart_and_no_ring_change_is_advised_during_an_outage():
    def advices(asked):
        found = troubles(with_fields(asked, n1=EVERY_TROUBLE))
        return [each.advice for each in found if DISTURBING.search(each.advice)]

    assert len(advices(outage())) >= 6
    assert not any("not yet" in each for each in advices(outage()))
    assert all("not yet" in each for each in advices(outage(cuts=[("n2", "n3")])))


def test_a_full_disk_is_freed_before_a_ring_change_would_wait_for_it():
    full = DISK | {"failure": "full", "remedy": "free space on n3"}
    idle = {"role": "coordinator", "replication_factor": 3, "disk": full}
    first, *_ = troubles(with_fields(outage(replicas=2), n3=idle))
    assert first.advice == ("free space on n3; then run hypercache plan join n3 --commit")


@pytest.mark.parametrize(
    ("replicas", "command"), [(1, "export FILE"), (2, "drain NODE --force"), (3, "drain NODE")]
)
def test_the_way_to_restart_depends_on_the_replicas(replicas, command):
    [release] = troubles(with_fields(outage(replicas=replicas), n1={"release": "0.2.0"}))
    assert release.advice.endswith(f"hypercache {command}")


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_random_outages_are_told_apart(seed):
    rng = random.Random(seed)
    for _ in range(60):
        size = rng.randint(3, 6)
        replicas = rng.choice((1, 2, 3, min(5, size)))
        ids = [f"n{at}" for at in range(1, size + 1)]
        kinds = {x: rng.choice(("up", "up", "up", "down", "silent", "hidden")) for x in ids[1:]}
        faults = {
            kind: [x for x in kinds if kinds[x] == kind] for kind in ("down", "silent", "hidden")
        }
        cuts = [pair for pair in itertools.combinations(ids, 2) if rng.random() < 0.15]
        asked = outage(size, replicas, cuts=cuts, **faults)
        situation = Situation.of(asked)

        assert situation.that_are(Presence.DOWN) == faults["down"]
        assert all({x.source, x.target} in map(set, cuts) for x in situation.cuts)
        said = " ".join(each.advice for each in diagnose(asked))
        started = re.findall(r"n\d", " ".join(re.findall(r"start ([n\d, ]+) again", said)))
        assert set(started) == set(faults["down"])
        for majority in itertools.combinations(ids, quorum(replicas)):
            left = [each for each in majority if each not in faults["down"]]
            assert len(left) != 1 or left[0] in situation.last_replicas


@pytest.mark.parametrize("kept", list(itertools.product((0, 1, 2), repeat=2)))
def test_nodes_may_fall_silent_between_two_questions(kept):
    """`kept` is how many nodes still answer about the members, and how many about the ring."""
    asked = outage(down=["n3"])
    asked = attrs.evolve(asked, members=asked.members[: kept[0]], rings=asked.rings[: kept[1]])
    assert [each.headline for each in troubles(asked)] == ["Node n3 is down"]


def test_no_node_is_the_last_one_in_a_healthy_cluster():
    assert Situation.of(outage()).last_replicas == []
    assert Situation.of(outage(5, 5, down=["n2"])).last_replicas == []


def test_cuts_are_grouped_by_the_node_with_most_of_them():
    pairs = [("n2", "n1"), ("n1", "n2"), ("n2", "n3"), ("n4", "n5")]
    assert sides_of([Cut(*each, "", DialCause.OTHER) for each in pairs]) == {
        "n2": ["n1", "n3"],
        "n4": ["n5"],
    }


def test_a_node_without_keys_may_join_or_be_stopped():
    (idle,) = troubles(beside_idle_node())
    assert "hypercache plan join n4 --commit" in idle.advice
    assert "hypercache drain n4" in idle.advice


def test_a_node_without_open_files_is_not_taken_for_a_network_fault():
    asked = outage(hidden=["n3"])
    *others, third = asked.statuses
    refusal = Answer.failed(third.member, NoRoom("refused: too many open files"))
    [found] = troubles(attrs.evolve(asked, statuses=[*others, refusal]))
    assert found.headline == "Node n3 cannot accept connections"
    assert "too many open files" in found.seen
    assert "open file limit" in found.advice
    assert "network" not in found.advice


def test_a_peer_that_is_refused_for_lack_of_room_is_not_cut_off():
    row = {"address": "n3:1", "reason": "refused: no room", "seed": False, "cause": "no_room"}
    asked = with_fields(outage(cuts=[("n1", "n3")]), n1={"silent": [row]})
    asked = attrs.evolve(asked, members=[*asked.members[:2], outage().members[2]])
    [found] = troubles(asked)
    assert found.headline == "Node n3 cannot accept connections"
    assert "network" not in found.advice
