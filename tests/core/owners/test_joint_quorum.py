"""Joint quorums: any two quorums share an owner, whichever of the rings they use.

Each letter is a node. A late owner is still recovering its replica, so it votes only in the target.
"""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.core.messages.operations import NonVoting
from cluster.core.owners.joint_quorum import JointQuorum
from cluster.core.owners.tally import QuorumAnswer, QuorumTally
from cluster.core.types import Level
from cluster.core.values import quorum

NODES = tuple("abcdefg")
LATE, NOWHERE = NonVoting.CURRENT, NonVoting.CURRENT | NonVoting.TARGET

owners = st.sets(st.sampled_from(NODES), min_size=1, max_size=5).map(lambda s: tuple(sorted(s)))
non_voting = st.lists(st.sampled_from([0, 0, 0, LATE, NOWHERE]), min_size=7, max_size=7)
answers = st.tuples(st.permutations(NODES), non_voting).map(
    lambda both: list(zip(*both, strict=True))
)


def joint_of(current, target, level=Level.QUORUM):
    return JointQuorum.of(tuple(current), tuple(target), level)


def first_quorum(current, target, acks):
    """Return the first owners that are enough, and those without a vote; None: all are too few."""
    joint, tally = joint_of(current, target) if current != target else None, QuorumTally()
    for node, non_voting in acks:
        if node in (*current, *target):
            tally.add(QuorumAnswer(node, 1, non_voting, None))
            if tally.is_quorum(quorum(len(current)), joint):
                return set(tally.counted(joint)), {n for n in tally if not tally.has_vote(n)}
    return None


@pytest.mark.slow
@given(owners, owners, answers, answers, st.sampled_from(["before", "while", "after"]))
def test_a_read_meets_every_write_of_its_epoch_and_of_the_ones_beside_it(
    current, target, acks, answers, written
):
    """A completed write and a later read share an owner whose answer has a vote in the table."""
    tables = {"before": (current, current), "while": (current, target), "after": (target, target)}
    done = first_quorum(*tables[written], acks)
    for reading in tables if written == "while" else ("while", written):
        complete = first_quorum(*tables[reading], answers)
        if done is None or complete is None:
            continue
        (holders, late), (asked, also_late) = done, complete
        both = holders & asked
        if "after" not in (written, reading):
            assert (both & {*current}) - late - also_late, "a replica that counts in the old table"
        if "before" not in (written, reading):
            assert both & {*target}, "a replica that is there when the target takes over"


@pytest.mark.parametrize(
    ("level", "enough", "too_few"),
    [
        (Level.ONE, ["a"], ["d"]),
        (Level.ONE, ["c", "d"], ["c"]),
        (Level.QUORUM, ["a", "b"], ["a", "c"]),
        (Level.QUORUM, ["a", "c", "d"], ["a", "d"]),
        (Level.ALL, ["a", "b", "c", "d"], ["a", "b", "c"]),
    ],
)
def test_each_level_waits_for_its_number_in_both_tables(level, enough, too_few):
    joint = joint_of("abc", "abd", level)
    assert joint.is_met(enough)
    assert not joint.is_met(too_few)


def test_a_late_owner_counts_only_in_the_target_quorum():
    joint = joint_of("abc", "abd")
    assert not joint.is_met("ab", late="b")
    assert joint.is_met("abc", late="b")


def test_two_answers_do_where_one_of_three_changes():
    """`choose` takes the peers by preference, the own node and the late ones; it returns peers."""
    joint = joint_of("abc", "abd")
    assert joint.choose("dcba", None, ()) == ["b", "a"]
    assert joint.choose("dcb", "a", ()) == ["b"]
    assert joint.choose("dcb", "a", late="b") == ["d", "c"], "b has no say about what was before"
    assert joint.choose("cb", "d", ()) == ["b", "c"]


@pytest.mark.slow
@given(
    owners, owners, st.permutations(NODES), st.sampled_from(Level), st.sets(st.sampled_from(NODES))
)
def test_the_chosen_owners_meet_the_quorum_if_the_available_ones_do(
    current, target, nodes, level, late
):
    joint = joint_of(current, target, level)
    chosen = joint.choose(nodes, None, late)
    assert joint.is_met(chosen, late) == joint.is_met(nodes, late)
    if joint.is_met(chosen, late) and current == target and not late:
        assert len(chosen) == joint.need
