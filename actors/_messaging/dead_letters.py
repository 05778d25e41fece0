"""Collects messages that no actor will handle.

These are messages sent to a terminated actor, those still queued when it terminates, and the one
being handled when it crashes. A message rejected by a full mailbox is not a dead letter, because
its sender is told.
"""

import enum
from collections import Counter, deque
from collections.abc import Callable, Mapping
from typing import Final

import attrs

from actors._messaging.hooks import Hook

RECENT_MAX: Final = 100


class DeadReason(enum.Enum):
    """Why a message will never be handled."""

    ENDED = "ended"
    """Its receiver had already terminated."""
    QUEUED = "queued"
    """It was queued when its receiver terminated."""
    CRASHED = "crashed"
    """Its handler raised. The message is not retried, as it could crash every incarnation."""
    CANCELLED = "cancelled"
    """Its handler was cancelled: the grace period expired, or a helper task crashed."""


@attrs.frozen
class DeadLetter:
    """A message that will never be handled."""

    at: float
    path: str
    message: object
    message_id: int
    chain: int
    reason: DeadReason
    error: BaseException | None
    skipped: int = 0
    """Dead letters that a rate-limited subscriber missed before this one."""


class DeadLetters:
    """Collects a system's dead letters."""

    def __init__(self) -> None:
        self.total = 0
        self._counts: Counter[DeadReason] = Counter()
        self._recent: deque[DeadLetter] = deque(maxlen=RECENT_MAX)
        self._told: Hook[DeadLetter] = Hook("dead letter")

    @property
    def counts(self) -> Mapping[DeadReason, int]:
        """Totals by reason."""
        return dict(self._counts)

    @property
    def recent(self) -> tuple[DeadLetter, ...]:
        """The latest 100, oldest first."""
        return tuple(self._recent)

    def add(self, letter: DeadLetter) -> None:
        """Count and keep a dead letter, and pass it to the subscribers."""
        self.total += 1
        self._counts[letter.reason] += 1
        self._recent.append(letter)
        self._told(letter)

    def subscribe(
        self, callback: Callable[[DeadLetter], None], *, per_second: float | None = None
    ) -> Callable[[], None]:
        """Call `callback` for each dead letter, at most `per_second` times a second.

        Return a function that unsubscribes.
        """
        if per_second is None:
            return self._told.add(callback)
        return self._told.add(_Limited(callback, 1.0 / per_second))


@attrs.define(eq=False)
class _Limited:
    """Forwards one dead letter per interval and counts the rest, to avoid flooding the log."""

    callback: Callable[[DeadLetter], None]
    interval_s: float
    next_at: float = float("-inf")
    skipped: int = 0

    def __call__(self, letter: DeadLetter) -> None:
        if letter.at < self.next_at:
            self.skipped += 1
            return
        self.next_at = letter.at + self.interval_s
        skipped, self.skipped = self.skipped, 0
        self.callback(attrs.evolve(letter, skipped=skipped))
