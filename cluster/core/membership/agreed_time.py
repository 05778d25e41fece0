"""The time that most ring members agree on.

Stamps, expiries and age limits are judged by a wall clock. If the clock of a node is further off
than nodes tolerate, others refuse its stamps, or it refuses theirs. So each node learns the clocks
of its ring's members, from messages that say when they were sent, and compares:

* If a **majority** of the members agree on a time, and the node's own clock is within half the
  allowed offset of it, the node uses its own clock. So any two nodes that do this are within the
  allowed offset of each other.
* If its own clock is further off, the node uses the majority's time.
* If no majority agrees, no node can tell which clock is right. Then every node uses the lowest
  clock that it knows: no node refuses a stamp made by it.
* A node that has received no other member's clock uses its own.

Members send the clock of their machine, never the time that they agreed on, so that errors do not
circulate. All clocks are stored relative to this node's monotonic clock, so a wall clock that jumps
is noticed the next time it is read. The last agreement, and the clock of an unreachable member,
stay valid for ten minutes: by then two good machines may have drifted apart by 0.3 s.

Readings of the hybrid clock never go back, whatever happens here. Nodes whose clocks were set back
together continue from the readings that they have reached (`clock`). That a completed write wins
over earlier ones does not depend on time at all (`quorum`).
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
"""How long a reading is preferred to later ones that are less exact."""

CLOCKS_MAX: Final = 256
"""How many clocks, and how many requests for one, are remembered. Beyond that, only the clocks of
ring members and the latest requests are kept."""

DOUBT_SHARE_MAX: Final = 0.25
"""Largest possible error of a member's clock that is accepted, as a part of the allowed offset."""

NO_CLOCK: Final = 0
"""The reading from a release that does not send its clock."""

REPEATED_S: Final = 60.0
"""A request that leaves again after more than this time is a new one with the same number: its
sender has restarted its count."""


@attrs.frozen
class _Seen:
    """A member's clock: by how many milliseconds it is ahead of this node's monotonic clock."""

    base_ms: float
    doubt_ms: float
    """Half the round-trip time, which is the largest possible error."""
    at: float


class AgreedTime:
    """Compares the clocks of the ring members for one node.

    Args:
        own: this node.
        offset_max_ms: how far two clocks may differ.
        now: returns the seconds of this node's monotonic clock.
        machine_ms: returns the wall clock of this node's machine, right or wrong.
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
        """By how much the time to use is ahead of this node's monotonic clock."""
        self._learned_at = self._agreed_at = -math.inf
        """When `_base_ms` was last set, and when a majority last agreed on it."""
        self._is_compared = False

    # ------------------------------------------------------------------ what is learned

    def set_members(self, members: Iterable[NodeId]) -> None:
        """Set the ring members. The clocks of other nodes are kept, but do not count."""
        self._members = frozenset(members)
        self._judge()

    def asked(self, node: NodeId, number: int) -> None:
        """Note that a request leaves now which the member will answer with its clock.

        If the request is resent, the time of its first copy counts, whatever was sent in between:
        the answer may be the one to the first copy, and have been under way since.
        """
        now, question = self._now(), (node, number)
        if now - self._asked.get(question, -math.inf) > REPEATED_S:
            self._asked.pop(question, None)  # keeps the oldest in front
            self._asked[question] = now
            if len(self._asked) > CLOCKS_MAX:
                del self._asked[next(iter(self._asked))]

    def answered(self, node: NodeId, number: int, their_ms: int) -> None:
        """Take the clock of a member's machine from an answer that has just arrived."""
        asked_at = self._asked.get((node, number))
        if asked_at is not None:
            self.on_reading(node, their_ms, asked_at)

    def on_reading(self, node: NodeId, their_ms: int, sent_at: float) -> None:
        """Take the clock of a member's machine, read at some time between `sent_at` and now."""
        if their_ms == NO_CLOCK:
            self._is_compared = True
            return
        now = self._now()
        round_trip_ms = (now - sent_at) * 1000
        if abs(their_ms - self._machine_ms()) <= round_trip_ms + self._offset_max_ms:
            self._is_compared = True  # a reading that is too inexact to use shows this much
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

    # ------------------------------------------------------------------ what it makes of it

    def wall_ms(self, now: float | None = None) -> int:
        """Return the wall clock to use: the machine's own, or the agreed time if that is wrong.

        Args:
            now: the monotonic clock in seconds, if the caller has just read it; None: read it here.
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
        """Return why this node should not use its clock for requests yet; empty if it may.

        If there are other ring members, it must know the clock of one, or another node's clock must
        be near its own. A single stamp from a clock that is hours ahead would make all later stamps
        of this node as high, and other nodes refuse those.
        """
        if self._is_compared or self._members <= self._alone:
            return ""
        return "it has not compared its clock with that of another member yet"

    def is_learned(self) -> bool:
        """Whether the time to use rests on the clock of another member, too."""
        return self._now() - self._learned_at <= MEMORY_S

    def has_majority(self) -> bool:
        """Whether a majority agrees, or did within the last `MEMORY_S`."""
        return self._now() - self._agreed_at <= MEMORY_S

    def ahead_ms(self) -> float:
        """Return how far the machine's clock is ahead of the learned time; 0 if there is none."""
        return 0.0 if math.isinf(self._learned_at) else self._own_ms() - self._base_ms

    def _own_ms(self) -> float:
        """Return by how much the machine's clock is ahead of this node's monotonic clock."""
        return self._machine_ms() - self._now() * 1000

    def _judge(self) -> None:
        """Set the time to use from the known clocks, if any other member's clock is known."""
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
    """Return the most clocks that lie within the allowed offset of each other; input is sorted."""
    ends = [bisect_right(bases_ms, lowest + offset_max_ms) for lowest in bases_ms]
    first = max(range(len(ends)), key=lambda at: ends[at] - at)
    return bases_ms[first : ends[first]]


def _is_news(known: _Seen, seen: _Seen) -> bool:
    """Whether a new reading replaces the known one.

    It does not if it agrees with it, is less exact, and the known one is still fresh.
    """
    differs = abs(seen.base_ms - known.base_ms) > seen.doubt_ms + known.doubt_ms
    return differs or seen.doubt_ms <= known.doubt_ms or seen.at - known.at > FRESH_S
