"""The proposer: from the owners' answers to its next step."""

import pytest

from cluster.core.owners.tally import QuorumAnswer
from cluster.core.replicator.common.request import ATOMIC, PendingRequest, RequestStage
from cluster.core.replicator.paxos.acceptor import STRIDE
from cluster.core.replicator.paxos.ancestry import ancestry_after
from cluster.core.replicator.paxos.atomic import Act, AtomicStep
from cluster.core.replicator.paxos.proposal import LOOKS_MAX, Next, OwnerAnswer, Proposal
from cluster.core.storage import record as rec
from cluster.core.storage.clock import ballot, stamp
from cluster.core.storage.integers import body_of_integer, integer_of_body
from cluster.core.types import Level

OWNERS = ("a", "b", "c")
WALL_MS = 1


def ballot_at(reading, boot=1):
    return ballot(reading * STRIDE, boot)


def record_at(reading, boot=1, value=0):
    return rec.make(ballot_at(reading, boot), body_of_integer(value))


OLD = record_at(3, boot=9, value=5)
ORDINARY = rec.make(stamp(5, 5), body_of_integer(5))


def step(act):
    request = PendingRequest(
        ATOMIC, 1, 1, Level.LINEARIZABLE, 1.0, 0.0, [b"k"], RequestStage.PROPOSING
    )
    return AtomicStep(request, 0, act, body_of_integer(1))


class Proposing:
    """A proposal, by default of an increment by 1, and the answers that it gets."""

    def __init__(self, act=Act.INCREMENT):
        self.proposal = Proposal(b"k", OWNERS, 2, [step(act)])

    def tell(self, *records, promised=b"", ancestry=b"", is_all=False):
        """Let the owners a, b and c answer with these records, and return the next step.

        An empty record means that the owner holds none. `is_all`: no more answers are awaited.
        """
        for node, record in zip(OWNERS, records, strict=False):
            if record is not None:
                self.proposal.on_answer(
                    QuorumAnswer(node, 1, 0, OwnerAnswer(promised, record, ancestry))
                )
        return self.proposal.next(WALL_MS, is_all=is_all)

    def refuse(self, against):
        for node in OWNERS[1:]:
            self.proposal.refuse(node, against)
        return self.proposal.next(WALL_MS, is_all=False)

    @property
    def sum(self):
        ((_, result),) = self.proposal.results
        return integer_of_body(rec.body_of(result.record))


@pytest.mark.parametrize("held", [b"", ORDINARY, OLD])
def test_a_look_at_what_a_quorum_agrees_on_is_enough_to_read(held):
    proposing = Proposing(Act.GET)
    assert proposing.tell(held) is Next.WAIT
    assert proposing.tell(held, held) is Next.DONE


def test_a_replica_of_who_promised_more_is_no_vote():
    proposing = Proposing(Act.GET)
    assert proposing.tell(OLD, OLD, promised=ballot_at(9)) is Next.WAIT
    for _ in range(LOOKS_MAX):
        assert proposing.tell(OLD, OLD, promised=ballot_at(9), is_all=True) is Next.LOOK, (
            "it is written soon"
        )
        proposing.proposal.look()
    assert proposing.tell(OLD, OLD, promised=ballot_at(9), is_all=True) is Next.PREPARE


def test_owners_that_differ_are_waited_for_then_settled():
    assert Proposing(Act.GET).tell(OLD, b"") is Next.WAIT
    proposing = Proposing(Act.GET)
    for _ in range(LOOKS_MAX):
        assert proposing.tell(OLD, b"", is_all=True) is Next.LOOK, "somebody may be writing"
        proposing.proposal.look()
    assert proposing.tell(OLD, b"", is_all=True) is Next.PREPARE
    assert Proposing(Act.GET).tell(ORDINARY, b"", is_all=True) is Next.READ, "it is no register yet"
    assert Proposing(Act.INCREMENT).tell(ORDINARY, b"", is_all=True) is Next.PREPARE


def test_a_quorum_that_has_not_heard_of_the_newest_is_an_answer_too():
    """The newer record, which one owner holds, was not yet chosen when the others were asked."""
    proposing = Proposing(Act.GET)
    newer = record_at(5, value=7)
    assert proposing.tell(OLD, newer) is Next.WAIT
    assert proposing.tell(OLD, newer, OLD) is Next.DONE
    assert proposing.proposal.results[0][1].record == OLD


def test_a_read_of_differing_owners_rewrites_the_value_with_its_value_stamp():
    proposing = Proposing(Act.GET)
    proposing.proposal.prepare(ballot_at(4))
    assert proposing.tell(b"", OLD) is Next.ACCEPT
    assert rec.stamp_of(proposing.proposal.record) == ballot_at(4)
    assert rec.value_stamp_of(proposing.proposal.record) == rec.stamp_of(OLD)


def test_from_prepare_to_done():
    proposing = Proposing()
    proposing.proposal.prepare(ballot_at(4))
    assert proposing.tell(OLD, b"") is Next.ACCEPT
    assert proposing.proposal.ancestry == ancestry_after(rec.stamp_of(OLD), b"")
    proposing.proposal.accepted.add(QuorumAnswer("a", 1, 0, None))
    assert proposing.proposal.next(WALL_MS, is_all=False) is Next.WAIT
    proposing.proposal.accepted.add(QuorumAnswer("c", 1, 0, None))
    assert proposing.proposal.next(WALL_MS, is_all=False) is Next.DONE
    assert proposing.sum == 6


def test_an_accept_from_an_older_boot_is_void():
    proposing = Proposing()
    proposing.proposal.prepare(ballot_at(4))
    proposing.tell(OLD, OLD)
    proposing.proposal.accepted.add(QuorumAnswer("a", 1, 0, None))
    assert proposing.proposal.void("a", 2)
    proposing.proposal.accepted.add(QuorumAnswer("b", 1, 0, None))
    assert proposing.proposal.next(WALL_MS, is_all=False) is Next.WAIT
    assert not proposing.proposal.void("b", 1)


def tried():
    """Return a proposal whose ballot 4 was refused, and which asks again with 8."""
    proposing = Proposing()
    proposing.proposal.prepare(ballot_at(4))
    proposing.tell(OLD, OLD)
    record = proposing.proposal.record
    assert proposing.refuse(ballot_at(7, 2)) is Next.AGAIN
    assert proposing.proposal.blocked_by == ballot_at(7, 2)
    proposing.proposal.prepare(ballot_at(8))
    return proposing, record


def test_a_first_try_that_is_found_is_written_anew_and_counts_once():
    proposing, first = tried()
    assert proposing.tell(first, OLD) is Next.ACCEPT
    assert proposing.sum == 6
    assert integer_of_body(rec.body_of(proposing.proposal.record)) == 6


def test_a_first_try_that_others_went_on_from_counts_once_however_many_they_were():
    proposing, _ = tried()
    ancestry = ancestry_after(ballot_at(4), ancestry_after(rec.stamp_of(OLD), b""))
    for reading in (5, 6):
        ancestry = ancestry_after(ballot_at(reading, 2), ancestry)
    assert proposing.tell(OLD, record_at(7, boot=2, value=9), ancestry=ancestry) is Next.ACCEPT
    assert proposing.sum == 6, "as it was then"
    assert integer_of_body(rec.body_of(proposing.proposal.record)) == 9


def test_a_first_try_that_others_left_aside_is_repeated():
    proposing, _ = tried()
    ancestry = ancestry_after(rec.stamp_of(OLD), ancestry_after(b"", b""))
    assert proposing.tell(OLD, record_at(7, boot=2, value=9), ancestry=ancestry) is Next.ACCEPT
    assert proposing.sum == 10


def test_where_nobody_remembers_nobody_knows():
    """A newer record without an ancestry cannot tell whether the first try took effect."""
    proposing, _ = tried()
    assert proposing.tell(OLD, record_at(7, boot=2, value=9)) is Next.UNKNOWN
