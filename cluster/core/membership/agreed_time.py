"""Determines the wall clock time on which most ring members agree.

Stamps, expiries and age limits depend on the wall clock. If a node's clock is off by more than the
allowed offset, other nodes refuse its stamps, or it refuses theirs. Each node therefore estimates
the clocks of the ring members from timestamped messages, and compares them:

* If a **majority** of the members agree on a time, and the node's own clock is within half the
  allowed offset of it, the node uses its own clock. Any two such nodes are thus within the allowed
  offset of each other.
* If its own clock is further off, the node uses the majority's time.
* If no majority agrees, no node can tell which clock is right. Each node then uses the lowest clock
  that it knows, because no node refuses stamps from that clock.
* A node that has received no other member's clock uses its own.

Members always send their system clock rather than the agreed time, so that errors do not propagate.
All clocks are stored relative to this node's monotonic clock, so a wall clock jump is noticed on
the next read. The last agreement, and the clock of an unreachable member, stay valid for ten
minutes, in which two healthy machines may drift apart by 0.3 s.

None of this can make the hybrid clock go backwards. Nodes whose clocks are set back together
continue from their last readings (`clock`). A completed write wins over earlier ones regardless of
the time (`quorum`).
"""

import math
from bisect import bisect_right
from collections.abc import Callable, Iterable, Sequence
from typing import Final

import attrs

from cluster.core.types import NodeId

MEMORY_S: Final = 600.0
"""How long a member's clock, or an agreement, stays valid without being renewed."""

FRESH_S: Final = MEMORY_S / 10
"""How long a reading is preferred to later, less precise ones."""

CLOCKS_MAX: Final = 256
"""Maximum number of clocks, and of clock requests, to remember. Beyond that, only the clocks of
ring members and the latest requests are kept."""

DOUBT_SHARE_MAX: Final = 0.25
"""Maximum uncertainty of a usable clock reading, as a fraction of the allowed offset."""

NO_CLOCK: Final = 0
"""The reading from a release that does not send its clock."""

REPEATED_S: Final = 60.0
"""A request number that is reused after this long belongs to a new request, because the sender has
restarted its numbering."""


@attrs.frozen
class _Seen:
    """A member's clock, as an offset in milliseconds from this node's monotonic clock."""

    base_ms: float
    doubt_ms: float
    """Half the round-trip time, which is the largest possible error."""
    at: float


class AgreedTime:
    """One node's comparison of the ring members' clocks.

    Args:
        own: this node.
        offset_max_ms: how far two clocks may differ.
        now: returns this node's monotonic clock in seconds.
        machine_ms: returns this node's uncorrected system clock.
    """

    def __init__(
        self,
        own: NodeId,
        offset_max_ms: int,
        now: Callable[[], float],
        machine_ms: Callable[[], int],
    ) -> None:
        self._now: Final = now
        self._machine_ms: Final = machine_ms
        self._alone: Final = frozenset((own,))
        self._offset_max_ms: Final = offset_max_ms
        self._members: frozenset[NodeId] = frozenset()
        self._seen: dict[NodeId, _Seen] = {}
        self._asked: dict[tuple[NodeId, int], float] = {}
        """When each request was first sent."""
        self._base_ms = 0.0
        """The offset of the agreed time from this node's monotonic clock."""
        self._learned_at = self._agreed_at = -math.inf
        """When `_base_ms` was last set, and when a majority last agreed on it."""
        self._is_compared = False

    # ------------------------------------------------------------------ clock readings

    def set_members(self, members: Iterable[NodeId]) -> None:
        """Set the ring members. The clocks of other nodes are kept, but do not count."""
        self._members = frozenset(members)
        self._judge()

    def asked(self, node: NodeId, number: int) -> None:
        """Note that a request is being sent, which the member will answer with its clock.

        A resend keeps the time of the first attempt, even if other requests were sent in between,
        because the answer may be a delayed reply to that attempt.
        """
        now, question = self._now(), (node, number)
        if now - self._asked.get(question, -math.inf) > REPEATED_S:
            self._asked.pop(question, None)  # keeps the dict ordered from oldest to newest
            self._asked[question] = now
            if len(self._asked) > CLOCKS_MAX:
                del self._asked[next(iter(self._asked))]

    def answered(self, node: NodeId, number: int, their_ms: int) -> None:
        """Record a member's system clock from an answer that has just arrived."""
        asked_at = self._asked.get((node, number))
        if asked_at is not None:
            self.on_reading(node, their_ms, asked_at)

    def on_reading(self, node: NodeId, their_ms: int, sent_at: float) -> None:
        """Record a member's system clock, which was read between `sent_at` and now."""
        if their_ms == NO_CLOCK:
            self._is_compared = True
            return
        now = self._now()
        round_trip_ms = (now - sent_at) * 1000
        if abs(their_ms - self._machine_ms()) <= round_trip_ms + self._offset_max_ms:
            self._is_compared = True  # even an imprecise reading rules out a large offset
        doubt_ms = round_trip_ms / 2
        if doubt_ms > DOUBT_SHARE_MAX * self._offset_max_ms:
            return
        seen = _Seen(their_ms - sent_at * 1000 - doubt_ms, doubt_ms, now)
        known = self._seen.get(node)
        if known is None and len(self._seen) >= CLOCKS_MAX:
            self._seen = {each: self._seen[each] for each in self._seen if each in self._members}
        if known is None or _is_news(known, seen):
            self._seen[node] = seen
        self._judge()

    # ------------------------------------------------------------------ results

    def wall_ms(self, now: float | None = None) -> int:
        """Return the system clock, or the agreed time if the system clock is too far off.

        Args:
            now: the monotonic clock in seconds, if the caller has just read it.
        """
        if now is None:
            now = self._now()
        machine_ms = self._machine_ms()
        if now - self._learned_at > MEMORY_S:
            return machine_ms
        agreed_ms = now * 1000 + self._base_ms
        if abs(machine_ms - agreed_ms) <= self._offset_max_ms / 2:
            return machine_ms
        return int(agreed_ms)

    def why_unsure(self) -> str:
        """Return why this node must not use its clock for requests yet, or "" if it may.

        If the ring has other members, this node must know the clock of one of them, or have seen
        another node's clock close to its own. Otherwise, one stamp from a clock that is hours ahead
        would raise all of this node's later stamps, and other nodes would refuse them.
        """
        if self._is_compared or self._members <= self._alone:
            return ""
        return "it has not compared its clock with that of another member yet"

    def is_learned(self) -> bool:
        """Return whether the agreed time is based on a recent reading from another member."""
        return self._now() - self._learned_at <= MEMORY_S

    def has_majority(self) -> bool:
        """Return whether a majority has agreed on the time within the last `MEMORY_S`."""
        return self._now() - self._agreed_at <= MEMORY_S

    def ahead_ms(self) -> float:
        """Return how far the system clock is ahead of the agreed time; 0 if there is none."""
        return 0.0 if math.isinf(self._learned_at) else self._own_ms() - self._base_ms

    def _own_ms(self) -> float:
        """Return the offset of the system clock from the monotonic clock."""
        return self._machine_ms() - self._now() * 1000

    def _judge(self) -> None:
        """Update the agreed time, if the clock of at least one other member is known."""
        now = self._now()
        bases_ms = [
            seen.base_ms
            for node, seen in self._seen.items()
            if node in self._members and now - seen.at <= MEMORY_S
        ]
        if not bases_ms:
            return
        self._is_compared = True
        own_ms = self._own_ms()
        if self._alone <= self._members:  # this node is a ring member
            bases_ms.append(own_ms)
        agreeing = _together(sorted(bases_ms), self._offset_max_ms)
        if 2 * len(agreeing) > len(self._members):
            self._base_ms = agreeing[(len(agreeing) - 1) // 2]  # the median
            self._learned_at = self._agreed_at = now
        elif not self.has_majority():
            self._base_ms, self._learned_at = min(own_ms, *bases_ms), now


def _together(bases_ms: Sequence[float], offset_max_ms: int) -> Sequence[float]:
    """Return the largest group of these sorted clocks that differ by at most the offset."""
    ends = [bisect_right(bases_ms, lowest + offset_max_ms) for lowest in bases_ms]
    first = max(range(len(ends)), key=lambda at: ends[at] - at)
    return bases_ms[first : ends[first]]


def _is_news(known: _Seen, seen: _Seen) -> bool:
    """Return whether a new reading should replace the known one.

    The known reading is kept only if it is fresh, more precise and consistent with the new one.
    """
    differs = abs(seen.base_ms - known.base_ms) > seen.doubt_ms + known.doubt_ms
    return differs or seen.doubt_ms <= known.doubt_ms or seen.at - known.at > FRESH_S
