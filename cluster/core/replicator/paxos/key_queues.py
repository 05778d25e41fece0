"""A queue of steps for each key, and the phase that the key is in.

One proposal on a key is under way at a time. The steps that arrive meanwhile share the next one.
So a key that many clients change costs one round of messages for all of them, not one for each.

    from             by                                       to
    no queue         `add`                                    READY
    READY            `take_steps` finds no place for a seal   AWAITS_PLACE
    AWAITS_PLACE     a place is free, or `add`                READY
    READY            `take_steps` finds no open step          no queue
    READY            `take_steps`, then `begin`               ASKING
    ASKING           `pause`                                  PAUSED
    PAUSED           `resume_due`                             ASKING
    ASKING, PAUSED   `end`                                    READY if steps wait, else no queue

A read of an expired register has to write a *seal*. Only so many keys may do that at a time: each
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
"""Proposals of one node that are under way; other keys wait for their turn. An owner has room for
the promises of four such nodes (`promises.OPEN_MAX`). In a cluster of more nodes, each coordinates
fewer of the keys of an owner."""


class KeyPhase(Enum):
    """What the steps on a key wait for."""

    READY = auto()
    """They are proposed as soon as the node has room for another proposal."""
    AWAITS_PLACE = auto()
    """They read an expired register, and all `SealingPlaces` are taken."""
    ASKING = auto()
    """A proposal waits for the answers of the owners."""
    PAUSED = auto()
    """A proposal waits for the time of its next attempt, and ignores answers."""


@attrs.define(eq=False)
class _KeyQueue:
    """The steps on one key."""

    phase: KeyPhase = KeyPhase.READY
    waiting: list[AtomicStep] = attrs.field(factory=list)
    """Steps for later proposals, in the order of their arrival. Some may have timed out."""
    proposal: Proposal | None = None
    """There is one exactly in the phases ASKING and PAUSED."""
    duels: int = 0
    """Attempts of the proposal that another proposer has blocked."""


class KeyQueues:
    """The queues of one node. Times are seconds on the node's clock.

    Attributes:
        by_key: the queues of all keys that have steps. Only this class changes them.
        ready: the keys in the phase READY, in the order in which they entered it.
    """

    def __init__(self) -> None:
        self.by_key: Final[dict[bytes, _KeyQueue]] = {}
        self.ready: Final[dict[bytes, None]] = {}
        self._sealing: Final = SealingPlaces()
        self._under_way = 0
        """The number of queues with a proposal."""
        self._pauses: Final[list[tuple[float, int, float, Proposal]]] = []
        """A heap of the end, the number, the start and the proposal of each pause."""
        self._numbers: Final = count()
        """Keeps pauses with the same end in order."""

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
            # This includes a key that awaits a place: with a write among its steps it needs none.
            self._make_ready(key)

    def _make_ready(self, key: bytes) -> None:
        """Let the waiting steps of a key be proposed."""
        queue = self.by_key[key]
        assert queue.proposal is None, "a key has one proposal at a time"
        queue.phase = KeyPhase.READY
        self.ready[key] = None

    def waiting(self, key: bytes) -> Sequence[AtomicStep]:
        """Return the steps in the queue of a key that are in no proposal yet."""
        return self.by_key[key].waiting

    def open_steps(self) -> list[AtomicStep]:
        """Return all open steps, whether they wait or are in a proposal."""
        steps: list[AtomicStep] = []
        for queue in self.by_key.values():
            steps += queue.waiting
            if queue.proposal is not None:
                steps += queue.proposal.steps
        return [step for step in steps if step.open]

    @property
    def has_room(self) -> bool:
        """Whether another key may have a proposal under way."""
        return self._under_way < PROPOSALS_MAX

    def next_keys(self) -> list[bytes]:
        """Return as many of the ready keys as there is room for proposals, oldest first."""
        return list(islice(self.ready, PROPOSALS_MAX - self._under_way))

    def take_steps(self, key: bytes, *, needs_place: bool) -> list[AtomicStep]:
        """Take the steps for the next proposal on a ready key. The caller has to `begin` it.

        Args:
            key: one of `next_keys`.
            needs_place: whether the steps may only begin with one of the `SealingPlaces`.

        Returns:
            No steps if the key has to wait for a place, or if all its steps have timed out.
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
        # A ballot reserves clock readings for the stamps of only so many steps.
        queue.waiting = steps[STRIDE:]
        return steps[:STRIDE]

    def _pass_place_on(self, key: bytes) -> None:
        """Release the place that a key may have for a seal, and wake the key that gets it."""
        following = self._sealing.release(key)
        if following is not None:
            self._make_ready(following)

    # ------------------------------------------------------------------ proposals

    def begin(self, proposal: Proposal) -> None:
        """Note that the steps from `take_steps` are under way in this proposal."""
        queue = self.by_key[proposal.key]
        assert queue.phase is KeyPhase.READY, "a key has one proposal at a time"
        queue.phase = KeyPhase.ASKING
        queue.proposal = proposal
        queue.duels = 0
        self._under_way += 1

    def end(self, proposal: Proposal) -> Sequence[AtomicStep]:
        """Remove a proposal. Returns the steps on its key whose turn is next."""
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
        """Return the proposals under way, including paused ones."""
        return [queue.proposal for queue in self.by_key.values() if queue.proposal is not None]

    def proposal_with(self, step: AtomicStep) -> Proposal | None:
        """Return the proposal that an open step is in; None if the step still waits for one."""
        proposal = self.by_key[step.request.keys[step.index]].proposal
        return proposal if proposal is not None and step in proposal.steps else None

    def count_duel(self, proposal: Proposal) -> int:
        """Count that another proposer has blocked a proposal. Returns the count before that."""
        queue = self.by_key[proposal.key]
        earlier = queue.duels
        queue.duels += 1
        return earlier

    # ------------------------------------------------------------------ pauses

    def pause(self, proposal: Proposal, now: float, pause_s: float) -> None:
        """Let a proposal ignore answers until `resume_due` yields it, after `pause_s`."""
        queue = self.by_key[proposal.key]
        assert queue.phase is KeyPhase.ASKING, "a proposal has one pause at a time"
        queue.phase = KeyPhase.PAUSED
        proposal.listens = False
        heapq.heappush(self._pauses, (now + pause_s, next(self._numbers), now, proposal))

    def is_paused(self, proposal: Proposal) -> bool:
        """Whether a proposal under way waits for the time of its next attempt."""
        return self.by_key[proposal.key].phase is KeyPhase.PAUSED

    def resume_due(self, now: float) -> Iterator[tuple[Proposal, float]]:
        """Yield each proposal that is due for a new attempt, and when its pause began."""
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
        """When the next pause ends; None if there is none."""
        if not self._pauses:
            return None
        resume_at, _, _, _ = self._pauses[0]
        return resume_at
