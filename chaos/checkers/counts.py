"""Judges counts of things that are added once and removed at most once, as PFCOUNT and DBSIZE.

A count is no snapshot. It includes each member that was surely there throughout its call, and none
that was surely absent throughout. A write of unknown outcome may take effect at any later time.
"""

from collections.abc import Sequence
from math import inf

import attrs

from chaos.checkers.power_cuts import Doubt
from chaos.history.violation import COUNTS, Violation


@attrs.define
class WriteTimes:
    """When a write was sent and acknowledged; infinite for never. A refused one was never sent."""

    sent_s: float = inf
    acknowledged_s: float = inf


@attrs.frozen
class CountedMember:
    """An element or a key. It is removed only after its addition was acknowledged."""

    name: str
    addition: WriteTimes = attrs.field(factory=WriteTimes)
    removal: WriteTimes = attrs.field(factory=WriteTimes)

    def is_present(self, from_s: float, until_s: float, doubts: Sequence[Doubt]) -> bool:
        """Whether it was surely there throughout a span, unless nodes evict."""
        return self._holds(self.addition, from_s, doubts) and until_s < self.removal.sent_s

    def is_absent(self, from_s: float, until_s: float, doubts: Sequence[Doubt]) -> bool:
        """Whether it was surely absent throughout a span."""
        return until_s < self.addition.sent_s or self._holds(self.removal, from_s, doubts)

    def _holds(self, write: WriteTimes, at_s: float, doubts: Sequence[Doubt]) -> bool:
        """Whether a write was acknowledged before `at_s`, and no power cut can have lost it."""
        done_s = write.acknowledged_s
        may_be_lost = any(done_s > x.from_s and self.addition.sent_s < x.until_s for x in doubts)
        return done_s < at_s and not may_be_lost


@attrs.frozen
class Count:
    """The number that a node has answered, and the span of the call."""

    number: int
    node: str
    from_s: float
    until_s: float


@attrs.frozen
class CountedSet:
    """The members of a HyperLogLog or a database, and the counts that clients have got."""

    name: str
    members: list[CountedMember] = attrs.field(factory=list)
    counts: list[Count] = attrs.field(factory=list)

    def new_member(self) -> CountedMember:
        """Return a member with the next name, which nobody has added yet."""
        self.members.append(CountedMember(f"member-{len(self.members)}"))
        return self.members[-1]


def check(counted: CountedSet, doubts: Sequence[Doubt], *, may_evict: bool) -> list[Violation]:
    """Return the first count that is out of its bounds. If nodes may evict, none is too low."""
    for count in counted.counts:
        span = (count.from_s, count.until_s)
        low = 0 if may_evict else sum(each.is_present(*span, doubts) for each in counted.members)
        high = sum(not each.is_absent(*span, doubts) for each in counted.members)
        if not low <= count.number <= high:
            text = f"{count.node} counts {count.number} in {counted.name}, not {low} to {high}"
            return [Violation(COUNTS, text, counted.name, count.from_s, nodes=(count.node,))]
    return []
