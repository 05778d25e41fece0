"""Decides which children a supervisor restarts, and when. It does no I/O and reads no clock.

The strategies, restart types and the limit "more than `intensity` restarts within `period_s`" are
those of Erlang/OTP's `supervisor`; the jittered backoff is not in OTP. A supervisor reports exits
to the policy and performs the actions that the policy requests.

Intensities multiply across levels: with 10 at each of two levels, about 100 restarts happen before
the upper group gives up.
"""

import enum
import random
from collections import deque
from typing import Final, TypeAlias

import attrs
from attrs.validators import ge

INTENSITY: Final = 3
PERIOD_S: Final = 30.0


class Restart(enum.Enum):
    """When a child is restarted."""

    PERMANENT = "permanent"
    """After any exit."""
    TRANSIENT = "transient"
    """Only after a crash."""
    TEMPORARY = "temporary"
    """Never."""

    def follows(self, *, failed: bool) -> bool:
        """Whether to restart a child that crashed (`failed`) or stopped itself."""
        return self is Restart.PERMANENT or (self is Restart.TRANSIENT and failed)


class Strategy(enum.Enum):
    """Which children restart together."""

    ONE_FOR_ONE = "one_for_one"
    ONE_FOR_ALL = "one_for_all"
    REST_FOR_ONE = "rest_for_one"
    """The exited child and those started after it."""


@attrs.frozen(kw_only=True)
class Backoff:
    """Restart delays, which grow from `first_s` by `factor` up to `max_s`.

    Each delay is randomly shortened by up to the fraction `jitter`, to spread out simultaneous
    restarts. After `reset_s` without a restart, the delay returns to `first_s`.
    """

    first_s: float = attrs.field(default=0.05, validator=ge(0.0))
    factor: float = attrs.field(default=2.0, validator=ge(1.0))
    max_s: float = attrs.field(default=5.0, validator=ge(0.0))
    jitter: float = attrs.field(default=0.2, validator=[ge(0.0), attrs.validators.le(1.0)])
    reset_s: float = attrs.field(default=60.0, validator=ge(0.0))

    def delay_s(self, attempt: int, rng: random.Random) -> float:
        """Return the delay before `attempt`, counted from 0."""
        # Limit the exponent, so that the power cannot overflow.
        full = min(self.max_s, self.first_s * self.factor ** min(attempt, 64))
        return full * (1.0 - self.jitter * rng.random())


@attrs.frozen
class GiveUp:
    """The restart limit is exceeded: the group stops and escalates to its parent."""

    restarts: int


@attrs.frozen
class ChildDone:
    """The child is not restarted."""


@attrs.frozen
class RestartChildren:
    """Stop the children in `stop`, wait `delay_s`, then start those in `start`, each in order."""

    stop: tuple[int, ...]
    start: tuple[int, ...]
    delay_s: float


Decision: TypeAlias = GiveUp | ChildDone | RestartChildren


@attrs.define
class _History:
    """The consecutive restarts of one child."""

    attempts: int = 0
    last_at: float = float("-inf")


@attrs.define
class RestartPolicy:
    """Makes the restart decisions for one group."""

    strategy: Strategy
    intensity: int
    period_s: float
    backoff: Backoff
    rng: random.Random
    _recent: deque[float] = attrs.field(init=False, factory=deque)
    _history: dict[str, _History] = attrs.field(init=False, factory=dict)

    def on_exit(
        self, index: int, children: list[tuple[str, Restart]], *, failed: bool, now: float
    ) -> Decision:
        """Decide what follows the exit of one child.

        Args:
            index: The position of the child in `children`.
            children: Name and restart type of all children, in start order.
            failed: Whether the child crashed, as opposed to stopping itself.
            now: Seconds on the caller's clock.
        """
        name, restart = children[index]
        if not restart.follows(failed=failed):
            self._history.pop(name, None)
            return ChildDone()
        while self._recent and self._recent[0] <= now - self.period_s:
            self._recent.popleft()
        if len(self._recent) >= self.intensity:
            return GiveUp(len(self._recent))
        self._recent.append(now)
        return self._restart(index, children, self._delay_s(name, now))

    def forget(self, name: str) -> None:
        """Drop the restart history of a child that has left the group."""
        self._history.pop(name, None)

    def _delay_s(self, name: str, now: float) -> float:
        history = self._history.setdefault(name, _History())
        if now - history.last_at > self.backoff.reset_s:
            history.attempts = 0
        delay_s = self.backoff.delay_s(history.attempts, self.rng)
        history.attempts += 1
        history.last_at = now
        return delay_s

    def _restart(
        self, index: int, children: list[tuple[str, Restart]], delay_s: float
    ) -> RestartChildren:
        if self.strategy is Strategy.ONE_FOR_ONE:
            return RestartChildren((), (index,), delay_s)
        first = 0 if self.strategy is Strategy.ONE_FOR_ALL else index
        touched = range(first, len(children))
        stop = tuple(i for i in reversed(touched) if i != index)
        # A temporary child is stopped with the others and stays down, as in OTP.
        start = tuple(i for i in touched if children[i][1] is not Restart.TEMPORARY)
        return RestartChildren(stop, start, delay_s)
