"""Finds contradictions between the values of a register, by the times at which each was seen.

Gibbons and Korach, "Testing shared memories" (1997): if every value is written once, each value has
its own time in the order, and all operations that wrote or read it lie within. Let f be the
earliest completion and s the latest invocation among these operations. No order explains two values
A and B with f(A) < s(B) and f(B) < s(A): each has to come before the other. If there are no two
such values, and no read completed before its write began, there is an order.

**Compare-and-set.** A value that replaced another comes directly after it. So values that replaced
each other form a *chain*, and chains follow the same rule as values: their operations lie together
in the order. (In a cycle of chains that come before each other, the one with the least f comes
before all others, so it and the one before it are two such chains.) Inside a chain the order is
given. Two operations that replaced the same value contradict each other at once.

Near-linear: sort and compare neighbours. Absence counts as a value, too, unless it can come again,
by a delete or an expiry. In that case it is left out, and so is every step that only shows what the
key does *not* hold. A contradiction found then is still real, but the absence of one proves
nothing; see `Zones.is_exact`.
"""

import bisect
import math
from collections.abc import Iterable, Sequence
from itertools import pairwise
from typing import Final

import attrs

from chaos.checkers.linearizable.steps import Need, SearchStep
from chaos.checkers.phrases import asked, done, moment
from chaos.history.operations import Operation

_VALUES_SHOWN: Final = 3


@attrs.frozen
class Contradiction:
    """Operations that no order explains, and the reason."""

    text: str
    operations: Sequence[Operation]


@attrs.frozen
class _Zone:
    """A chain of values: its step `first` completed first, and `last` was invoked last.

    If `first` is None, the chain begins with the initial absence, which comes before everything.
    """

    values: Sequence[str | None]
    first: SearchStep | None
    last: SearchStep

    @property
    def first_end_s(self) -> float:
        return -math.inf if self.first is None else self.first.end_s

    @property
    def last_invoke_s(self) -> float:
        return self.last.invoke_s

    @property
    def operations(self) -> tuple[Operation, ...]:
        first = () if self.first is None else (self.first.operation,)
        return (*first, self.last.operation)


class Zones:
    """The values of one key, when each was seen, and what replaced it."""

    def __init__(self, steps: Sequence[SearchStep]) -> None:
        """Arrange the steps of one key."""
        self._absence_recurs: Final = any(
            (step.writes and step.leaves is None) or step.is_mortal for step in steps
        )
        self._writers: Final[dict[str | None, SearchStep]] = {
            step.leaves: step for step in steps if step.writes and step.leaves is not None
        }
        self.is_exact: Final = not self._absence_recurs and all(
            step.need is not Need.NOT for step in steps
        )
        """Whether the absence of a contradiction proves that there is an order."""
        self._seen: Final[dict[str | None, list[SearchStep]]] = {}
        self._replaced: Final[dict[str | None, list[SearchStep]]] = {}
        taken: set[int] = set()
        for step in steps:
            if step.is_certain:
                self._take(step, taken)

    def _take(self, step: SearchStep | None, taken: set[int]) -> None:
        """Record a step that took effect, and the writers of the values that it must have found."""
        while step is not None and id(step) not in taken:
            taken.add(id(step))
            if step.writes and step.leaves is not None:
                self._seen.setdefault(step.leaves, [])
            if step.need is not Need.IS or (step.needed is None and self._absence_recurs):
                return
            at = self._replaced if step.writes else self._seen
            at.setdefault(step.needed, []).append(step)
            self._seen.setdefault(step.needed, [])
            step = self._writers.get(step.needed)

    def contradiction(self) -> Contradiction | None:
        """Return the first contradiction among the steps; None if there is none."""
        zones: list[_Zone] = []
        for value, steps in self._seen.items():
            if value is not None and value not in self._writers:
                step = min((*steps, *self._replaced.get(value, ())), key=_invocation)
                text = f"{done(step.operation)}, which nobody wrote."
                return Contradiction(text, [step.operation])
            followers = self._replaced.get(value, ())
            if len(followers) > 1:
                return _replaced_twice(value, followers)
        visited: set[str | None] = set()
        for value in self._seen:
            writer = self._writers.get(value)
            if writer is None or not self._follows(writer):
                found = self._zone(value, visited)
                if isinstance(found, Contradiction):
                    return found
                zones.append(found)
        circle = [self._writers[value] for value in self._seen if value not in visited]
        if circle:
            text = "each of these would have to come directly after another one of them."
            return Contradiction(text, [step.operation for step in circle])
        return _conflict(zones)

    def _follows(self, writer: SearchStep) -> bool:
        """Whether a write continues a chain: it has replaced a value that occurs only once."""
        return writer.need is Need.IS and (writer.needed is not None or not self._absence_recurs)

    def _zone(self, value: str | None, visited: set[str | None]) -> _Zone | Contradiction:
        """Return the zone of the chain that begins with a value."""
        values: list[str | None] = []
        groups: list[Sequence[SearchStep]] = []
        writer = self._writers.get(value)
        while True:
            visited.add(value)
            values.append(value)
            groups += [[writer] if writer else [], self._seen.get(value, ())]
            writer = next(iter(self._replaced.get(value, ())), None)
            if writer is None:
                break
            if writer.leaves is None:
                groups.append([writer])
                break
            value = writer.leaves
        latest: SearchStep | None = None
        for group in groups:
            for step in group:
                if latest is not None and step.end_s < latest.invoke_s:
                    return _too_early(step, latest)
            latest = max((latest, *group) if latest else group, key=_invocation, default=None)
        assert latest is not None, "a value was seen or written"
        first = min((step for group in groups for step in group), key=_end)
        return _Zone(values, None if values[0] is None else first, latest)


def _conflict(zones: Iterable[_Zone]) -> Contradiction | None:
    """Return a contradiction if two forward zones overlap, or one contains a backward zone."""
    forward: list[_Zone] = []
    backward: list[_Zone] = []
    for zone in zones:
        if zone.first_end_s < zone.last_invoke_s:
            forward.append(zone)
        else:
            backward.append(zone)
    forward.sort(key=_beginning)
    for one, other in pairwise(forward):
        if other.first_end_s < one.last_invoke_s:
            return _of_two(one, other)
    begun_s = [zone.first_end_s for zone in forward]
    for zone in backward:
        # Forward zones are disjoint: only the last that began before s can hold all of [s, f].
        at = bisect.bisect_left(begun_s, zone.last_invoke_s) - 1
        if at >= 0 and zone.first_end_s < forward[at].last_invoke_s:
            return _of_two(forward[at], zone)
    return None


def _of_two(one: _Zone, other: _Zone) -> Contradiction:
    text = (
        f"{_shown(one)} and {_shown(other)} each have to come before the other: no order explains "
        "both."
    )
    return Contradiction(text, (*one.operations, *other.operations))


def _replaced_twice(value: str | None, followers: Sequence[SearchStep]) -> Contradiction:
    first, second = followers[:2]
    held = "nothing there" if value is None else f"{value!r} there"
    text = (
        f"{asked(first.operation)} and {asked(second.operation)} both found {held}, "
        "and both wrote: one of them must have come first."
    )
    return Contradiction(text, [first.operation, second.operation])


def _too_early(step: SearchStep, latest: SearchStep) -> Contradiction:
    text = (
        f"{done(step.operation)}, but {asked(latest.operation)}, which comes before that, began no "
        f"earlier than {moment(latest.invoke_s)}."
    )
    return Contradiction(text, [step.operation, latest.operation])


def _shown(zone: _Zone) -> str:
    names = ["the initial absence" if value is None else repr(value) for value in zone.values]
    if len(names) > _VALUES_SHOWN:
        names = [names[0], "...", names[-1]]
    return " -> ".join(names)


def _beginning(zone: _Zone) -> float:
    return zone.first_end_s


def _invocation(step: SearchStep) -> float:
    return step.invoke_s


def _end(step: SearchStep) -> float:
    return step.end_s
