"""The pace at which hints are replayed to one peer: one batch at a time, of a size that adapts.

The size follows additive increase and multiplicative decrease, as in congestion control (Chiu and
Jain, "Analysis of the Increase and Decrease Algorithms for Congestion Avoidance", 1989). A batch
that was acknowledged in time makes the next one larger by a fixed number; a slow or failed one
halves it.

After a batch the peer gets a rest: a multiple of the time that the batch took. So hints take at
most a fixed share of the capacity between two nodes, whatever that is, and clients get the rest of
it. If all hints would arrive earlier than necessary at this pace, the rest is longer. A failure
stops the replay, for twice as long each time.
"""

from typing import Final

import attrs

from cluster.core.backoff import ExponentialBackoff

WINDOW_FIRST: Final = 32
WINDOW_STEP: Final = 32
WINDOW_MIN: Final = 4
WINDOW_MAX: Final = 250
"""Most hints in one batch: a node works on that many for less than a millisecond. Client requests
wait for as long, so larger batches would show in their latencies."""

SLOW_S: Final = 0.1
SLOW_FACTOR: Final = 2.0
"""A batch is slow if it took longer than `SLOW_FACTOR` times the fastest batch plus this many
seconds."""

REST_FACTOR: Final = 3.0
"""Rest after a batch, as a multiple of its duration: hints get at most a quarter of the time."""

DRAIN_S: Final = 8.0
"""How long a replay may be stretched. The comparison of replicas waits for it, but not for ever,
and both at once send the same records twice."""

REST_MAX_S: Final = 0.1
"""Longest rest that follows from a batch's duration. Two nodes work on a batch for a few
milliseconds. If it took longer than this, other load is the reason, and a longer rest would not
help."""

EASY_MAX_S: Final = 0.2
"""Longest rest while there is time, so that a few hints still reach their owner soon."""

BACKOFF: Final = ExponentialBackoff(0.5, 8.0)
SMOOTHING: Final = 0.2
"""Weight of the newest batch in the mean speed."""


@attrs.define
class ReplayPace:
    """The pace of replay to one peer. Times are seconds on the node's clock.

    Attributes:
        next_at: when the next batch may be sent; at first, when the peer gets its first one.
        window_max: most hints in a batch.
        window: hints in the next batch.
        hint_s: mean seconds per hint, rests included; 0 if not known yet.
    """

    next_at: float
    window_max: int = WINDOW_MAX
    window: int = attrs.field(init=False)
    hint_s: float = 0.0
    _fastest_s: float = float("inf")
    _failures: int = 0
    _drained_by: float = attrs.field(init=False)

    def __attrs_post_init__(self) -> None:
        self._drained_by = self.next_at + DRAIN_S
        self.window = min(WINDOW_FIRST, self.window_max)

    def done(self, count: int, took_s: float, now: float, left: int = 0) -> None:
        """Register that a batch of `count` hints was acknowledged, and that `left` more wait."""
        self._failures = 0
        self._fastest_s = min(self._fastest_s, took_s)
        if took_s > SLOW_S + SLOW_FACTOR * self._fastest_s:
            self._halve()
        elif count >= self.window:
            self.window = min(self.window + WINDOW_STEP, self.window_max)
        # With this rest after each batch, the last hint would leave just by `_drained_by`.
        easy_s = (self._drained_by - now) * count / left if left else 0.0
        rest_s = max(min(took_s * REST_FACTOR, REST_MAX_S), min(easy_s, EASY_MAX_S))
        self.next_at = now + rest_s
        each_s = (took_s + rest_s) / count
        if self.hint_s:
            self.hint_s += (each_s - self.hint_s) * SMOOTHING
        else:
            self.hint_s = each_s

    def failed(self, now: float) -> None:
        """Register that a batch was refused, or not acknowledged in time."""
        self._halve()
        self.next_at = now + BACKOFF.pause_s(self._failures)
        self._failures += 1

    def eta_s(self, count: int) -> float:
        """Seconds until `count` hints are replayed at the present pace; 0 if that is unknown."""
        return count * self.hint_s

    def _halve(self) -> None:
        self.window = max(self.window // 2, min(WINDOW_MIN, self.window_max))
