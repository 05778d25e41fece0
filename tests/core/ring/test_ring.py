"""All nodes compute the same ring; a node bootstraps or joins once, and then keeps its ring.

`introduced` takes a peer with the epoch and digest of its ring. In a `RingOutput`, `ask` and `tell`
mean to ask the peer for its ring and to send it ours. A founding has the boot of each founder.
"""

import itertools
import random

import attrs
import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.core.ring import ring as ring_module
from cluster.core.ring.decisions import begin, finish
from cluster.core.ring.placement.assign import Member, place
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import (
    EPOCH_MAX,
    MEMBERS_MAX,
    InvalidRingError,
    RingMember,
    RingSpec,
)
from cluster.core.ring_keeper.ring_tracker import NO_EPOCH, RingOutput, RingTracker
from cluster.core.types import CoreError, InvalidNodeIdError, partition_of

NO_DIGEST = 0
A, B, C, D = (RingMember(name, f"10.0.0.{n}:7000") for n, name in enumerate("abcd"))


def view(*members, epoch=1, virtual_nodes=256, replication_factor=3):
    return RingView(epoch, members, virtual_nodes, replication_factor)


def state(own, expect=3, virtual_nodes=256, replication_factor=3):
    return RingTracker(
        own,
        virtual_nodes=virtual_nodes,
        replication_factor=replication_factor,
        bootstrap_expect=expect,
    )


def settled(own, ring):
    """Return the state of a node that has learned this ring."""
    tracker = state(own, expect=0)
    assert tracker.learn(ring.members[-1].id, ring).changed is not None
    return tracker


@pytest.mark.swarm
@pytest.mark.parametrize("expect", [1, 2, 3, 4, 5])
def test_no_node_is_in_two_first_rings_however_many_there_are(expect):
    """Five nodes, which may be more than they expect, as after a full outage."""
    names, founded = "abcde", 0
    for seed in range(200):
        rng = random.Random(seed)
        members = {name: RingMember(name, f"{name}:1") for name in names}
        trackers = {name: state(members[name], expect) for name in names}
        known = {name: {name} for name in names}
        late = []
        for _ in range(200):
            sender, to = rng.sample(names, 2)
            ring = trackers[sender].epoch, trackers[sender].digest
            late.append((sender, to, ring, frozenset(known[sender])))
            if rng.random() < 0.5:
                sender, to, ring, said = late.pop(rng.randrange(len(late)))
                known[to] |= said
                trackers[to].introduced(members[sender], *ring, 0, said, known[to])
        rings = [frozenset(m.id for m in s.view.members) for s in trackers.values() if s.view]
        founded += len(rings)
        assert all(one == other or not one & other for one in rings for other in rings)
    assert bool(founded) is (expect > 1)


def test_a_view_says_who_owns_a_key():
    ring = view(A, B, C, D, epoch=7)
    table = place([Member("a"), Member("b"), Member("c"), Member("d")], 256)
    assert ring.table == table
    for number in range(200):
        key = b"key:%d" % number
        partition = partition_of(key, ring.shift)
        assert ring.partition_of(key) == partition < 256
        assert ring.owners_of(key) == table.rows[partition]
        assert set(table.group_sets[ring.groups[partition]]) == set(ring.owners_of(key))


@pytest.mark.parametrize(("count", "factor", "size"), [(1, 3, 1), (2, 3, 2), (3, 3, 2), (4, 5, 3)])
def test_a_quorum_is_of_all_owners(count, factor, size):
    assert view(*(A, B, C, D)[:count], replication_factor=factor).quorum_size == size


def test_a_view_is_the_same_in_any_order_of_members():
    for members in itertools.permutations((A, B, C)):
        assert view(*members) == view(A, B, C)
        assert view(*members).digest == view(A, B, C).digest


def test_the_digest_covers_what_decides_ownership():
    heavy, zoned = attrs.evolve(C, weight=2.0), attrs.evolve(C, zone="z")
    views = [
        view(A, B, C),
        view(A, B, C, epoch=2),
        view(A, B, D),
        view(A, B),
        view(A, B, heavy),
        view(A, B, zoned),
        view(A, B, C, virtual_nodes=512),
        view(A, B, C, replication_factor=2),
    ]
    assert len({ring.digest for ring in views}) == len(views)
    assert view(A, B, C).digest == 0x6D7371227BAEA76E
    moved = attrs.evolve(C, address="10.9.9.9:1")
    assert view(A, B, moved).digest == view(A, B, C).digest
    assert view(A, B, moved) != view(A, B, C)


def test_a_member_is_found_by_its_id():
    assert view(A, B).member("b") == B
    assert view(A, B).member("z") is None


def as_lists(wire):
    return [as_lists(part) for part in wire] if isinstance(wire, tuple) else wire


names = st.text("abcXYZ019._:-", min_size=1, max_size=12)


@pytest.mark.slow
@given(
    members=st.dictionaries(
        names, st.tuples(st.floats(0.01, 100.0), st.text("ab-", max_size=3)), min_size=1, max_size=5
    ),
    epoch=st.integers(1, EPOCH_MAX),
)
def test_a_view_survives_the_wire(members, epoch):
    ring = view(
        *(RingMember(name, "[fe80::1%eth0]:7000", w, z) for name, (w, z) in members.items()),
        epoch=epoch,
    )
    for wire in (ring.as_wire(), as_lists(ring.as_wire())):
        back = RingView.from_wire(wire)
        assert back == ring
        assert back.table == ring.table


def test_later_fields_on_the_wire_are_ignored():
    ring = begin(view(A, B), [A, B, C])
    epoch, phase, virtual_nodes, factor, members, *more = ring.as_wire()
    members = tuple((*member, member[0], "later") for member in members)
    extended = (epoch, phase, virtual_nodes, factor, members, *more, "later")
    assert RingView.from_wire(extended) == ring


def broken_wires():
    """Yield values that are no ring, and rings with one bad field.

    The fields 0 to 4 are epoch, phase, partitions, replication factor and members.
    """
    good = list(view(A, B).as_wire())
    replacements = {
        0: [0, -1, 1.0, True, "1", EPOCH_MAX + 1],
        1: ["moving", 1, None],
        2: [100, 0, "256", 256.0, 1 << 40],
        3: [0, 99, None, True],
        4: [
            (),
            None,
            "ab",
            {"a": 1},
            (("a", "h:1", 1.0, ""),) * 2,
            (("a", "h:1", 1.0, ""),) * (MEMBERS_MAX + 1),
            (("a",),),
            (("", "h:1", 1.0, ""),),
            (("a b", "h:1", 1.0, ""),),
            ((7, "h:1", 1.0, ""),),
            (("a", "h", 1.0, ""),),
            (("a", "h:", 1.0, ""),),
            (("a", "fe80::1:70", 1.0, ""),),
            (("a", "h:1\n", 1.0, ""),),
            (("a", "h:0", 1.0, ""),),
            (("a", "h:65536", 1.0, ""),),
            (("a", "h\xf6:1", 1.0, ""),),
            (("a", "[fe80:1", 1.0, ""),),
            (("a", "h" * 400 + ":1", 1.0, ""),),
            (("a", b"h:1", 1.0, ""),),
            (("a", "h:1", 1, ""),),
            (("a", "h:1", 0.0, ""),),
            (("a", "h:1", -5.0, ""),),
            (("a", "h:1", 1e9, ""),),
            (("a", "h:1", float("nan"), ""),),
            (("a", "h:1", 1.0, "a\nb"),),
            (("a", "h:1", 1.0, "z" * 65),),
            (("a", "h:1", 1.0, None),),
        ],
    }
    yield from (None, 5, "ring", b"ring", [], good[:4], {})
    for index, values in replacements.items():
        for value in values:
            yield [*good[:index], value, *good[index + 1 :]]


@pytest.mark.parametrize("wire", list(broken_wires()), ids=lambda wire: repr(wire)[:60])
def test_a_malformed_view_is_refused(wire):
    with pytest.raises((InvalidRingError, InvalidNodeIdError)) as caught:
        RingView.from_wire(wire)
    assert isinstance(caught.value, CoreError)
    assert len(str(caught.value)) < 400


def test_every_founder_founds_the_same_ring():
    trackers = {member.id: state(member) for member in (A, B, C)}
    for tracker in trackers.values():
        assert tracker.start() == RingOutput()
        assert (tracker.view, tracker.epoch, tracker.digest) == (None, NO_EPOCH, NO_DIGEST)
    for own, others in ((A, [B, C]), (B, [C, A]), (C, [A, B])):
        assert trackers[own.id].introduced(others[0], NO_EPOCH, NO_DIGEST).changed is None
        assert trackers[own.id].introduced(others[0], NO_EPOCH, NO_DIGEST).changed is None
        assert trackers[own.id].met == 2
        output = trackers[own.id].introduced(others[1], NO_EPOCH, NO_DIGEST)
        assert output == RingOutput(changed=view(A, B, C), tell=True)


def test_a_node_that_expects_itself_alone_founds_at_once():
    tracker = state(A, expect=1)
    assert tracker.start().changed == view(A)
    assert tracker.start() == RingOutput()


def test_a_node_that_expects_nobody_never_founds():
    tracker = state(A, expect=0)
    assert tracker.start() == RingOutput()
    for member in (B, C, D):
        assert tracker.introduced(member, NO_EPOCH, NO_DIGEST) == RingOutput()
    assert tracker.view is None


def test_a_ring_that_exists_is_learned_and_not_founded_again():
    """A node restarts with empty memory while the others are at a later epoch."""
    ring = view(A, B, D, epoch=4)
    tracker = state(A)
    assert tracker.introduced(B, 4, ring.digest) == RingOutput(ask=True)
    assert tracker.introduced(C, NO_EPOCH, NO_DIGEST) == RingOutput()
    assert tracker.view is None
    assert tracker.learn("b", ring) == RingOutput(changed=ring)
    assert tracker.introduced(C, NO_EPOCH, NO_DIGEST) == RingOutput(tell=True)


def test_a_founder_that_lost_its_ring_before_it_told_anybody_founds_it_again():
    tracker = state(A)
    tracker.introduced(B, 1, view(A, B, C).digest)
    tracker.introduced(C, NO_EPOCH, NO_DIGEST)
    assert tracker.view is None
    assert tracker.introduced(B, NO_EPOCH, NO_DIGEST).changed == view(A, B, C)


@pytest.mark.parametrize("epoch", [1, 2, EPOCH_MAX])
def test_a_ring_stays_and_another_one_of_whatever_epoch_is_a_conflict(epoch):
    ours = view(A, B, C, epoch=2)
    tracker = settled(A, ours)
    other = view(A, B, D, epoch=epoch)
    for output in (
        tracker.learn("d", other),
        tracker.compare_ring("d", epoch, other.digest),
        tracker.introduced(D, epoch, other.digest),
    ):
        assert output == RingOutput(conflict=output.conflict)
        assert output.conflict.startswith(f"d has another ring: epoch {epoch}, digest")
        assert f"{other.digest:016x}" in output.conflict
    assert tracker.view == ours
    assert tracker.learn("b", ours) == tracker.compare_ring("b", 2, ours.digest) == RingOutput()
    assert tracker.compare_ring("e", NO_EPOCH, NO_DIGEST) == RingOutput(tell=True), (
        "who has none is told ours"
    )


def test_a_ring_is_taken_over_only_from_or_by_a_member():
    ring = view(B, C)
    tracker = state(A, expect=0)
    assert tracker.learn("d", ring) == RingOutput(), "nor is it a conflict: d may be as new"
    assert not tracker.would_adopt("d", ring)
    assert tracker.learn("b", ring).changed == ring
    again = state(A, expect=0)
    assert again.learn("a", ring).changed == ring, "what it held before a crash"
    again = state(A, expect=0)
    assert again.learn("d", view(A, B)).changed == view(A, B), "nobody else may be left to tell it"


def test_a_ring_that_is_refused_is_not_placed(monkeypatch):
    """Placing a large ring takes seconds, which a peer must not be able to cause by naming one."""
    many = tuple((f"m{n}", f"h:{n + 1}", 1.0 + n / 70, "") for n in range(MEMBERS_MAX))
    placed = []
    monkeypatch.setattr(ring_module, "place", lambda *_: placed.append(1))
    tracker = state(A, expect=0)
    for sender, wire in (
        ("m1", (1, "stable", 65_536, 3, many)),
        ("z", (1, "stable", 256, 3, many)),
    ):
        assert tracker.learn(sender, RingSpec.from_wire(wire)).changed is None
    assert placed == []


def test_a_ring_with_other_parameters_is_refused():
    tracker = state(A, expect=0, replication_factor=2)
    output = tracker.learn("b", view(A, B, epoch=9))
    assert output.changed is None
    assert "configured for (256, 2)" in output.conflict
    assert tracker.view is None


def test_a_member_that_moved_is_found_at_its_new_address():
    tracker = settled(A, view(A, B, C))
    moved = attrs.evolve(B, address="[::1]:9")
    output = tracker.introduced(moved, 1, tracker.digest)
    assert output == RingOutput(changed=view(A, moved, C))
    assert tracker.digest == view(A, B, C).digest
    assert tracker.introduced(moved, 1, tracker.digest) == RingOutput()
    before = state(A, expect=0)
    before.introduced(moved, NO_EPOCH, NO_DIGEST)
    assert before.learn("c", view(A, B, C)).changed == view(A, moved, C)


def test_the_own_address_wins_over_a_learned_one():
    at_home = attrs.evolve(A, address="10.0.0.99:1")
    assert settled(at_home, view(A, B)).view == view(at_home, B)


def test_a_member_that_is_configured_otherwise_is_told_of():
    tracker = settled(A, view(A, B, C))
    output = tracker.introduced(attrs.evolve(B, weight=2.0), 1, tracker.digest)
    assert output.changed is None
    assert output.conflict.startswith("b is configured for weight 2.0")
    assert tracker.view == view(A, B, C)


def test_nodes_met_are_limited():
    tracker = state(A, expect=0)
    for number in range(MEMBERS_MAX - 1):
        assert (
            tracker.introduced(RingMember(f"n{number}", "h:1"), NO_EPOCH, NO_DIGEST) == RingOutput()
        )
    assert "more than 256" in tracker.introduced(B, NO_EPOCH, NO_DIGEST).conflict
    assert tracker.introduced(RingMember("n0", "h:2"), NO_EPOCH, NO_DIGEST).conflict is None


def test_any_number_of_nodes_that_own_nothing_may_come_and_go():
    tracker = settled(A, view(A, B))
    for number in range(MEMBERS_MAX + 1):
        newcomer = RingMember(f"n{number}", "h:1")
        assert tracker.introduced(newcomer, NO_EPOCH, NO_DIGEST) == RingOutput(tell=True)
        assert tracker.introduced(newcomer, 1, tracker.digest) == RingOutput()


@pytest.mark.parametrize("expect", [-1, MEMBERS_MAX + 1])
def test_a_senseless_expectation_is_refused(expect):
    with pytest.raises(ValueError, match="bootstrap_expect"):
        state(A, expect=expect)


@pytest.mark.parametrize("seed", range(8))
def test_all_nodes_reach_the_same_ring_in_any_order_of_messages(seed):
    """Nodes exchange introductions and views at random, as their outputs ask for."""
    rng = random.Random(seed)
    members = [RingMember(f"n{n}", f"h{n}:1") for n in range(5)]
    trackers = {member.id: state(member, expect=5) for member in members}
    for tracker in trackers.values():
        tracker.start()
    for _ in range(400):
        one, two = rng.sample(members, 2)
        ours, theirs = trackers[one.id], trackers[two.id]
        output = ours.introduced(two, theirs.epoch, theirs.digest)
        assert output.conflict is None
        if output.ask and rng.random() < 0.7:
            ours.learn(two.id, theirs.view)
        if output.tell and ours.view is not None and rng.random() < 0.7:
            theirs.learn(one.id, ours.view)
    assert {tracker.digest for tracker in trackers.values()} == {view(*members).digest}
    assert {tracker.epoch for tracker in trackers.values()} == {1}


def test_a_later_ring_of_the_same_founding_takes_the_place_of_an_earlier_one():
    founded = view(A, B, C)
    changing = begin(founded, [A, B, C, D])
    known = settled(A, founded)
    assert known.compare_ring("b", changing.epoch, changing.digest) == RingOutput(ask=True)
    assert known.learn("b", changing).changed == RingView.of(changing)
    assert known.compare_ring("c", founded.epoch, founded.digest) == RingOutput(tell=True)
    assert known.learn("c", founded).changed is None
    assert known.epoch == changing.epoch


@pytest.mark.parametrize(
    ("has_ended", "founding", "doubt"),
    [(False, {}, False), (False, {"a": 0}, False), (False, {"a": -1}, True), (True, {}, True)],
)
def test_a_first_node_notices_that_it_has_founded_its_cluster_again(has_ended, founding, doubt):
    """The node runs in boot 0, so a founding in boot -1 is that of an earlier cluster."""
    first = state(A, expect=1)
    later = begin(first.start().changed.spec, [A, B, C])
    if has_ended:
        later = finish(later)
    assert first.learn("b", later, founding.items()).doubt == doubt
    assert first.is_founder != doubt


@pytest.mark.parametrize(
    ("founding", "doubt"), [({"a": 0, "b": 9}, False), ({"a": -1, "b": 8}, True), ({}, True)]
)
def test_one_of_two_founders_judges_a_ring_change_that_it_has_missed(founding, doubt):
    """This cluster was founded in the boots 0 and 9. Another founding, or none, raises a doubt."""
    first = state(A, expect=2)
    founded = first.introduced(B, NO_EPOCH, NO_DIGEST, boot=9).changed
    later = finish(begin(founded.spec, [A, B, C]))
    assert first.learn("c", later, founding.items()).doubt == doubt


def test_a_node_that_is_no_founder_takes_the_founding_of_a_later_ring():
    first = view(A, B)
    guest = state(C, expect=0)
    guest.learn("a", first.spec, {"a": 8, "b": 9}.items())
    later = begin(first.spec, [A, B, D])
    assert not guest.learn("a", later, {"a": 1, "b": 2}.items()).doubt
    assert guest.founding == {"a": 1, "b": 2}
    guest.learn("a", finish(later))
    assert guest.founding == {"a": 1, "b": 2}


def test_a_later_ring_that_was_founded_apart_is_a_conflict():
    known = settled(A, view(A, B, C))
    other = begin(view(A, B), [A, B, D])
    assert known.compare_ring("d", other.epoch, other.digest) == RingOutput(ask=True)
    assert "bootstrapped separately" in known.learn("d", other).conflict
    assert known.epoch == 1


def test_another_ring_of_one_epoch_and_founding_is_asked_for_once():
    """If it were requested each time it is named, two nodes would do nothing else."""
    founded = view(A, B, C)
    ours, theirs = (begin(founded.spec, members) for members in ((A, B), (A, B, C, D)))
    tracker = settled(A, founded.spec)
    tracker.learn("a", ours)
    assert tracker.compare_ring("b", theirs.epoch, theirs.digest).ask
    told = tracker.learn("b", theirs)
    assert "b has another ring: epoch 2" in told.conflict
    assert (told.ask, tracker.digest) == (False, ours.digest)
    later = finish(theirs)
    assert tracker.learn("b", later).changed.digest == later.digest, "one of them goes on"
    assert tracker.compare_ring("b", later.epoch, later.digest) == RingOutput()
