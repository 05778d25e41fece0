"""What clients are told about their steps, without a proposer."""

import pytest

from cluster.core.messages.operations import FailureCode, WriteReply
from cluster.core.owners.tally import QuorumAnswer
from cluster.core.replicator.common.counters import Counters
from cluster.core.replicator.common.request import GET, SET, PendingRequest, RequestStage
from cluster.core.replicator.paxos.atomic import Act, AtomicStep, StepResult
from cluster.core.replicator.paxos.follow_ups import StepDone
from cluster.core.replicator.paxos.open_steps import OpenSteps
from cluster.core.replicator.paxos.outcomes import StepOutcomes
from cluster.core.replicator.paxos.proposal import Proposal
from cluster.core.replicator.replication.follow_ups import ReadAgain
from cluster.core.storage import record as rec
from cluster.core.storage.clock import HybridClock, ballot, stamp
from cluster.core.types import Level

BODY = b"\x01value"
OWNERS = ("n1", "n2", "n3")
BALLOT = ballot(1000, 1)
RECORD = rec.make(BALLOT, BODY)
TRIED = (stamp(900, 1),)


class Proposed:
    """One step in a proposal that some owners have accepted. `replies` go to its client."""

    def __init__(self, act=Act.SET, level=Level.LINEARIZABLE, accepted=OWNERS[:2], tried=()):
        op = GET if act is Act.GET else SET
        request = PendingRequest(
            op, 0, 1, level, 1.0, 0.0, [b"k"], RequestStage.PROPOSING, records=[None]
        )
        self.step = AtomicStep(request, 0, act, BODY if op == SET else b"", tried=tried)
        self.agenda = []
        steps = OpenSteps(self.agenda)
        steps.open([self.step])
        self.proposal = Proposal(b"k", OWNERS, 2, [self.step])
        self.proposal.record = RECORD
        for node in accepted:
            self.proposal.accepted.add(QuorumAnswer(node, 1, 0, None))
        self.outcomes = StepOutcomes(HybridClock(500), Counters(), steps, self.agenda)

    @property
    def replies(self):
        return [each.request.reply(0, 1000) for each in self.agenda if isinstance(each, StepDone)]

    def report(self, result):
        self.proposal.results = [(self.step, result)]
        self.outcomes.report_results(self.proposal)
        return self.replies


@pytest.mark.parametrize(("is_contended", "told"), [(False, []), (True, [0])])
def test_a_chosen_write_reports_its_stamp_its_owners_and_contention(is_contended, told):
    write = Proposed()
    write.proposal.is_contended = is_contended
    assert write.report(StepResult(BALLOT, RECORD)) == [WriteReply(1, BALLOT, [], [], 3, 2, told)]


def test_a_read_gets_the_record_that_it_has_found():
    (reply,) = Proposed(Act.GET).report(StepResult(b"", RECORD))
    assert reply.records == [RECORD]


def test_a_write_at_all_waits_until_the_last_owner_has_it():
    assert Proposed(level=Level.ALL, accepted=OWNERS).report(StepResult(BALLOT, RECORD))
    write = Proposed(level=Level.ALL)
    assert not write.report(StepResult(BALLOT, RECORD))
    (push,) = write.agenda
    assert (push.owners, push.keys, push.records, push.deadline) == (OWNERS, [b"k"], [RECORD], 1.0)
    assert (push.need, [each.node for each in push.acked]) == (3, ["n1", "n2"])


@pytest.mark.parametrize(
    ("result", "code", "text"),
    [
        (StepResult(b"", RECORD, "no integer"), FailureCode.WRONG_VALUE, "nothing was changed"),
        (StepResult(b"", None, is_unknown=True), FailureCode.TIMEOUT, "may or may not"),
    ],
    ids=["wrong value", "unknown"],
)
def test_a_step_without_success_says_whether_it_may_have_taken_effect(result, code, text):
    (reply,) = Proposed().report(result)
    assert reply.code is code
    assert text in reply.message


@pytest.mark.parametrize("is_proposed", [False, True])
@pytest.mark.parametrize(
    ("tried", "code", "text"),
    [((), FailureCode.UNAVAILABLE, "nothing was done"), (TRIED, FailureCode.TIMEOUT, "may or may")],
)
def test_an_overdue_write_is_not_done_only_if_no_owner_can_hold_it(is_proposed, tried, code, text):
    write = Proposed(accepted=(), tried=tried)
    if is_proposed:
        write.outcomes.time_out_proposed(write.proposal, write.step)
    else:
        write.outcomes.time_out_waiting(write.step)
    (reply,) = write.replies
    assert reply.code is code
    assert text in reply.message


def test_a_timeout_names_the_missing_owners_and_a_later_result_is_not_reported():
    read = Proposed(Act.GET, accepted=["n1"])
    read.proposal.refusal_codes = {"n3": FailureCode.OVERLOADED}
    read.outcomes.time_out_proposed(read.proposal, read.step)
    (reply,) = read.report(StepResult(b"", RECORD))
    assert reply.code is FailureCode.TIMEOUT
    assert reply.message == (
        "get at LINEARIZABLE: 1 of 3 replicas answered in time (n2 did not answer) "
        "(n3 refused: OVERLOADED); try again"
    )


def test_a_read_of_a_key_that_is_no_register_goes_on_before_it_is_answered():
    read = Proposed(Act.GET)
    read.outcomes.read_normally(read.proposal)
    request = read.step.request
    assert read.agenda == [ReadAgain(request, 0, ()), StepDone(request)]
    assert not read.step.open
