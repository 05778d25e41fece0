"""The proposer's half of CASPaxos: executes steps on one key and gets their record chosen.

A proposal is a pure state machine, the counterpart of `acceptor`. It takes the owners' answers and
decides what to do next (`Next`). It uses neither timers nor the network.

* **Look.** Steps that would write nothing need no ballot. If a quorum holds the same record and
  none of those owners has promised a higher ballot, that record is the newest chosen one.
* **Prepare, accept.** All other steps use both phases, as described in `acceptor`. If they turn out
  to write nothing, the newest record is rewritten under the new ballot, keeping its value's stamp
  (`record.rewritten_as`). This ensures that the record is chosen and that no promise stays open.
* **Seal.** Steps that find an expired value record that fact, once (`storage.sealing`). A read can
  use anyone's seal, so it gives way to another proposer, and keeps looking until that one is done.

**A failed attempt may still succeed later.** Even if no quorum accepted a proposed record, some
owner may have, and the next proposer may build on it. The outcome of the first attempt must
therefore be known before the steps are executed again. The next prepare reveals it:

* If the newest record is the proposed one or a descendant (`ancestry`), it is rewritten, and the
  steps keep their earlier results.
* Otherwise the steps are executed again on the newest record. An owner may still hold the record
  proposed earlier, but neither record is an ancestor of the other, so only one can be chosen.
* If no owner remembers the newest record's ancestry, the outcome is `UNKNOWN`.

A step may also have been tried as an ordinary write before an owner reported that its key is a
register (`AtomicStep.tried`). The outcome of that write is looked up in the same way, separately
for each step. If the register was derived from a newer ordinary record, the owners are asked
whether they ever held that write (`WriteKind.RECOUNT`).
"""

import enum
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Final, TypeAlias

import attrs

from cluster.core.owners.joint_quorum import JointQuorum
from cluster.core.owners.tally import QuorumAnswer, QuorumTally
from cluster.core.replicator.paxos.acceptor import STRIDE
from cluster.core.replicator.paxos.ancestry import (
    UNKNOWN,
    adopting,
    ancestry_after,
    expiry_note,
    is_replaced,
    lacks_touch,
    latest_of,
    ordinary_of,
)
from cluster.core.replicator.paxos.atomic import ENDINGS, Act, AtomicStep, StepResult, execute_steps
from cluster.core.storage import record as rec
from cluster.core.storage.clock import boot_of, hlc_of, is_ballot, wall_ms_of
from cluster.core.storage.memory.watermarks import is_watermark
from cluster.core.storage.sealing import is_seal, is_unsealed, is_unsealed_register, seal
from cluster.core.types import MS_PER_S, SUCCESSOR_MAX_MS, BootId, NodeId, Stamp

NOTHING: Final = b""


class Next(enum.Enum):
    """What a proposal has to do next."""

    WAIT = "wait"
    """Wait for more answers."""
    DONE = "done"
    """Report the results."""
    ACCEPT = "accept"
    """Ask the owners to accept `record`."""
    PREPARE = "prepare"
    """Prepare a new ballot immediately."""
    AGAIN = "again"
    """Back off because another proposer is active, then prepare a ballot above `blocked_by`."""
    LOOK = "look"
    """Look again after a short pause, because another proposer should finish soon."""
    GIVE_WAY = "give way"
    """Look again after a longer pause, while another proposer replaces the expired value."""
    READ = "read"
    """Do an ordinary read, because the owners differ and none of them holds a register."""
    UNKNOWN = "unknown"
    """Report that the steps may or may not have taken effect."""


@attrs.define(unsafe_hash=True)  # a frozen class takes three times as long to instantiate
class OwnerAnswer:
    """One owner's answer about the key; see `paxos.RegisterPromise`."""

    promised: Stamp
    record: bytes
    ancestry: bytes
    given_up: Stamp = NOTHING
    """The key's retired ballot (`storage.retired_registers`). Only the local answer sets it."""


Results: TypeAlias = Sequence[tuple[AtomicStep, StepResult]]


class Proposal:
    """A batch of steps on one key, and the state of the attempts to get their record chosen."""

    __slots__ = (
        "_has_ordinary_attempts",
        "_looks",
        "_lost_ballot",
        "_need",
        "_reaches_boot",
        "_tried",
        "accepted",
        "ancestry",
        "ballot",
        "blocked_by",
        "is_contended",
        "joint",
        "key",
        "listens",
        "owners",
        "reads_expired",
        "record",
        "refusal_codes",
        "refused",
        "results",
        "steps",
        "told",
    )

    def __init__(
        self,
        key: bytes,
        owners: tuple[NodeId, ...],
        quorum: int,
        steps: list[AtomicStep],
        joint: JointQuorum | None = None,
        reaches_boot: Callable[[BootId], bool] = lambda _: True,
    ) -> None:
        """Start with a look; `prepare` or `propose` turn it into an attempt to write."""
        self._reaches_boot: Final = reaches_boot
        """Returns whether a boot belongs to a reachable peer. Reads give way only to those."""
        self.key: Final = key
        self.steps = steps
        self.set_owners(owners, quorum, joint)
        self.ballot: Stamp = NOTHING
        """The current attempt's ballot, or empty during a look."""
        self.record: bytes = NOTHING
        """The record to be accepted, or empty until it has been computed."""
        self.ancestry: bytes = NOTHING
        """The ancestry of `record`."""
        self.results: Results = ()
        self.told: QuorumTally[OwnerAnswer] = QuorumTally()
        """The answers to the current look or prepare."""
        self.accepted: QuorumTally[None] = QuorumTally()
        self.refused: set[NodeId] = set()
        """The owners at which a higher ballot blocks this attempt."""
        self.is_contended = False
        """Whether another coordinator wrote the key so recently that its successor is usable."""
        self.blocked_by: Stamp = NOTHING
        """The highest ballot that has blocked an attempt."""
        self.listens = True
        """Whether answers count. False during a pause, and once the proposal has ended."""
        self._has_ordinary_attempts = bool([step for step in steps if step.tried])
        """Whether any step was first tried at another level."""
        self._tried: dict[Stamp, Results] = {}
        """The step results of each attempt that proposed a record, by ballot."""
        self._looks = 0
        self.reads_expired = False
        """Whether all steps are reads, and the newest record seen is an expired register."""
        self._lost_ballot: Stamp = NOTHING
        """The ballot of the last attempt that was abandoned in favour of a look."""
        self.refusal_codes: Mapping[NodeId, int] = {}
        """The refusals in this proposal's latest round, by node. The round updates the mapping."""

    def set_owners(
        self, owners: tuple[NodeId, ...], quorum: int, joint: JointQuorum | None
    ) -> None:
        """Use these owners from the next attempt on.

        Args:
            owners: the key's owners.
            quorum: how many of them must answer.
            joint: the joint quorum that is also needed during a ring change, otherwise None.
        """
        self.owners = owners
        self._need = quorum
        self.joint = joint

    def may_have_happened(self, step: AtomicStep) -> bool:
        """Return whether an owner may have accepted a step's write."""
        return bool(self._tried or step.tried)

    @property
    def answers(self) -> int:
        """The number of owners that have answered in the current phase."""
        return len(self.accepted if self.record else self.told)

    @property
    def awaited(self) -> list[NodeId]:
        """The owners that have not answered in the current phase."""
        answers = self.accepted if self.record else self.told
        return [node for node in self.owners if node not in answers]

    @property
    def is_chosen(self) -> bool:
        """Whether a quorum has accepted the record."""
        return self.accepted.is_quorum(self._need, self.joint)

    @property
    def held(self) -> dict[NodeId, OwnerAnswer]:
        """Each owner's answer to the current look or prepare."""
        return {node: answer.content for node, answer in self.told.items()}

    def _is_enough(self, nodes: Collection[NodeId]) -> bool:
        """Whether these owners would be a quorum for this attempt."""
        answers = self.accepted if self.record else self.told
        return answers.is_quorum(self._need, self.joint, nodes)

    def would_write(self, held: bytes, wall_ms: int) -> bool:
        """Return whether the steps would write anything if `held` were the newest record."""
        record, _ = self._execute(held, _ANY_BALLOT, wall_ms)
        return record is not None

    def note_newest(self, record: bytes, wall_ms: int) -> None:
        """Update `reads_expired` from the newest known record, which may be empty."""
        self.reads_expired = (
            bool(record)
            and all(step.act is Act.GET for step in self.steps)
            and (is_seal(record) or is_unsealed_register(record, wall_ms))
        )

    @property
    def patience_s(self) -> float:
        """How old another proposer's ballot must be before these reads stop giving way to it."""
        timeout_s = min(step.request.deadline - step.request.started for step in self.steps)
        return min(GIVE_WAY_MAX_S, timeout_s / 2)

    def gives_way_to(self, promised: Stamp, wall_ms: int) -> bool:
        """Return whether to leave the seal to the proposer of `promised`, which may be active."""
        if not self.reads_expired or promised <= max(self.ballot, self._lost_ballot):
            return False
        age_ms = abs(wall_ms - wall_ms_of(promised))
        has_patience = age_ms < MS_PER_S * self.patience_s and self._looks < GIVE_WAY_LOOKS_MAX
        return has_patience and self._reaches_boot(boot_of(promised))

    # ------------------------------------------------------------------ attempts

    def prepare(self, ballot: Stamp) -> None:
        """Start a new attempt that asks for promises."""
        self.ballot = ballot
        self.record = NOTHING
        self._ask()

    def look(self) -> None:
        """Ask the owners again which records they hold."""
        if self.ballot:  # a reader abandons its attempt, and leaves the seal to another proposer
            assert self.reads_expired, "only a prepare shows the outcome of a write"
            self._lost_ballot = self.ballot
            self.ballot = NOTHING
            self.record = NOTHING
        self._looks += 1
        self._ask()

    def _ask(self) -> None:
        """Discard the answers to the previous attempt, and start accepting new ones."""
        self.told = QuorumTally()
        self.accepted = QuorumTally()
        self.refused = set()
        self.listens = True

    def propose(self, ballot: Stamp, held: bytes, ancestry: bytes, wall_ms: int) -> bool:
        """Propose the next record under a successor ballot, without a prepare.

        Args:
            ballot: the successor ballot of `held`.
            held: the newest record, which this node wrote and a quorum accepted.
            ancestry: the next record's ancestry.
            wall_ms: the wall clock, used to decide what has expired.

        Returns:
            False if the steps write nothing.
        """
        record, results = self._execute(held, ballot, wall_ms, ancestry)
        if record is None:
            return False
        self.ballot = ballot
        self._write(record, ancestry, results)
        return True

    def _write(self, record: bytes, ancestry: bytes, results: Results) -> Next:
        """Set the record that the owners will be asked to accept under the current ballot."""
        if self._has_ordinary_attempts:
            # Late ordinary writes that the record adopts become its ancestors.
            adopted = [
                step.tried[-1] for step, result in results if step.act is Act.ADOPT and result.stamp
            ]
            ancestry = adopting(ancestry, adopted) if adopted else ancestry
        self.record = record
        self.ancestry = ancestry
        self.results = results
        self._tried[self.ballot] = results
        return Next.ACCEPT

    # ------------------------------------------------------------------ answers

    def on_answer(self, answer: QuorumAnswer[OwnerAnswer]) -> None:
        """Record an owner's answer to the look or prepare."""
        if self.ballot and answer.content.promised > self.ballot:
            self.refuse(answer.node, answer.content.promised)
        else:
            self.told.add(answer)

    def refuse(self, node: NodeId, against: Stamp) -> None:
        """Record that an owner has blocked this attempt with a higher ballot."""
        self.refused.add(node)
        self.blocked_by = max(self.blocked_by, against)

    def void(self, node: NodeId, boot: BootId) -> bool:
        """Drop the node's answers from boots before `boot`. Return whether there were any."""
        return self.told.void(node, boot) | self.accepted.void(node, boot)

    def next(self, wall_ms: int, *, is_all: bool) -> Next:
        """Decide what the proposal must do next.

        Args:
            wall_ms: the wall clock, used to decide what has expired.
            is_all: whether no more answers are expected soon.
        """
        if not self.listens:
            return Next.WAIT
        answers = self.accepted if self.record else self.told
        if len(answers) < self._need or not answers.is_quorum(self._need, self.joint):
            # The attempt has failed if an owner has refused it and the rest cannot form a quorum.
            possible = () if is_all else {*self.owners} - self.refused
            is_lost = bool(self.refused) and not self._is_enough(possible)
            return Next.AGAIN if is_lost else Next.WAIT
        if self.record:
            return Next.DONE
        newest = max(told.content.record for told in self.told.values())
        if not self.ballot:
            return self._looked(newest, wall_ms, is_all=is_all)
        return self._prepared(newest, wall_ms)

    # ------------------------------------------------------------------ decisions

    def _voted(self, newest: bytes) -> bytes | None:
        """Return the record that a quorum votes for (empty if absent), or None without a quorum.

        An owner votes for the record that it holds, unless it has promised a higher ballot. The
        result is the newest record that had been chosen when the owners were asked. A higher record
        at another owner may have been chosen since, but not before.

        If this node has retired the newest record's register, then every owner has held that record
        or nothing, and the record is expired or a tombstone. An owner without a record therefore
        votes for it too.
        """
        answers = self.held
        is_given_up = any(told.given_up >= rec.stamp_of(newest) for told in answers.values())
        # The version for which an owner without a record votes.
        absent_version = (
            rec.version(newest) if newest and is_ballot(newest) and is_given_up else NOTHING
        )
        votes: dict[bytes, dict[NodeId, bytes]] = {}
        for node, told in answers.items():
            if not told.promised:
                version = rec.version(told.record) if told.record else absent_version
                votes.setdefault(version, {})[node] = told.record
        for records_by_voter in votes.values():
            if self._is_enough(records_by_voter):
                return max(records_by_voter.values())
        return None

    def _looked(self, newest: bytes, wall_ms: int, *, is_all: bool) -> Next:
        """Decide what to do after a quorum has answered a look. `newest` is the highest record.

        The look suffices if a quorum votes for one record, and the steps would not change it.
        """
        if any(step.tried and (step.act in ENDINGS or step.act is Act.ADD) for step in self.steps):
            return Next.PREPARE  # only the ancestry shows whether the earlier attempt took effect
        voted = self._voted(newest)
        if voted is not None:
            record, self.results = self._execute(voted, _ANY_BALLOT, wall_ms)
            # A record below the abandoned ballot would leave that ballot's promises open.
            if record is None and voted >= self._lost_ballot:
                return Next.DONE
        elif not is_all:
            return Next.WAIT  # more answers may still form a quorum for one record
        self.note_newest(newest, wall_ms)
        if self.gives_way_to(max(told.promised for told in self.held.values()), wall_ms):
            return Next.GIVE_WAY
        if self.reads_expired and not is_seal(newest):
            return Next.PREPARE  # to write the seal
        if voted is not None or any(step.act is not Act.GET for step in self.steps):
            return Next.PREPARE  # the steps write, or may have to
        # All steps are reads, and the owners disagree. For a register, an active writer may finish
        # soon. Any other key is read as at QUORUM, unless a ballot has already blocked such a read.
        if any(told.promised for told in self.held.values()) or (newest and is_ballot(newest)):
            return Next.LOOK if self._looks < LOOKS_MAX else Next.PREPARE
        return Next.PREPARE if any(step.is_blocked for step in self.steps) else Next.READ

    def _prepared(self, newest: bytes, wall_ms: int) -> Next:
        """Derive the record to propose from `newest`, now that a quorum has promised the ballot.

        If the ancestry shows that an earlier attempt took effect, the steps keep that attempt's
        results and are not executed again.
        """
        stamp = rec.stamp_of(newest)
        if newest and hlc_of(stamp) > hlc_of(self.ballot) - STRIDE:
            return Next.PREPARE  # the ballot must be at least `STRIDE` readings later
        if newest and is_ballot(newest) and boot_of(stamp) != boot_of(self.ballot):
            age_ms = wall_ms - (wall_ms_of(stamp))  # another coordinator wrote it
            self.is_contended = age_ms <= SUCCESSOR_MAX_MS
        # An owner that received the record as a copy does not know its ancestry, but another may.
        known = max(t.ancestry for t in self.held.values() if rec.stamp_of(t.record) == stamp)
        ancestry = ancestry_after(stamp, known)
        if newest and not is_ballot(newest) and rec.expiry_of(newest):
            # A touch keeps the stamp, so only this note shows whether the register includes it.
            ancestry += expiry_note(stamp, rec.expiry_of(newest))
        if self._tried:
            happened = latest_of(self._tried, ancestry)
            if happened:  # the ballot of the attempt that took effect
                return self._write(
                    rec.rewritten_as(newest, self.ballot), ancestry, self._tried[happened]
                )
            if happened is not None:  # `UNKNOWN`: the ancestry does not go back far enough
                return Next.UNKNOWN
        record, results = self._execute(newest, self.ballot, wall_ms, ancestry)
        if record is None:  # write anyway, to clear the open promises
            record = rec.rewritten_as(newest, self.ballot) if newest else rec.absent(self.ballot)
        return self._write(record, ancestry, results)

    def _execute(
        self, held: bytes, ballot: Stamp, wall_ms: int, ancestry: bytes | None = None
    ) -> tuple[bytes | None, Results]:
        """Execute the steps on a record.

        Args:
            held: the record, or empty if there is none.
            ballot: the ballot of the record that the steps write.
            wall_ms: the wall clock, used to decide what has expired.
            ancestry: the new record's ancestry, or None for a dry run.

        Returns:
            The same as `atomic.execute_steps`.
        """
        steps = self.steps = [step for step in self.steps if step.open]
        earlier_results: Results = ()  # results of steps that must not run again
        if self._has_ordinary_attempts and ancestry is not None:
            earlier_results = _done_before(steps, rec.stamp_of(held), ancestry)
            not_to_repeat = {step for step, _ in earlier_results}
            steps = [step for step in steps if step not in not_to_repeat]
        record, results = execute_steps(steps, held or None, ballot, wall_ms)
        # If the last step writes nothing and finds the value expired, write a seal instead. This
        # includes a value that an earlier step has just written with an expiry in the past.
        is_read_last = True
        if record is not None:
            _, last_result = results[-1]
            is_read_last = not last_result.stamp
        if is_read_last and self._must_seal(record or held, wall_ms):
            record = seal(ballot, rec.expiry_of(record or held))
            _show_seal(results, record)
        return record, [*earlier_results, *results] if earlier_results else results

    def _must_seal(self, held: bytes, wall_ms: int) -> bool:
        """Return whether the steps rely on an expiry that a concurrent touch could still undo."""
        if not held or is_watermark(held) or not is_unsealed(held, wall_ms):
            return False
        return is_ballot(held) or any(step.act is not Act.GET for step in self.steps)


def _show_seal(results: Results, sealed: bytes) -> None:
    """Put the seal into the results of the steps after the last write, which found no value."""
    for step, result in reversed(results):
        if result.stamp:
            return
        if step.act is not Act.COMMAND:  # a command's record holds its replies
            result.record = sealed


def _done_before(steps: Sequence[AtomicStep], newest: Stamp, ancestry: bytes) -> Results:
    """Return the results of steps that took effect at another level, or may have.

    `newest` is the newest record's stamp, and `ancestry` is that of the record to be derived from
    it. Steps that are missing from the result must still be executed.
    """
    found: list[tuple[AtomicStep, StepResult]] = []
    continued = {stamp for step in steps if step.act in _REWRITING for stamp in step.tried}
    for step in steps:
        if not step.tried:
            continue
        is_left_to_other_step = step.act is Act.ADOPT and step.tried[-1] in continued
        was_replaced = is_replaced(step.tried[-1], ancestry)
        if is_left_to_other_step or (step.act in _YIELDING and was_replaced):
            found.append((step, StepResult(NOTHING, record=None)))  # nothing left to do
            continue
        if step.act is Act.TOUCH and lacks_touch(step.tried[-1], step.expiry_ms, ancestry):
            continue  # the register has the value, but not the new expiry
        stamp = ordinary_of(step.tried, newest, ancestry)
        if stamp:  # it took effect under this stamp
            found.append((step, StepResult(stamp, record=None)))
        elif stamp == UNKNOWN:
            unknown = StepResult(NOTHING, record=None, is_unknown=True, needs_recount=was_replaced)
            found.append((step, unknown))
    return found


_REWRITING: Final = frozenset((Act.SET, Act.DELETE))
"""Steps that continue an ordinary write, which makes an `ADOPT` of that write unnecessary."""

_YIELDING: Final = ENDINGS | {Act.ADOPT, Act.ADD}
"""Steps that have no effect if a newer ordinary write has replaced their earlier attempt."""

LOOKS_MAX: Final = 2
"""How many times a reader repeats its look before it prepares, which blocks any active writer."""

GIVE_WAY_MAX_S: Final = 1.0
GIVE_WAY_LOOKS_MAX: Final = 10
"""A reader of an expired register stops giving way when the other ballot's age reaches
`GIVE_WAY_MAX_S` or half the read's timeout, or after `GIVE_WAY_LOOKS_MAX` looks. The other proposer
may have failed.
"""

_ANY_BALLOT: Final = b"\xff" * 16
"""A placeholder ballot for dry runs of steps."""
