"""Every input of the verdict for up to five owners, also while they change.

The properties are stated with explicit sets of owners, and so share no arithmetic with the code.
"""

from itertools import combinations, combinations_with_replacement, product

import pytest

from cluster.core.messages.operations import NonVoting
from cluster.core.owners.joint_quorum import JointQuorum
from cluster.core.owners.tally import QuorumAnswer, QuorumTally
from cluster.core.replicator.replication.verdict import Said, WriteKind, WriteVerdict, verdict
from cluster.core.types import Level

RECOVERING, NOWHERE = int(NonVoting.CURRENT), int(NonVoting.CURRENT | NonVoting.TARGET)
STATES = [None, *product(Said, (0, RECOVERING, NOWHERE))]
"""An owner is silent, or has said something that counts everywhere, in the target, or nowhere."""
DISTINCT_STATES = [
    None,
    *product((Said.HELD, Said.REFUSED, Said.UNSURE), (0,)),
    *product((Said.HELD, Said.UNSURE), (RECOVERING,)),
]
"""For changes among more than three nodes. The other cases show that a register ends the matter,
that an answer which counts nowhere equals silence, and that a refusal without a vote is unsure."""

SHAPES = [
    pytest.param(*shape, marks=[pytest.mark.swarm] * (sum(shape) > 3))
    for shape in product(range(6), repeat=3)
    if (sum(shape) <= 5 or shape == (4, 1, 1)) and shape[0] + shape[1] and shape[0] + shape[2]
]
"""How many owners stay, leave and join."""


def inputs(staying, leaving, joining):
    """All tallies, up to the order of owners that have the same role."""
    is_large_change = leaving + joining and staying + leaving + joining > 3
    states = DISTINCT_STATES if is_large_change else STATES
    for groups in product(
        combinations_with_replacement(states, staying),
        combinations_with_replacement(states, leaving),
        combinations_with_replacement([each for each in states if not each or each[1]], joining),
    ):
        answers = QuorumTally()
        for node, state in zip("abcdef", sum(groups, ()), strict=False):
            if state:
                said, non_voting = state
                answers.add(QuorumAnswer(node, 1, non_voting, said))
        yield answers


def majorities(owners):
    return [set(each) for each in combinations(owners, len(owners) // 2 + 1)]


@pytest.mark.slow
@pytest.mark.parametrize(("staying", "leaving", "joining"), SHAPES)
def test_every_input(staying, leaving, joining):
    owners = tuple("abcdef"[: staying + leaving + joining])
    current, target = owners[: staying + leaving], owners[:staying] + owners[staying + leaving :]
    current_majorities, target_majorities = majorities(current), majorities(target)
    quorums = {
        level: (level.needed(len(current)), JointQuorum.of(current, target, level))
        if current != target
        else (level.needed(len(current)), None)
        for level in Level
    }
    for answers in inputs(staying, leaving, joining):

        def decide(kind, level=Level.QUORUM, answers=answers):
            return verdict(kind, owners, *quorums[level], answers)

        voters = {node for node, each in answers.items() if not each.non_voting}
        pulling = {node for node, each in answers.items() if each.non_voting == RECOVERING}
        counted = voters | pulling.intersection(target if current != target else ())
        said = {content: {n for n in counted if answers[n].content is content} for content in Said}
        if said[Said.REGISTER]:
            assert decide(WriteKind.GUESS) is WriteVerdict.REGISTER, answers
            continue
        held, refused = said[Said.HELD] & voters, said[Said.REFUSED] & voters
        newer = counted - said[Said.HELD]
        is_durable = any(map(voters.issuperset, current_majorities)) and any(
            map(counted.issuperset, target_majorities)
        )
        # A complete write with a higher stamp is at some majority, of which none held the guess.
        may_be_stale = any(map(held.isdisjoint, current_majorities))
        # The newer records must outlast restarts and the ring change, or the guess may be read.
        is_dead = any(map(refused.issuperset, current_majorities)) and any(
            map(newer.issuperset, target_majorities)
        )
        may_be_restamped = not any(map(held.issuperset, current_majorities))

        guess, read = decide(WriteKind.GUESS), decide(WriteKind.READ)
        assert (guess is WriteVerdict.DONE) == (is_durable and not may_be_stale), answers
        assert (guess is WriteVerdict.RESTAMP) == is_dead, answers
        assert (read is WriteVerdict.DONE) == (is_durable and not may_be_restamped), answers
        assert (read is WriteVerdict.WAIT) == (not is_durable), answers
        assert decide(WriteKind.FINAL) is (
            WriteVerdict.DONE if is_durable else WriteVerdict.WAIT
        ), answers
        if current == target and held | refused == {*owners}:
            assert guess is not WriteVerdict.WAIT, "sure answers of all owners always decide"

        at_all, at_one = decide(WriteKind.GUESS, Level.ALL), decide(WriteKind.GUESS, Level.ONE)
        is_everywhere = voters == {*current} and counted == {*owners}
        assert (at_all is WriteVerdict.DONE) == (is_everywhere and not may_be_stale), answers
        assert (at_one is WriteVerdict.DONE) == bool(held and counted & {*target}), answers
        assert is_dead or WriteVerdict.RESTAMP not in (at_all, at_one), answers


@pytest.mark.parametrize("kind", WriteKind)
def test_only_a_replica_that_owners_pass_on_yields_to_a_register(kind):
    answers = QuorumTally()
    answers.add(QuorumAnswer("a", 1, 0, Said.HELD))
    answers.add(QuorumAnswer("b", 1, 0, Said.REGISTER))
    # Only an owner of an earlier release names a register in a recount, which decides nothing.
    exceptions = {WriteKind.COPY: WriteVerdict.DONE, WriteKind.RECOUNT: WriteVerdict.WAIT}
    expected = exceptions.get(kind, WriteVerdict.REGISTER)
    assert verdict(kind, "abc", 2, None, answers) is expected
