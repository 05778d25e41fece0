"""Records the outcomes of steps in their requests, and closes the steps.

A step that times out before it is proposed has had no effect, unless it was first tried as an
ordinary write. A write that times out later has an unknown outcome, because it may still be chosen.

If another coordinator could still have used its successor ballot for a key, the reply marks the key
as `contended`, except in an `AtomicReply`, which has no such field. The client can then send its
requests for that key to the same node as other clients.
"""

from typing import Final

from cluster.core.messages.operations import FailureCode, Origin
from cluster.core.rare_branches import Rare, reach
from cluster.core.replicator.common.counters import Counters
from cluster.core.replicator.common.request import PendingRequest, RequestPart, RequestStage
from cluster.core.replicator.paxos.atomic import NO_ROOM, Act, AtomicStep, StepResult
from cluster.core.replicator.paxos.follow_ups import FollowUp
from cluster.core.replicator.paxos.open_steps import OpenSteps
from cluster.core.replicator.paxos.proposal import Proposal
from cluster.core.replicator.replication.follow_ups import (
    Agenda,
    PushRecords,
    ReadAgain,
    WriteAgain,
)
from cluster.core.replicator.replication.rounds import unanswered
from cluster.core.replicator.replication.verdict import WriteKind
from cluster.core.storage import claims
from cluster.core.storage import record as rec
from cluster.core.storage.clock import HybridClock
from cluster.core.storage.memory.watermarks import is_watermark
from cluster.core.telemetry.client_failures import CONTENDED
from cluster.core.types import Level

_RETURN_A_RECORD: Final = frozenset((Act.TOUCH, Act.UPDATE, Act.INCREMENT, Act.COMMAND, Act.CLAIM))
"""Steps that return a record even when they write: the new record, or the command replies."""

_UNKNOWN: Final = "it may or may not have taken effect: read it back before you do it again"


class StepOutcomes:
    """Ends steps with a result or a failure, or hands them back to quorum reads and writes."""

    def __init__(
        self,
        clock: HybridClock,
        counters: Counters,
        open_steps: OpenSteps,
        agenda: Agenda[FollowUp],
    ) -> None:
        self._clock: Final = clock
        self._counters: Final = counters
        self._open_steps: Final = open_steps
        self._agenda: Final = agenda

    # ------------------------------------------------------------------ results

    def report_results(self, proposal: Proposal) -> None:
        """Give each step of a completed proposal its result, unless the step has timed out."""
        if proposal.is_contended:
            self._counters.register_contended += 1
            for step in proposal.steps:
                step.request.contended.append(step.index)
        for step, result in proposal.results:
            if step.open:
                self._report_result(proposal, step, result)
            if step.act is Act.CLAIM and proposal.ballot and not result.stamp:
                # The claim was not made. Two claims of a key must not be stamped in the same
                # millisecond, so advance the clock to a reading at which the next claim can
                # succeed.
                self._clock.advance_to(claims.next_reading(proposal.ballot))

    def _report_result(self, proposal: Proposal, step: AtomicStep, result: StepResult) -> None:
        """End an open step according to its result."""
        if result.needs_recount:
            self._recount(step)
        elif result.is_unknown:
            self._counters.register_unknown += 1
            self.fail_as_unknown(proposal, step)
        elif result.problem == NO_ROOM and step.room is not None:
            self._fail(step, FailureCode.FULL, step.room.refuse(step.request.keys[step.index]))
        elif result.problem:
            _note_owners(proposal, step.request)
            self._fail(step, FailureCode.WRONG_VALUE, f"{result.problem}; nothing was changed")
        else:
            self._report_success(proposal, step, result)

    def _report_success(self, proposal: Proposal, step: AtomicStep, result: StepResult) -> None:
        """Record what a step has read and written. A write at ALL then waits for all owners."""
        request = step.request
        _note_record(step, result)
        if result.stamp:
            if request.level == Level.LINEARIZABLE:  # other levels share a stamp across keys
                request.stamp = result.stamp
            if request.restamped is None:
                request.restamped = {}
            request.restamped[step.index] = result.stamp
        elif request.restamped and request.stage is RequestStage.FILLING:
            request.restamped.pop(step.index, None)  # another write came first
        _note_owners(proposal, request)
        have_all_accepted = len(proposal.accepted) == len(proposal.owners)
        if request.level == Level.ALL and result.stamp and not have_all_accepted:
            self._bring_to_all(proposal, step)
        else:
            self._open_steps.close(step)

    # ------------------------------------------------------------------ other levels

    def read_normally(self, proposal: Proposal) -> None:
        """Continue a proposal's reads as at QUORUM, because its key is not a register."""
        for step in proposal.steps:
            if step.open:
                self._agenda.append(ReadAgain(step.request, step.index, step.request.refusers))
                self._open_steps.close(step)

    def _recount(self, step: AtomicStep) -> None:
        """Resend a set or delete to the owners, to find out whether they ever held it.

        The step was first tried as an ordinary write, and the register was derived from a newer
        record. Now that the register is chosen, the quorum rules can decide whether it took effect.
        """
        assert step.act in (Act.SET, Act.DELETE), "other steps yield to a newer record"
        stamp = step.tried[-1]
        guess = rec.make(stamp, step.body, step.expiry_ms) if step.body else rec.tombstone(stamp)
        reach(Rare.GUESS_RECOUNTED)
        records = {step.index: guess}
        self._agenda.append(
            WriteAgain(step.request, records, WriteKind.RECOUNT, Origin.CLIENT, may_mix=False)
        )
        self._open_steps.close(step)

    def _bring_to_all(self, proposal: Proposal, step: AtomicStep) -> None:
        """Push the chosen record of a write at ALL to every owner, and wait for their acks."""
        self._open_steps.release(step)
        joint = proposal.joint and proposal.joint.at_level(Level.ALL)
        push = PushRecords(
            proposal.owners,
            [proposal.key],
            [proposal.record],
            step.request.deadline,
            need=joint.need if joint else len(proposal.owners),
            acked=proposal.accepted.values(),
            parts=[RequestPart(step.request, start=0, indices=(step.index,))],
            joint=joint,
        )
        self._agenda.append(push)

    # ------------------------------------------------------------------ failures

    def fail_as_unknown(self, proposal: Proposal, step: AtomicStep) -> None:
        """Fail a step that may or may not have taken effect."""
        _note_owners(proposal, step.request)
        self._fail(step, FailureCode.TIMEOUT, _UNKNOWN)

    def time_out_waiting(self, step: AtomicStep) -> None:
        """Fail a step that timed out while it was still queued."""
        if step.tried:  # an owner may have stored it as an ordinary write
            self._fail(step, FailureCode.TIMEOUT, _UNKNOWN)
        else:
            self._fail(step, FailureCode.UNAVAILABLE, CONTENDED)

    def time_out_proposed(self, proposal: Proposal, step: AtomicStep) -> None:
        """Fail a step that timed out in a proposal, naming the owners that did not answer."""
        codes = proposal.refusal_codes
        refused = {node: codes[node] for node in proposal.owners if node in codes}
        missing = unanswered(proposal.awaited, refused)
        text = f"{proposal.answers} of {len(proposal.owners)} replicas answered in time{missing}; "
        _note_owners(proposal, step.request)
        if step.act is Act.GET:
            self._fail(step, FailureCode.TIMEOUT, text + "try again")
        elif proposal.may_have_happened(step):
            self._fail(step, FailureCode.TIMEOUT, text + _UNKNOWN)
        else:
            self._fail(step, FailureCode.UNAVAILABLE, text + "nothing was done")

    def _fail(self, step: AtomicStep, code: FailureCode, text: str) -> None:
        """Fail an open step's key, and close the step."""
        request = step.request
        request.fail((step.index,), code, f"{request.verb} at {request.level_name}: {text}")
        self._open_steps.close(step)


def _note_owners(proposal: Proposal, request: PendingRequest) -> None:
    """Record in a request how many owners its proposal has, and how many have answered."""
    request.asked = len(proposal.owners)
    request.answered = max(request.answered, proposal.answers)


def _note_record(step: AtomicStep, result: StepResult) -> None:
    """Store in a step's request the record that its reply needs."""
    request = step.request
    # A touch or expire at another level has already read a record in its first stage.
    was_read = (
        request.stage is RequestStage.WRITING_EXPIRIES and request.records[step.index] is not None
    )
    if was_read and _has_come_too_late(result):
        # The reply must show that the value is gone, and must not include a stamp for it.
        was_read = False
        (request.restamped or {}).pop(step.index, None)
    # If the step wrote, only some acts return a record. Otherwise the step returns the record that
    # it found, unless the request has already read one.
    needs_record = step.act in _RETURN_A_RECORD if result.stamp else not was_read
    if needs_record:
        is_absent = result.record is None or is_watermark(result.record)
        request.records[step.index] = None if is_absent else result.record


def _has_come_too_late(result: StepResult) -> bool:
    """Return whether the value that a touch or expire read was gone before it got its expiry."""
    found = result.record
    return not result.stamp and found is not None and not rec.flags_of(found) & rec.ENCODING_MASK
