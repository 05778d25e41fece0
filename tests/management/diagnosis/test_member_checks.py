"""The doctor names members that half work, by what the other nodes have seen of them."""

import attrs
import pytest
import trio

from actors.testing import virtual
from cluster.management.diagnosis.answers import Answer
from cluster.management.diagnosis.late_probes import LatePlace, late_places
from tests.cluster.kit.memory_cluster import memory_cluster
from tests.management.diagnosis.test_data_checks import MIB, with_fields
from tests.management.diagnosis.test_outage_checks import outage, troubles

LOSSY_N3 = {("n1", "n3"): 28, ("n2", "n3"): 25, ("n3", "n1"): 30, ("n3", "n2"): 27}
"""The number of late probes, by observer and probed member."""


def with_gauge(asked, name, values):
    """Return a survey with a metric, whose values are given by observer and member."""

    def stats(observer):
        series = [
            {"labels": {"node": member}, "value": value}
            for (node, member), value in values.items()
            if node == observer
        ]
        return {"metrics": {f"hypercache_dist_{name}": {"series": series}}}

    return attrs.evolve(asked, stats=[Answer(x.member, stats(x.member.id)) for x in asked.members])


@pytest.mark.parametrize(
    ("late", "places"),
    [
        ({("n1", "n2"): 7, ("n3", "n1"): 7}, []),
        (LOSSY_N3 | {("n1", "n2"): 2}, [LatePlace(("n3",), 110)]),
        ({("n1", "n2"): 20, ("n2", "n1"): 20, ("n2", "n3"): 1}, [LatePlace(("n1", "n2"), 41)]),
        ({(f"n{at}", "n0"): 1 for at in range(1, 50)}, [LatePlace(("n0",), 49)]),
    ],
)
def test_late_probes_count_against_the_node_that_explains_most(late, places):
    assert late_places(late) == places


@pytest.mark.parametrize(
    ("slow", "nodes"), [(["n2"], ("n2",)), (["n1", "n2"], ("n1", "n2")), (["n3"], ("n1", "n2"))]
)
def test_late_probes_on_one_link_count_against_the_end_that_answers_slowly(slow, nodes):
    assert late_places({("n1", "n2"): 20, ("n2", "n1"): 20}, slow=slow) == [LatePlace(nodes, 40)]


def test_only_a_network_that_is_slow_everywhere_needs_restarts():
    [one] = troubles(with_gauge(outage(), "member_recent_late_probes", LOSSY_N3))
    assert one.headline == "Node n3 often answers late"
    assert (
        one.advice == "look for packet loss, connection resets or a lack of bandwidth at n3, and "
        "for process pauses; do not restart any node"
    )
    everywhere = LOSSY_N3 | {("n1", "n2"): 25, ("n2", "n1"): 25}
    [every] = troubles(with_gauge(outage(), "member_recent_late_probes", everywhere))
    assert every.headline == "Nodes often answer each other late"
    assert "raise --probe-timeout on all" in every.advice


def test_the_cause_of_crashes_is_ended_before_the_node_is_started():
    crashes = {("n1", "n3"): 2, ("n2", "n3"): 1, ("n1", "n2"): 1}
    down, crashing = troubles(with_gauge(outage(down=["n3"]), "member_recent_crashes", crashes))
    assert down.advice.startswith("fix the crashes of n3: ")
    assert "; start n3 again" in down.advice
    assert (crashing.word, crashing.headline) == ("LOOK", "Node n3 keeps crashing")


def test_clients_are_mentioned_only_for_a_member_that_nodes_reach():
    hosts = {("n1", "n3"): 2, ("n2", "n3"): 1, ("n1", "n2"): 0}
    [found] = troubles(with_gauge(outage(), "member_cut_off_hosts", hosts))
    assert found.seen == "clients on 2 hosts get no answers from n3"
    [down] = troubles(with_gauge(outage(down=["n3"]), "member_cut_off_hosts", hosts))
    assert down.headline == "Node n3 is down"


def test_a_suspicion_is_no_broken_link():
    asked = outage()
    asked.members[0].body["members"][1]["state"] = "suspect"
    assert troubles(asked) == []


@pytest.mark.parametrize("size", [3, 4])
def test_a_lower_memory_limit_is_raised_or_made_up_for_by_a_weight(size):
    asked = outage(size)
    for share in asked.rings[0].body["nodes"]:
        share["weight"] = 1.0
    limits = {f"n{at}": {"memory_max": 400 * MIB} for at in range(1, size + 1)}
    small = {"memory_max": 100 * MIB, "memory_bytes": 99 * MIB}
    [found] = troubles(with_fields(asked, **limits | {"n2": small}))
    assert found.headline == "Node n2 has too low a memory limit"
    raising, stopping, *other_way = found.advice.split("; ")
    assert raising == "give n2 the --memory-max of the other nodes"
    assert stopping == "stop only n2, using hypercache drain n2"
    assert [each.partition(": ")[2] for each in other_way] == (size > 3) * [
        "hypercache plan weight n2=0.5 --commit"
    ]


def test_a_void_member_is_not_waited_for_while_its_disk_fails():
    asked = outage()
    asked.rings[0].body["nodes"][2]["void"] = True
    stuck = {"ready": False, "reason": "void", "disk": {"failure": "full", "remedy": "free it"}}
    first, *_ = troubles(with_fields(asked, n3=stuck))
    assert first.headline == "Node n3 is not ready"
    assert first.advice.startswith("free it")


@pytest.mark.slow
@virtual()
async def test_crashes_are_counted_and_clean_restarts_are_not():
    async with memory_cluster(3) as cluster:
        for name in ("n2", "n3", "n2", "n3"):
            if name == "n2":
                await cluster.stop(name)
            else:
                cluster.kill(name)
            await cluster.start(name, seeds=("n1",))
            await trio.sleep(5)
        crashes = cluster["n1"].node.registry.find("hypercache_dist_member_recent_crashes").series
        assert {node: each.value for (node,), each in crashes.items()} == {"n3": 2}
