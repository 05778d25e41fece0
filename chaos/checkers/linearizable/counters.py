"""Linearizability of a counter: is there an order in which every increment counts once?

A counter starts at 0 or absent, and is only read and incremented, by amounts above 0. So it only
grows, and each answer gives the operation's place: an increment by a that answered r took the
counter from r - a to r, and a read of v comes between the increments that end and begin at v. This
leaves one order for all answered operations, except for equal reads. It is valid if

* no two increments cover the same part of the count, and no read shows a number inside one;
* no operation completed before one was invoked that comes earlier in the order;
* increments whose outcome is unknown explain every gap between two places.

**Gaps.** An unknown increment can fill a gap if it was invoked before the first completion among
the operations behind the gap. An increment that can fill one gap can fill every later one. So gaps
are filled in order, and only the number of increments with the same amount matters, not which of
them is used. With one amount that is plain counting. With several, all ways to make up a gap are
followed; their number is bounded, and beyond that the answer is "undecided".

Exact, and near-linear in the number of operations.
"""

import bisect
from collections.abc import Sequence
from itertools import accumulate, groupby
from typing import Final

import attrs

from chaos.checkers.linearizable.zones import Contradiction
from chaos.checkers.phrases import done, moment
from chaos.history.operations import Operation, OperationOutcome

_UNKNOWN_SHOWN: Final = 2

_Used = tuple[int, ...]
"""How many unknown increments of each amount have been placed in the order."""


class Undecided(Exception):
    """There are more ways to fill the gaps than the budget allows to try."""


@attrs.frozen
class _Place:
    """The place of an answered operation: it took the counter from `low` to `high`."""

    operation: Operation
    low: int
    high: int

    @property
    def rank(self) -> tuple[int, bool]:
        """The sort key: an increment comes before the reads of its sum."""
        return (self.high, self.low == self.high)


@attrs.frozen
class _Gap:
    """A rise between two operations that only increments of unknown outcome can explain.

    Attributes:
        after: the operation with the lower sum; None: the counter was absent.
        before: the operation with the higher sum.
        amount: the sum of the missing increments.
        until_s: the latest moment at which they can have been invoked.
    """

    after: Operation | None
    before: Operation
    amount: int
    until_s: float


def contradiction(operations: Sequence[Operation], budget: int) -> Contradiction | None:
    """Return the first contradiction among the operations of one counter, or None.

    Args:
        operations: reads that were answered, and increments that did not fail.
        budget: most ways to fill gaps that are followed.

    Raises:
        Undecided: the budget was too small.
    """
    answered = (_place(one) for one in operations if one.outcome is OperationOutcome.OK)
    places = sorted(answered, key=_rank)
    ends_s = (place.operation.complete_s for place in reversed(places))
    until_s = list(accumulate(ends_s, min))[::-1]
    gaps: list[_Gap] = []
    before: _Place | None = None
    latest: Operation | None = None
    """The operation invoked last among all that come earlier in the order."""
    at = 0
    for _, same in groupby(places, key=_rank):
        group = list(same)
        first = group[0]
        reached = before.high if before else 0
        is_counted_twice = len(group) > 1 and first.low < first.high
        if first.low < reached or is_counted_twice:
            return _overlap(group[1] if len(group) > 1 else before, first)
        for place in group:
            if latest is not None and place.operation.complete_s < latest.invoke_s:
                return _too_early(place.operation, latest)
        if first.low > reached:
            after = before.operation if before else None
            gaps.append(_Gap(after, first.operation, first.low - reached, until_s[at]))
        before = first
        at += len(group)
        for place in group:
            latest = max(latest or place.operation, place.operation, key=_invocation)
    unknown = [one for one in operations if one.outcome is not OperationOutcome.OK]
    return _unfilled(gaps, unknown, budget)


def _place(one: Operation) -> _Place:
    high = int(one.value or 0)
    return _Place(one, high - one.amount, high)


def _unfilled(
    gaps: Sequence[_Gap], unknown: Sequence[Operation], budget: int
) -> Contradiction | None:
    """Return the contradiction for the first gap that cannot be filled, or None."""
    begun_s: dict[int, list[float]] = {}
    for one in unknown:
        begun_s.setdefault(one.amount, []).append(one.invoke_s)
    amounts = sorted(begun_s, reverse=True)
    ways: set[_Used] = {(0,) * len(amounts)}
    for gap in gaps:
        begun = [bisect.bisect_right(begun_s[amount], gap.until_s) for amount in amounts]
        following: set[_Used] = set()
        for used in ways:
            free = [count - taken for count, taken in zip(begun, used, strict=True)]
            sums = _sums(gap.amount, amounts, free, budget)
            budget -= len(sums)
            following.update(tuple(map(sum, zip(used, taken, strict=True))) for taken in sums)
        if not following:
            return _unexplained_gap(gap, unknown)
        ways = following
    return None


def _sums(total: int, amounts: Sequence[int], free: Sequence[int], budget: int) -> Sequence[_Used]:
    """Return every choice of unknown increments whose amounts add up to a total."""
    parts: list[tuple[int, _Used]] = [(total, ())]
    for number, (amount, count) in enumerate(zip(amounts, free, strict=True), 1):
        is_last = number == len(amounts)  # the last amount has to make up all of the rest
        parts = [
            (rest - taken * amount, (*used, taken))
            for rest, used in parts
            for taken in range(rest // amount if is_last else 0, min(count, rest // amount) + 1)
        ]
        if len(parts) > budget:
            raise Undecided
    return [used for rest, used in parts if rest == 0]


def _overlap(one: _Place | None, other: _Place) -> Contradiction:
    """The contradiction of two overlapping increments, or of a read of a number inside one."""
    if one is None:
        text = f"{done(other.operation)}, though a counter begins at 0 and only grows."
        return Contradiction(text, [other.operation])
    first, second = sorted((one.operation, other.operation), key=lambda each: each.number)
    text = f"{done(first)}, and {done(second)}: no order of increments leads to both."
    return Contradiction(text, [first, second])


def _too_early(earlier: Operation, latest: Operation) -> Contradiction:
    text = f"{done(earlier)}; {done(latest)}, which began later but shows a lower value."
    return Contradiction(text, [earlier, latest])


def _unexplained_gap(gap: _Gap, unknown: Sequence[Operation]) -> Contradiction:
    """Describe a gap between two sums that no increments with an unknown outcome can fill."""
    begun = [one for one in unknown if one.invoke_s <= gap.until_s]
    start = "the counter began at 0" if gap.after is None else done(gap.after)
    text = (
        f"{start}, and {done(gap.before)}: no known operation could have added {gap.amount} in "
        f"between and started by {moment(gap.until_s)}."
    )
    neighbours = [gap.before] if gap.after is None else [gap.after, gap.before]
    return Contradiction(text, [*neighbours, *begun[-_UNKNOWN_SHOWN:]])


def _rank(place: _Place) -> tuple[int, bool]:
    return place.rank


def _invocation(one: Operation) -> float:
    return one.invoke_s
