"""Paces the replay of hints to one peer: one batch at a time, with an adaptive batch size.

The size follows additive increase and multiplicative decrease, as in congestion control (Chiu and
Jain, "Analysis of the Increase and Decrease Algorithms for Congestion Avoidance", 1989). A full
batch that is acknowledged in time increases the size by a fixed step; a slow or failed batch halves
it.

Each batch is followed by a pause proportional to its duration, up to `REST_MAX_S`. This leaves most
of the capacity between two nodes to clients. The pause is longer if the replay would otherwise
finish earlier than necessary. Failures cause exponential backoff.
"""

from typing import Final

import attrs

from cluster.core.backoff import ExponentialBackoff

WINDOW_FIRST: Final = 32
WINDOW_STEP: Final = 32
WINDOW_MIN: Final = 4
WINDOW_MAX: Final = 250
"""Maximum number of hints per batch. A node processes this many in under a millisecond. Client
requests wait meanwhile, so larger batches would increase their latency."""

SLOW_S: Final = 0.1
SLOW_FACTOR: Final = 2.0
"""A batch is slow if it takes longer than `SLOW_S` plus `SLOW_FACTOR` times the fastest batch."""

REST_FACTOR: Final = 3.0
"""Pause after a batch, as a multiple of its duration. The replay thus runs for at most a quarter of
the time, unless `REST_MAX_S` shortens the pause."""

DRAIN_S: Final = 8.0
"""The period over which a replay may be spread. It is short because anti-entropy waits only a
limited time for a replay to finish, and would then send the same records again."""

REST_MAX_S: Final = 0.1
"""Upper limit for the pause derived from a batch's duration. A batch needs only a few milliseconds
of work. If it took much longer, other load delayed it, and a longer pause would not help."""

SPREAD_MAX_S: Final = 0.2
"""Upper limit for the pause that spreads out a replay, so that a short replay finishes quickly."""

BACKOFF: Final = ExponentialBackoff(0.5, 8.0)
SMOOTHING: Final = 0.2
"""Weight of the latest batch in the moving average `hint_s`."""


@attrs.define
class ReplayPace:
    """The pace of replay to one peer. Times are seconds on the node's clock.

    Attributes:
        next_at: when the next batch may be sent.
        window_max: maximum number of hints per batch.
        window: number of hints in the next batch.
        hint_s: average seconds per hint, including pauses; 0 if not known yet.
        failure: why the last batch failed; empty if it did not.
    """

    next_at: float
    window_max: int = WINDOW_MAX
    window: int = attrs.field(init=False)
    hint_s: float = 0.0
    failure: str = ""
    _fastest_s: float = float("inf")
    _failures: int = 0
    _drained_by: float = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        self._drained_by = self.next_at + DRAIN_S
        self.window = min(WINDOW_FIRST, self.window_max)

    def done(self, count: int, took_s: float, now: float, left: int = 0) -> None:
        """Record that a batch of `count` hints was acknowledged, with `left` hints remaining."""
        self._failures, self.failure = 0, ""
        self._fastest_s = min(self._fastest_s, took_s)
        if took_s > SLOW_S + SLOW_FACTOR * self._fastest_s:
            self._halve()
        elif count >= self.window:
            self.window = min(self.window + WINDOW_STEP, self.window_max)
        # With this pause after each batch, the last hint would be sent at `_drained_by`.
        spread_s = (self._drained_by - now) * count / left if left else 0.0
        rest_s = max(min(took_s * REST_FACTOR, REST_MAX_S), min(spread_s, SPREAD_MAX_S))
        self.next_at = now + rest_s
        each_s = (took_s + rest_s) / count
        if self.hint_s:
            self.hint_s += (each_s - self.hint_s) * SMOOTHING
        else:
            self.hint_s = each_s

    def failed(self, now: float, failure: str = "timeout") -> None:
        """Back off after a batch was rejected or timed out."""
        self._halve()
        self.next_at = now + BACKOFF.pause_s(self._failures)
        self._failures += 1
        self.failure = failure

    def eta_s(self, count: int) -> float:
        """Estimate the seconds needed to replay `count` hints at the current pace; 0 if unknown."""
        return count * self.hint_s

    def _halve(self) -> None:
        self.window = max(self.window // 2, min(WINDOW_MIN, self.window_max))
