"""The queue of steps for each key, and the key's current phase.

A key has at most one proposal in progress. Steps that arrive in the meantime share the next
proposal, so concurrent changes to a hot key cost one round of messages in total, not one each.

    from             by                                       to
    no queue         `add`                                    READY
    READY            `take_steps` finds no place for a seal   AWAITS_PLACE
    AWAITS_PLACE     a place is free, or `add`                READY
    READY            `take_steps` finds no open step          no queue
    READY            `take_steps`, then `begin`               ASKING
    ASKING           `pause`                                  PAUSED
    PAUSED           `resume_due`                             ASKING
    ASKING, PAUSED   `end`                                    READY if steps wait, else no queue

A read of an expired register must write a *seal*. To limit how many keys do this concurrently, each
needs a *place* (`SealingPlaces`).
"""

import heapq
from collections.abc import Iterator, Sequence
from enum import Enum, auto
from itertools import count, islice
from typing import Final

import attrs

from cluster.core.replicator.paxos.acceptor import STRIDE
from cluster.core.replicator.paxos.atomic import AtomicStep
from cluster.core.replicator.paxos.proposal import Proposal
from cluster.core.replicator.paxos.seal_limit import SealingPlaces

PROPOSALS_MAX: Final = 8_192
"""Maximum number of concurrent proposals per node; other keys wait. An owner has room for the
promises of four such nodes (`promises.OPEN_MAX`). In a larger cluster, each node coordinates a
smaller share of any one owner's keys.
"""


class KeyPhase(Enum):
    """What a key's steps are waiting for."""

    READY = auto()
    """The steps will be proposed as soon as the node has room for another proposal."""
    AWAITS_PLACE = auto()
    """The steps read an expired register, and all `SealingPlaces` are taken."""
    ASKING = auto()
    """A proposal is waiting for the owners' answers."""
    PAUSED = auto()
    """A proposal is backing off before its next attempt, and ignores answers."""


@attrs.define(eq=False)
class _KeyQueue:
    """The steps on one key."""

    phase: KeyPhase = KeyPhase.READY
    waiting: list[AtomicStep] = attrs.field(factory=list)
    """Steps for later proposals, in arrival order. Some may have timed out."""
    proposal: Proposal | None = None
    """The current proposal in the ASKING and PAUSED phases, otherwise None."""
    duels: int = 0
    """How many attempts of the current proposal another proposer has blocked."""


class KeyQueues:
    """The key queues of one node. Times are seconds on the node's clock.

    Attributes:
        by_key: the queues of all keys that have steps. Only this class modifies them.
        ready: the keys in the READY phase, oldest first.
    """

    def __init__(self) -> None:
        self.by_key: Final[dict[bytes, _KeyQueue]] = {}
        self.ready: Final[dict[bytes, None]] = {}
        self._sealing: Final = SealingPlaces()
        self._under_way = 0
        """The number of queues with a proposal."""
        self._pauses: Final[list[tuple[float, int, float, Proposal]]] = []
        """A heap of pauses, as (end time, sequence number, start time, proposal)."""
        self._numbers: Final = count()
        """Sequence numbers that break ties between pauses with the same end time."""

    # ------------------------------------------------------------------ waiting steps

    def add(self, step: AtomicStep) -> None:
        """Queue a step for a later proposal on its key."""
        key = step.request.keys[step.index]
        queue = self.by_key.get(key)
        if queue is None:
            queue = _KeyQueue()
            self.by_key[key] = queue
        queue.waiting.append(step)
        if queue.proposal is None:
            # This includes a key in AWAITS_PLACE, which needs no place if the new step is a write.
            self._make_ready(key)

    def _make_ready(self, key: bytes) -> None:
        """Mark a key's waiting steps as ready to be proposed."""
        queue = self.by_key[key]
        assert queue.proposal is None, "a key has one proposal at a time"
        queue.phase = KeyPhase.READY
        self.ready[key] = None

    def waiting(self, key: bytes) -> Sequence[AtomicStep]:
        """Return a key's queued steps that are not yet in a proposal."""
        return self.by_key[key].waiting

    def open_steps(self) -> list[AtomicStep]:
        """Return all open steps, both queued and in proposals."""
        steps: list[AtomicStep] = []
        for queue in self.by_key.values():
            steps += queue.waiting
            if queue.proposal is not None:
                steps += queue.proposal.steps
        return [step for step in steps if step.open]

    @property
    def has_room(self) -> bool:
        """Whether another proposal may start."""
        return self._under_way < PROPOSALS_MAX

    def next_keys(self) -> list[bytes]:
        """Return the oldest ready keys, up to the number of proposals that may still start."""
        return list(islice(self.ready, PROPOSALS_MAX - self._under_way))

    def take_steps(self, key: bytes, *, needs_place: bool) -> list[AtomicStep]:
        """Take the steps for a ready key's next proposal. The caller must then call `begin`.

        Args:
            key: a key from `next_keys`.
            needs_place: whether the steps need one of the `SealingPlaces` to start.

        Returns:
            The steps, or an empty list if the key must wait for a place or all steps timed out.
        """
        queue = self.by_key[key]
        assert queue.phase is KeyPhase.READY, "only the steps of a ready key are proposed"
        del self.ready[key]
        if needs_place and not self._sealing.take(key):
            queue.phase = KeyPhase.AWAITS_PLACE
            return []
        self._sealing.stop_waiting(key)
        steps = [step for step in queue.waiting if step.open]
        if not steps:
            del self.by_key[key]
            self._pass_place_on(key)
            return []
        # A ballot reserves clock readings for at most `STRIDE` steps.
        queue.waiting = steps[STRIDE:]
        return steps[:STRIDE]

    def _pass_place_on(self, key: bytes) -> None:
        """Release a key's sealing place, if it has one, and wake the key that gets it."""
        following = self._sealing.release(key)
        if following is not None:
            self._make_ready(following)

    # ------------------------------------------------------------------ proposals

    def begin(self, proposal: Proposal) -> None:
        """Record that a proposal has started with the steps from `take_steps`."""
        queue = self.by_key[proposal.key]
        assert queue.phase is KeyPhase.READY, "a key has one proposal at a time"
        queue.phase = KeyPhase.ASKING
        queue.proposal = proposal
        queue.duels = 0
        self._under_way += 1

    def end(self, proposal: Proposal) -> Sequence[AtomicStep]:
        """Remove a proposal, and return the steps that are next in line for its key."""
        key = proposal.key
        queue = self.by_key[key]
        assert queue.proposal is proposal, "a proposal ends once"
        proposal.listens = False
        queue.proposal = None
        self._under_way -= 1
        self._pass_place_on(key)
        if queue.waiting:
            self._make_ready(key)
        else:
            del self.by_key[key]
        return queue.waiting[:STRIDE]

    def proposals(self) -> list[Proposal]:
        """Return the proposals in progress, including paused ones."""
        return [queue.proposal for queue in self.by_key.values() if queue.proposal is not None]

    def proposal_with(self, step: AtomicStep) -> Proposal | None:
        """Return the proposal that contains an open step, or None if the step is queued."""
        proposal = self.by_key[step.request.keys[step.index]].proposal
        return proposal if proposal is not None and step in proposal.steps else None

    def count_duel(self, proposal: Proposal) -> int:
        """Record that another proposer has blocked a proposal. Return the previous count."""
        queue = self.by_key[proposal.key]
        earlier = queue.duels
        queue.duels += 1
        return earlier

    # ------------------------------------------------------------------ pauses

    def pause(self, proposal: Proposal, now: float, pause_s: float) -> None:
        """Pause a proposal for `pause_s`. It ignores answers until its next attempt."""
        queue = self.by_key[proposal.key]
        assert queue.phase is KeyPhase.ASKING, "a proposal has one pause at a time"
        queue.phase = KeyPhase.PAUSED
        proposal.listens = False
        heapq.heappush(self._pauses, (now + pause_s, next(self._numbers), now, proposal))

    def is_paused(self, proposal: Proposal) -> bool:
        """Return whether a proposal is paused before its next attempt."""
        return self.by_key[proposal.key].phase is KeyPhase.PAUSED

    def resume_due(self, now: float) -> Iterator[tuple[Proposal, float]]:
        """Yield each proposal whose pause has ended, with the time when the pause began."""
        while (resume_at := self.resume_at) is not None and resume_at <= now:
            _, _, paused_at, proposal = heapq.heappop(self._pauses)
            queue = self.by_key.get(proposal.key)
            if queue is None or queue.proposal is not proposal:
                continue  # its steps have timed out during the pause
            assert queue.phase is KeyPhase.PAUSED, "only this method resumes a proposal"
            queue.phase = KeyPhase.ASKING
            yield proposal, paused_at

    @property
    def resume_at(self) -> float | None:
        """When the next pause ends, or None if there are no pauses."""
        if not self._pauses:
            return None
        resume_at, _, _, _ = self._pauses[0]
        return resume_at
