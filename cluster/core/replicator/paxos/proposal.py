"""The proposer's half of CASPaxos: executes steps on one key and gets their record chosen.

A proposal is a pure state machine, the counterpart of `acceptor`: it takes the answers of owners
and decides what to do next (`Next`). It uses neither timers nor network.

* **Look.** Steps that would write nothing need no ballot. If a quorum holds the same record and
  none of these owners has promised a higher ballot, that record is the newest that was chosen.
* **Prepare, accept** for all other steps, as in `acceptor`. If the steps write nothing after all,
  the newest record is written again, under the new ballot and with the stamp that its value has
  (`record.rewritten_as`). So the record is certainly chosen, and no promise stays open.
* **Seal.** Steps that find the value expired write that down, once (`storage.sealing`). Any seal
  will do for a read, so it gives way to another proposer, and looks until that one has finished.

**An attempt that failed may succeed later.** If no quorum accepted a proposed record, some owner
may still have done so, and the next proposer may find that record and make its own from it. So
before steps are executed a second time, the outcome of the first attempt must be known. The next
prepare shows it:

* The newest record is the proposed one, or descends from it (`ancestry`): it is written again, and
  the steps have the results that they had.
* The newest record is neither. Then the steps are executed again, on that record. An owner may
  still hold the record proposed before, but it and the new one exclude each other: neither is an
  ancestor of the other, and one of them will be chosen.
* No owner remembers the ancestry of the newest record: `UNKNOWN`.

A step may also have been tried as an ordinary write, before an owner reported that its key is a
register (`AtomicStep.tried`). The outcome of that write is looked up in the same way, for each step
by itself. If the register was made from a newer ordinary record, the owners are asked whether they
have held that write (`WriteKind.RECOUNT`).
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
    """Prepare a new ballot at once."""
    AGAIN = "again"
    """Prepare a ballot above `blocked_by`, after a pause: another proposer is active."""
    LOOK = "look"
    """Look again after a short pause: another proposer is active, and will finish soon."""
    GIVE_WAY = "give way"
    """Look again after a longer pause: another proposer is about to replace the expired value."""
    READ = "read"
    """Do an ordinary read: owners differ, and none holds a record of level LINEARIZABLE."""
    UNKNOWN = "unknown"
    """Report that it is unknown whether the steps were done."""


@attrs.define(unsafe_hash=True)  # frozen ones take three times as long to make
class OwnerAnswer:
    """One owner's answer about the key; see `paxos.RegisterPromise`."""

    promised: Stamp
    record: bytes
    ancestry: bytes
    given_up: Stamp = NOTHING
    """Ballot of the key's retired register (`storage.retired_registers`); known only here."""


Results: TypeAlias = Sequence[tuple[AtomicStep, StepResult]]


class Proposal:
    """Steps on one key, until their record is chosen."""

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
        """Whether a boot is that of a reachable peer. Reads give way to no other proposer."""
        self.key: Final = key
        self.steps = steps
        self.set_owners(owners, quorum, joint)
        self.ballot: Stamp = NOTHING
        """The ballot of this attempt; empty while it only looks."""
        self.record: bytes = NOTHING
        """The record to be accepted; empty until it is made."""
        self.ancestry: bytes = NOTHING
        """The ancestry of `record`."""
        self.results: Results = ()
        self.told: QuorumTally[OwnerAnswer] = QuorumTally()
        """The answers to the look or the prepare of this attempt."""
        self.accepted: QuorumTally[None] = QuorumTally()
        self.refused: set[NodeId] = set()
        """The owners at which a higher ballot blocks this attempt."""
        self.is_contended = False
        """Whether another coordinator wrote the key so recently that it could do so again without a
        prepare."""
        self.blocked_by: Stamp = NOTHING
        """The highest ballot that blocked this attempt."""
        self.listens = True
        """Whether answers count; not during a pause, nor once the proposal is complete."""
        self._has_ordinary_attempts = bool([step for step in steps if step.tried])
        """Whether steps were tried at another level before."""
        self._tried: dict[Stamp, Results] = {}
        """Results of the steps, by the ballot under which they were proposed."""
        self._looks = 0
        self.reads_expired = False
        """Whether all steps are reads, and the newest record seen is an expired register."""
        self._lost_ballot: Stamp = NOTHING
        """The ballot of the last attempt that was given up for a look."""
        self.refusal_codes: Mapping[NodeId, int] = {}
        """Why nodes refuse to answer the latest round of this proposal; the round updates it."""

    def set_owners(
        self, owners: tuple[NodeId, ...], quorum: int, joint: JointQuorum | None
    ) -> None:
        """Use these owners from the next attempt on.

        Args:
            owners: of the key.
            quorum: how many of them have to answer.
            joint: the quorums that are also needed while the owners change; None if they do not
                change.
        """
        self.owners = owners
        self._need = quorum
        self.joint = joint

    def may_have_happened(self, step: AtomicStep) -> bool:
        """Whether an owner may have accepted what a step writes."""
        return bool(self._tried or step.tried)

    @property
    def answers(self) -> int:
        """How many owners have given the answer that this attempt waits for."""
        return len(self.accepted if self.record else self.told)

    @property
    def awaited(self) -> list[NodeId]:
        """The owners that have not given that answer."""
        answers = self.accepted if self.record else self.told
        return [node for node in self.owners if node not in answers]

    @property
    def is_chosen(self) -> bool:
        """Whether a quorum has accepted the record."""
        return self.accepted.is_quorum(self._need, self.joint)

    @property
    def held(self) -> dict[NodeId, OwnerAnswer]:
        """The contents of the answers to the look or the prepare."""
        return {node: answer.content for node, answer in self.told.items()}

    def _is_enough(self, nodes: Collection[NodeId]) -> bool:
        """Whether these owners would be a quorum for this attempt."""
        answers = self.accepted if self.record else self.told
        return answers.is_quorum(self._need, self.joint, nodes)

    def would_write(self, held: bytes, wall_ms: int) -> bool:
        """Whether the steps would write anything if this was the newest record."""
        record, _ = self._execute(held, _ANY_BALLOT, wall_ms)
        return record is not None

    def note_newest(self, record: bytes, wall_ms: int) -> None:
        """Update `reads_expired` by the newest record that is known; empty if there is none."""
        self.reads_expired = (
            bool(record)
            and all(step.act is Act.GET for step in self.steps)
            and (is_seal(record) or is_unsealed_register(record, wall_ms))
        )

    @property
    def patience_s(self) -> float:
        """The age of a ballot at which these reads stop giving way to it."""
        timeout_s = min(step.request.deadline - step.request.started for step in self.steps)
        return min(GIVE_WAY_MAX_S, timeout_s / 2)

    def gives_way_to(self, promised: Stamp, wall_ms: int) -> bool:
        """Whether to leave the seal to the proposer of this ballot, which may still be active."""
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
        if self.ballot:  # a reader gives up its attempt, and leaves the seal to another proposer
            assert self.reads_expired, "only a prepare shows the outcome of a write"
            self._lost_ballot = self.ballot
            self.ballot = NOTHING
            self.record = NOTHING
        self._looks += 1
        self._ask()

    def _ask(self) -> None:
        """Forget the answers to the last attempt, and listen for new ones."""
        self.told = QuorumTally()
        self.accepted = QuorumTally()
        self.refused = set()
        self.listens = True

    def propose(self, ballot: Stamp, held: bytes, ancestry: bytes, wall_ms: int) -> bool:
        """Propose the next record under a successor ballot, without a prepare.

        Args:
            ballot: the successor ballot of the held record.
            held: the newest record, written by this node and chosen.
            ancestry: of the next record.
            wall_ms: decides what has expired.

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
        """Make this the record that the owners are asked to accept under the current ballot."""
        if self._has_ordinary_attempts:
            # Late ordinary writes that the record takes in become its ancestors.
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
        """Register an owner's answer to the look or the prepare."""
        if self.ballot and answer.content.promised > self.ballot:
            self.refuse(answer.node, answer.content.promised)
        else:
            self.told.add(answer)

    def refuse(self, node: NodeId, against: Stamp) -> None:
        """Register that a higher ballot at an owner blocks this attempt."""
        self.refused.add(node)
        self.blocked_by = max(self.blocked_by, against)

    def void(self, node: NodeId, boot: BootId) -> bool:
        """Drop the answer that a node gave before this boot; True if there was one."""
        return self.told.void(node, boot) | self.accepted.void(node, boot)

    def next(self, wall_ms: int, *, is_all: bool) -> Next:
        """Decide what the proposal needs next.

        Args:
            wall_ms: decides what has expired.
            is_all: whether no further answer is expected soon.
        """
        if not self.listens:
            return Next.WAIT
        answers = self.accepted if self.record else self.told
        if len(answers) < self._need or not answers.is_quorum(self._need, self.joint):
            # The attempt is lost if one owner has refused it, and the rest can be no quorum.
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
        """Find the record that a quorum votes for: empty for "absent", None without a quorum.

        An owner votes for the record that it holds, unless it has promised a higher ballot. The
        result is the newest record that was chosen when the owners were asked. A higher record at
        another owner may be chosen by now, but was not chosen before.

        If this node has retired the register of the newest record, then every owner has held that
        record or nothing, and it has expired or is a tombstone. So an owner without a record votes
        for it, too.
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
        """Decide after a quorum has answered a look, in which `newest` is the highest record.

        The look is enough if a quorum votes for one record, on which the steps write nothing.
        """
        if any(step.tried and (step.act in ENDINGS or step.act is Act.ADD) for step in self.steps):
            return Next.PREPARE  # only the ancestry shows whether the earlier attempt took effect
        voted = self._voted(newest)
        if voted is not None:
            record, self.results = self._execute(voted, _ANY_BALLOT, wall_ms)
            # A record below the lost ballot would leave the promises of that ballot open.
            if record is None and voted >= self._lost_ballot:
                return Next.DONE
        elif not is_all:
            return Next.WAIT  # further answers may still make a quorum for one record
        self.note_newest(newest, wall_ms)
        if self.gives_way_to(max(told.promised for told in self.held.values()), wall_ms):
            return Next.GIVE_WAY
        if self.reads_expired and not is_seal(newest):
            return Next.PREPARE  # to write the seal
        if voted is not None or any(step.act is not Act.GET for step in self.steps):
            return Next.PREPARE  # the steps write, or may have to
        # Only reads are left, and the owners disagree. On a register a writer may be active, and
        # finish soon. Any other key is read as at QUORUM, unless a ballot has blocked that before.
        if any(told.promised for told in self.held.values()) or (newest and is_ballot(newest)):
            return Next.LOOK if self._looks < LOOKS_MAX else Next.PREPARE
        return Next.PREPARE if any(step.is_blocked for step in self.steps) else Next.READ

    def _prepared(self, newest: bytes, wall_ms: int) -> Next:
        """Make the record to propose from `newest`, now that a quorum has promised the ballot.

        If the ancestry shows that an earlier attempt took effect, the steps keep its results and
        are not executed again.
        """
        stamp = rec.stamp_of(newest)
        if newest and hlc_of(stamp) > hlc_of(self.ballot) - STRIDE:
            return Next.PREPARE  # the ballot has to be at least `STRIDE` later
        if newest and is_ballot(newest) and boot_of(stamp) != boot_of(self.ballot):
            age_ms = wall_ms - (wall_ms_of(stamp))  # of another coordinator's write
            self.is_contended = age_ms <= SUCCESSOR_MAX_MS
        # An owner that got the record as a copy does not know its ancestry; another one may.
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
            if happened is not None:  # empty: the ancestry does not reach back far enough
                return Next.UNKNOWN
        record, results = self._execute(newest, self.ballot, wall_ms, ancestry)
        if record is None:  # ends the open promises, for readers and other writers
            record = rec.rewritten_as(newest, self.ballot) if newest else rec.absent(self.ballot)
        return self._write(record, ancestry, results)

    def _execute(
        self, held: bytes, ballot: Stamp, wall_ms: int, ancestry: bytes | None = None
    ) -> tuple[bytes | None, Results]:
        """Execute the steps on a record.

        Args:
            held: that record; empty if there is none.
            ballot: of the record that the steps write.
            wall_ms: decides what has expired.
            ancestry: of the record that the steps write; None if they are only tried.

        Returns:
            As `atomic.execute_steps`.
        """
        steps = self.steps = [step for step in self.steps if step.open]
        earlier_results: Results = ()  # of steps that must not be executed a second time
        if self._has_ordinary_attempts and ancestry is not None:
            earlier_results = _done_before(steps, rec.stamp_of(held), ancestry)
            not_to_repeat = {step for step, _ in earlier_results}
            steps = [step for step in steps if step not in not_to_repeat]
        record, results = execute_steps(steps, held or None, ballot, wall_ms)
        # If the last step only reads and finds the value expired, a seal is written instead. That
        # also holds for a value that an earlier step has just written with an expiry in the past.
        is_read_last = True
        if record is not None:
            _, last_result = results[-1]
            is_read_last = not last_result.stamp
        if is_read_last and self._must_seal(record or held, wall_ms):
            record = seal(ballot, rec.expiry_of(record or held))
            _show_seal(results, record)
        return record, [*earlier_results, *results] if earlier_results else results

    def _must_seal(self, held: bytes, wall_ms: int) -> bool:
        """Whether the steps rely on an expiry that a prolongation under way could still undo."""
        if not held or is_watermark(held) or not is_unsealed(held, wall_ms):
            return False
        return is_ballot(held) or any(step.act is not Act.GET for step in self.steps)


def _show_seal(results: Results, sealed: bytes) -> None:
    """Put a seal into the results of the steps after the last write: they found no value."""
    for step, result in reversed(results):
        if result.stamp:
            return
        if step.act is not Act.COMMAND:  # its record holds the answers of the commands
            result.record = sealed


def _done_before(steps: Sequence[AtomicStep], newest: Stamp, ancestry: bytes) -> Results:
    """Results of steps that were done at another level before, or for which that is unknown.

    `newest` is the stamp of the newest record, and `ancestry` that of the record to be made from
    it. Steps without a result here are still to be executed.
    """
    found: list[tuple[AtomicStep, StepResult]] = []
    continued = {stamp for step in steps if step.act in _REWRITING for stamp in step.tried}
    for step in steps:
        if not step.tried:
            continue
        is_left_to_other_step = step.act is Act.ADOPT and step.tried[-1] in continued
        was_replaced = is_replaced(step.tried[-1], ancestry)
        if is_left_to_other_step or (step.act in _YIELDING and was_replaced):
            found.append((step, StepResult(NOTHING, record=None)))  # it has nothing left to do
            continue
        if step.act is Act.TOUCH and lacks_touch(step.tried[-1], step.expiry_ms, ancestry):
            continue  # the register has its value, but not its expiry
        stamp = ordinary_of(step.tried, newest, ancestry)
        if stamp:  # it was done under this stamp
            found.append((step, StepResult(stamp, record=None)))
        elif stamp == UNKNOWN:
            unknown = StepResult(NOTHING, record=None, is_unknown=True, needs_recount=was_replaced)
            found.append((step, unknown))
    return found


_REWRITING: Final = frozenset((Act.SET, Act.DELETE))
"""Steps that continue an ordinary write, so that it need not be adopted beside them."""

_YIELDING: Final = ENDINGS | {Act.ADOPT, Act.ADD}
"""Steps that change nothing if a newer ordinary write has replaced the value that they wrote."""

LOOKS_MAX: Final = 2
"""How often a reader looks again before it prepares, which blocks a writer that is active."""

GIVE_WAY_MAX_S: Final = 1.0
GIVE_WAY_LOOKS_MAX: Final = 10
"""The reader of an expired register stops giving way once the other ballot is this old, or half as
old as the timeout of the read, or after this many looks. The other proposer may have failed."""

_ANY_BALLOT: Final = b"\xff" * 16
"""Stands for the ballot of steps that are only tried."""
