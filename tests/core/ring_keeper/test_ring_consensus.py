"""The consensus on the next ring, step by step.

A proposal takes two calls of `ask`: one for the promises, and one for the accepts.
"""

import attrs
import pytest

from cluster.core.ring.decisions import begin, finish
from cluster.core.ring.messages import RingAccept, RingPrepare
from cluster.core.ring.ring_spec import InvalidRingError
from cluster.core.ring_keeper.ring_consensus import RingConsensus, ballot_above
from tests.core.ring_keeper import left_out
from tests.core.ring_keeper.register_model import founded, member

RING = founded("abc")
LARGER, SMALLER = (begin(RING, map(member, names)) for names in ("abcd", "ab"))


def node(name, boot=1, *, founder=True):
    """Return a node in `RING`, with a boot id of its own. One that is no founder has restarted."""
    register = RingConsensus(name, boot * 10 + ord(name))
    register.enter(RING, founded=founder)
    return register


def ask(asker, *others):
    """Let these nodes answer the first one, if it has a question for them."""
    questions = dict(asker.questions())
    for other in others:
        answer = other.answer(asker.own, asker.boot, questions[other.own])
        if answer is not None:
            asker.on_answer(other.own, answer)


def test_a_majority_decides():
    a, b, c = map(node, "abc")
    a.propose(LARGER)
    assert [to for to, _ in a.questions()] == ["b", "c"]
    ask(a, b)
    assert a.decided is None
    ask(a, c)
    assert a.decided.digest == LARGER.digest
    a.enter(a.decided)
    assert (a.confirmed, a.question, a.questions()) == (True, None, [])


def test_the_next_proposer_adopts_a_ring_that_may_have_been_decided():
    a, b, c = map(node, "abc")
    a.propose(LARGER)
    ask(a, b)
    ask(a, b)
    assert a.decided.digest == LARGER.digest, "which nobody else knows"
    c.propose(SMALLER)
    ask(c, b)
    assert c.is_preempted or c.proposal.ring.digest == LARGER.digest
    while c.decided is None:
        c.retry()
        ask(c, b)
        ask(c, b)
    assert c.decided.digest == LARGER.digest


def test_a_member_that_had_no_vote_is_asked_again():
    a, b, c, d, e = nodes = [RingConsensus(name, ord(name)) for name in "abcde"]
    for each in nodes:
        each.enter(founded("abcde"), founded=each not in (a, b))
    ask(a, b, c, d)
    ask(b, c, d, e)  # then e dies
    assert (a.confirmed, b.confirmed) == (False, True)
    assert [to for to, _ in a.questions()] == ["b", "e"]
    ask(a, b)
    assert a.confirmed


def test_a_restarted_node_reads_the_votes_of_the_others_before_it_votes():
    a, b, c = map(node, "abc")
    a.propose(LARGER)
    ask(a, b)
    ask(a, b)
    again = node("a", 2, founder=False)
    assert (again.confirmed, again.votes) == (False, False)
    ask(again, c)
    assert not again.has_read
    ask(again, b)
    assert (again.confirmed, again.votes) == (False, True), "a ring may have been decided"
    ask(again, c)
    ask(again, c)
    assert again.decided.digest == LARGER.digest
    again.enter(again.decided)
    assert (again.confirmed, again.has_read) == (False, False), "there may be a later one still"


def test_if_too_many_have_forgotten_their_votes_everybody_else_is_asked():
    a, b, c = node("a"), node("b", 2, founder=False), node("c", 2, founder=False)
    ask(b, a)
    assert not b.has_read
    ask(b, c)
    assert not b.has_read, "somebody may yet tell a later ring"
    b.end_startup_wait()
    assert b.confirmed, "nobody can tell more"
    ask(c, a, b)
    assert c.confirmed


def test_a_founder_that_learns_of_its_restart_is_unconfirmed_in_the_next_ring():
    a = RingConsensus("a", 7)
    a.enter(founded("a"), founded=True)
    a.end_startup_wait()
    a.mark_restarted()
    a.enter(finish(begin(founded("a"), map(member, "ab"))))
    assert not a.confirmed


def decide_twice():
    """Let d, which is no member, count a vote of an earlier boot of b.

    Returns the rings that a and d have decided; None for no decision.
    """
    a, b, c, d = map(node, "abcd")
    d.propose(LARGER)
    ask(d, b, c)
    ask(d, b)
    b = node("b", 2, founder=False)
    ask(b, a, c)
    a.propose(SMALLER)
    a.retry()
    ask(a, b)
    ask(a, b)
    ask(d, c)
    return a.decided, d.decided


def test_a_vote_counts_no_more_once_its_node_has_started_anew():
    smaller, other = decide_twice()
    assert (smaller.digest, other) == (SMALLER.digest, None)
    with left_out.old_lives_count_no_more():
        assert None not in decide_twice(), "without this rule both nodes decide"


def promise_twice():
    """Let a promise from an earlier boot of b meet a lower ballot.

    Returns the rings that a and d have decided; None for no decision.
    """
    a, b, c, d = map(node, "abcd")
    d.propose(LARGER)
    d.retry()
    ask(d, b, c)
    b = node("b", 2, founder=False)
    ask(b, a, c)
    a.propose(SMALLER)
    ask(a, b)
    if not a.is_preempted:
        ask(a, b)
    ask(d, b, c)
    return a.decided, d.decided


def test_a_restarted_node_keeps_its_earlier_promise():
    smaller, larger = promise_twice()
    assert (smaller, larger.digest) == (None, LARGER.digest)
    with left_out.promises_are_read_too():
        assert None not in promise_twice(), "without this rule both nodes decide"


def test_an_invalid_ballot_or_ring_is_refused_and_leaves_the_vote_unchanged():
    a = node("a")
    ballot = ballot_above(b"", 5)
    for question in (
        RingPrepare(RING.epoch, RING.digest, b"short"),
        RingPrepare(RING.epoch, RING.digest, b"\xff" * 16),
        RingAccept(RING.epoch, RING.digest, ballot, ["no", "ring"]),
        RingAccept(RING.epoch, RING.digest, ballot, list(RING.as_wire())),
        RingAccept(
            RING.epoch, RING.digest, ballot, list(begin(founded("abx"), [member("a")]).as_wire())
        ),
    ):
        with pytest.raises(InvalidRingError):
            a.answer("b", 7, question)
    assert a.vote == node("a").vote


def test_votes_on_another_ring_are_none_on_this_one():
    a, b = map(node, "ab")
    a.propose(LARGER)
    b.enter(LARGER)
    ((_, question), _) = a.questions()
    assert b.answer("a", 1, question) is None
    answer = node("b").answer("a", 1, question)
    a.on_answer("b", attrs.evolve(answer, digest=7))
    assert "b" not in a.reported_votes


def test_a_reply_to_an_earlier_boot_is_ignored():
    """The node that answered may have voted since, without knowing of the restart."""
    a, b = map(node, "ab")
    a.propose(LARGER)
    ((_, question), _) = a.questions()
    late = b.answer("a", a.boot, question)
    again = node("a", 2, founder=False)
    again.on_answer("b", late)
    assert "b" not in again.reported_votes
