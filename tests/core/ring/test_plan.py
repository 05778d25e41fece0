"""A plan lists exactly what would move. It refuses changes that could not finish or would lose
data.

Each letter of a string such as "abc" is a node. A seat is a placement id, which decides the
partitions that a member gets.
"""

import attrs
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cluster.core.ring.change_request import (
    ChangeRefusedError,
    ChangeRequest,
    NodeReport,
    NotNowError,
)
from cluster.core.ring.decisions import begin, cancel, finish
from cluster.core.ring.placement.assign import Member, place
from cluster.core.ring.plan import change_text, check_ready, planning, ring_spec_of
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import RingMember, RingSpec
from cluster.core.slices import run_all

PARTITIONS = 256
MIB = 1 << 20


def member(name, **details):
    return RingMember(name, f"{name}.example:7946", **details)


def ring_of(names="abc", replicas=3):
    return RingSpec(1, tuple(map(member, names)), PARTITIONS, replicas)


def reports_of(names="abcdefgh", silent="", **details):
    """Return reports of nodes with default options; those in `silent` did not answer."""
    return {
        each: NodeReport(
            running=member(each), silent="no answer" if each in silent else "", **details
        )
        for each in names
    }


def planned(ring, wish, reports, **accepted):
    outline, target = ring_spec_of(ring, wish, reports)
    return run_all(planning(RingView.of(outline), target, reports, **accepted))


def table(members):
    return place(
        [Member(each.id, each.weight, each.zone, each.placement_id) for each in members], 256
    )


def test_a_join_shows_what_the_new_one_gets():
    held = reports_of("abcd", held_bytes=30 * MIB)
    held["d"] = attrs.evolve(held["d"], held_bytes=0)
    plan = planned(ring_of(), ChangeRequest(join=["d"]), held)
    assert plan.epoch == 1
    assert plan.target.joining == ("d",)
    new = plan.loads[-1]
    assert (new.node, new.replicas, new.held_bytes) == ("d", 0, 0)
    assert new.replicas_after == new.receives == plan.moves == plan.moves_least
    assert new.replicas_after == pytest.approx(256 * 3 / 4, rel=0.06)
    assert new.held_bytes_after == plan.moved_bytes == round(new.replicas_after * 30 * MIB / 256)
    assert [each.receives for each in plan.loads[:3]] == [0, 0, 0]
    assert sum(each.replicas_after for each in plan.loads) == 256 * 3
    assert sum(each.primaries_after for each in plan.loads) == 256


changes = st.builds(
    lambda join, leave, remove, weights: (join, leave - remove, remove, weights),
    st.sets(st.sampled_from("fgh"), max_size=2),
    st.sets(st.sampled_from("abcde"), max_size=2),
    st.sets(st.sampled_from("abcde"), max_size=2),
    st.dictionaries(st.sampled_from("abcde"), st.floats(0.2, 3.0), max_size=2),
)


@pytest.mark.slow
@settings(max_examples=40, deadline=None)
@given(changes, st.integers(1, 4))
def test_a_plan_matches_the_placement_tables_before_and_after(change, replicas):
    join, leave, remove, weights = change
    weights = {each: weight for each, weight in weights.items() if each not in leave | remove}
    ring, reports = ring_of("abcde", replicas), reports_of(silent=remove)
    if not (join or leave or remove or weights):
        return
    wish = ChangeRequest(join=join, leave=leave, remove=remove, weights=weights)
    plan = planned(ring, wish, reports, accept_data_loss=True, force=True)
    target = plan.target.members
    assert {each.id for each in target} == (set("abcde") | join) - leave - remove
    assert {each.id: each.weight for each in target if each.id in weights} == weights
    before = place(map(_placed, ring.members), PARTITIONS, replicas)
    after = place(map(_placed, target), PARTITIONS, replicas)
    arriving = [
        (partition, owner)
        for partition in range(PARTITIONS)
        for owner in after.rows[partition]
        if owner not in before.rows[partition]
    ]
    assert plan.moves == len(arriving) >= plan.moves_least
    for load in plan.loads:
        assert load.receives == sum(owner == load.node for _, owner in arriving)
        assert load.replicas == before.replicas().get(load.node, 0)
        assert load.replicas_after == after.replicas().get(load.node, 0)
        assert load.primaries_after == after.primaries().get(load.node, 0)
    lost = [row for row in before.rows if len(remove.intersection(row)) > len(row) // 2]
    assert plan.lost_partitions == len(lost)
    assert plan.loss == bool(plan.target.removed)


def _placed(each):
    return Member(each.id, each.weight, each.zone, each.placement_id)


@pytest.mark.parametrize("silent", ["", "c"])
def test_a_machine_is_replaced_with_only_its_replicas_moved(silent):
    ring = ring_of("abcde")
    plan = planned(ring, ChangeRequest(replace={"c": "x"}), reports_of("abcdex", silent=silent))
    assert plan.target.joining == ("x",)
    assert (plan.target.removed, plan.target.leaving) == ((("c",), ()) if silent else ((), ("c",)))
    loads = {each.node: each for each in plan.loads}
    assert loads["x"].receives == loads["c"].replicas == plan.moves
    assert {each.placement_id for each in plan.target.members} == set("abcde")


def test_a_seat_stays_with_who_sits_there():
    changing, _ = ring_spec_of(
        ring_of(), ChangeRequest(replace={"c": "x"}), reports_of("abcx", silent="c")
    )
    ring = finish(changing)
    again, _ = ring_spec_of(ring, ChangeRequest(join=["c"]), reports_of("abcx"))
    seats = {each.id: each.placement_id for each in again.target}
    assert seats == {"a": "a", "b": "b", "c": "c-2", "x": "c"}
    twice, _ = ring_spec_of(
        finish(again), ChangeRequest(replace={"x": "y"}), reports_of("abcxy", silent="x")
    )
    assert {each.placement_id for each in twice.target} == {"a", "b", "c", "c-2"}


def test_a_node_is_weighed_as_it_runs_or_as_is_said():
    reports = reports_of("abc")
    reports["b"] = attrs.evolve(reports["b"], running=member("b", weight=2.0, zone="z"))
    for weight, wanted in ((None, (2.0, "z")), (0.5, (0.5, ""))):
        changing, _ = ring_spec_of(ring_of(), ChangeRequest(weights={"b": weight}), reports)
        found = {each.id: (each.weight, each.zone) for each in changing.target}
        assert found == {"a": (1.0, ""), "b": wanted, "c": (1.0, "")}


@pytest.mark.parametrize(
    ("wish", "reports", "error", "told"),
    [
        ({"join": "x"}, reports_of("abc"), NotNowError, "x is not known here: start it first"),
        (
            {"join": "x"},
            reports_of("abcx", silent="x"),
            NotNowError,
            "x cannot be reached .* again$",
        ),
        (
            {"join": "d"},
            reports_of(silent="b"),
            NotNowError,
            "again; .* plan replace b --with d --commit$",
        ),
        ({"leave": "c"}, reports_of(silent="b"), NotNowError, "again; .* plan remove b --commit$"),
        ({"join": "b"}, reports_of(), ChangeRefusedError, "b is a member already"),
        (
            {"join": "b"},
            reports_of(silent="b"),
            ChangeRefusedError,
            "restart a returning node under the same name",
        ),
        (
            {"join": "d"},
            reports_of(unfit="an old release"),
            ChangeRefusedError,
            "a cannot .* an old rel",
        ),
        (
            {"join": "d"},
            reports_of(silent="ab"),
            NotNowError,
            "of 3 only 1 can be .*: start a, b again",
        ),
        (
            {"leave": "x"},
            reports_of(),
            ChangeRefusedError,
            "x is not a member; the members are: a, b, c",
        ),
        ({"leave": "c"}, reports_of(), ChangeRefusedError, "2 instead of 3 replicas.*--force"),
        ({"leave": "abc"}, reports_of(), ChangeRefusedError, "no members would be left"),
        ({"leave": "c"}, reports_of(silent="c"), NotNowError, "hypercache plan remove c"),
        ({"remove": "c"}, reports_of(), ChangeRefusedError, "hypercache plan leave c"),
        ({"weights": {"a": 1.0}}, reports_of(), ChangeRefusedError, "already in that state"),
        (
            {"weights": {"a": 1e9}},
            reports_of(),
            ChangeRefusedError,
            "a weight must be a float from",
        ),
        (
            {"weights": {"a": None}},
            reports_of(silent="a"),
            NotNowError,
            "a cannot be .* its weight",
        ),
    ],
)
def test_an_impossible_change_is_refused_in_one_line(wish, reports, error, told):
    with pytest.raises(ChangeRefusedError, match=told) as refusal:
        planned(ring_of(), ChangeRequest(**wish), reports)
    assert type(refusal.value) is error
    assert "\n" not in str(refusal.value)


def test_a_wish_names_each_node_once():
    with pytest.raises(ChangeRefusedError, match="nothing to change"):
        ChangeRequest()
    with pytest.raises(ChangeRefusedError, match="b: named twice"):
        ChangeRequest(join=["b"], replace={"a": "b"})


def test_one_change_at_a_time_for_the_ring_that_it_was_planned_for():
    ring = ring_of()
    check_ready(ring, 1)
    changing = begin(ring, [*ring.members, member("d")])
    with pytest.raises(NotNowError, match=r"under way \(d joins\).*--wait.*hypercache cancel"):
        check_ready(changing)
    with pytest.raises(NotNowError, match=r"epoch 1, now 3.*plan it again"):
        check_ready(cancel(changing), 1)


def test_a_loss_is_named_and_has_to_be_accepted():
    ring, reports = ring_of("abcde"), reports_of(silent="de")
    wish = ChangeRequest(remove="de")
    with pytest.raises(
        ChangeRefusedError, match=r"that only d, e had may be lost in \d+ of 256.*--accept-data"
    ):
        planned(ring, wish, reports)
    plan = planned(ring, wish, reports, accept_data_loss=True)
    both = [row for row in table(ring.members).rows if {"d", "e"} <= set(row)]
    assert (plan.loss, plan.lost_partitions) == (True, len(both))
    alone = planned(ring, ChangeRequest(remove="d"), reports_of(silent="d"))
    assert alone.lost_partitions == 0


def test_a_plan_that_overfills_a_node_is_refused_by_name_unless_forced():
    reports = reports_of("abcd", memory_bytes=60 * MIB, memory_max_bytes=70 * MIB)
    with pytest.raises(ChangeRefusedError, match=r"a would need .* --memory-max .*--force"):
        planned(ring_of("abcd"), ChangeRequest(leave="d"), reports)
    assert planned(ring_of("abcd"), ChangeRequest(leave="d"), reports, force=True).costs


def test_a_change_is_told_in_words():
    ring = ring_of("abcd")
    target = [*ring.members[:2], member("x"), attrs.evolve(ring.members[3], weight=2.0)]
    changing = begin(ring, target, removed=["c"])
    assert change_text(changing) == "x joins, c is removed, d gets weight 2"
    assert change_text(begin(ring, ring.members[:3])) == "d leaves"


def test_members_that_are_away_together_are_given_up_together():
    ring, reports = ring_of("abcde"), reports_of("abcdef", silent="bc")
    with pytest.raises(
        NotNowError,
        match=r"hypercache plan replace b c --with f --with NEW_NODE --commit$",
    ):
        ring_spec_of(ring, ChangeRequest(replace={"b": "f"}), reports)
    _, target = ring_spec_of(ring, ChangeRequest(remove="bc"), reports)
    assert target.removed == ("b", "c")


def test_several_lost_members_are_replaced_together():
    ring, reports = ring_of("abcde", replicas=5), reports_of(silent="bc")
    with pytest.raises(NotNowError, match="plan replace b c --with NEW_NODE --with f --commit"):
        planned(ring, ChangeRequest(replace={"c": "f"}), reports)
    assert (
        planned(ring, ChangeRequest(replace={"b": "g", "c": "f"}), reports).moves == 2 * PARTITIONS
    )
