"""Steps that may or may not have taken effect: chooses which of them a search should try.

Unknown writes pile up in a long history, and each may come at any time after its invocation. So it
matters to try few:

* of interchangeable steps only the one that has to come first: that holds for deletes, for
  increments by the same amount, and for sets whose values no step needs and that do not expire;
* if a certain value is needed, only steps that lead to it.

Used-up steps are the bits of an int. A step that needs a value which never comes again has no bit:
it cannot come twice.
"""

import math
from collections.abc import Iterable, Iterator, Sequence
from typing import Final

import attrs

from chaos.checkers.linearizable.steps import Need, SearchStep
from chaos.history.counter_values import NOTHING, is_countable, origin_of, recurs, sum_of


@attrs.frozen
class Span:
    """When a step may come: no later than `until_s`, and not before `since_s`."""

    since_s: float
    until_s: float

    def allows(self, step: SearchStep) -> bool:
        """Whether a step may take effect in this span."""
        return step.invoke_s <= self.until_s and step.end_s >= self.since_s


class Uncertain:
    """The steps of a history that are not certain.

    Attributes:
        steps: those that can be of use, in order of invocation; all methods name them by their
            index.
    """

    def __init__(self, steps: Sequence[SearchStep]) -> None:
        """Select them from all steps of a key, which come in order of invocation."""
        self.steps: Final = _useful(steps)
        asked_for = _asked_for(steps)
        self._following: dict[str | None, list[int]] = {}
        """Steps by the value that they need."""
        self._sources: dict[str | None, list[str | None]] = {}
        """For each value, the values from which a step leads to it."""
        self._replacing: list[int] = []
        """Steps that need any value."""
        self._deletes = self._alike = self._special = 0
        """Bits of steps that need no certain value: deletes, interchangeable sets, and the rest."""
        self._counting: dict[int, int] = {}
        """Bits of increments, by their amount."""
        for index, step in enumerate(self.steps):
            if step.amount:
                self._counting[step.amount] = self._counting.get(step.amount, 0) | 1 << index
                continue
            if step.need is Need.IS:
                self._following.setdefault(step.needed, []).append(index)
                self._sources.setdefault(step.leaves, []).append(step.needed)
                continue
            if step.need is Need.NOT:
                self._replacing.append(index)
                # An increment may have been the first to leave something to replace.
                before = [sum_of(None, x.amount) if x.amount else x.leaves for x in self.steps]
                self._sources.setdefault(step.leaves, []).extend([None, *before])
            if step.leaves is None:
                self._deletes |= 1 << index
            elif step.need is Need.ANY and not (
                step.leaves in asked_for or step.may_be_over(step.leaves, math.inf)
            ):
                self._alike |= 1 << index
            else:
                self._special |= 1 << index

    def use(self, index: int, used: int) -> int:
        """Return the bits of all steps that are used up once this step, too, has taken effect."""
        step = self.steps[index]
        is_once = step.need is Need.IS and not recurs(step.needed)
        return used if is_once else used | 1 << index

    def after(self, value: str | None, used: int, span: Span) -> Iterator[int]:
        """Yield the steps that may come while the key holds this value."""
        yield from self._needing(value, used, span)
        for bits in (self._deletes & ~used, self._alike & ~used):
            yield from self._first(bits, span)
        yield from self._counts(used, span)
        bits = self._special & ~used
        while bits:
            yield _lowest(bits)
            bits &= bits - 1

    def made_possible(
        self, before: str | None, value: str | None, used: int, span: Span
    ) -> Iterator[int]:
        """Yield the steps that this value allows, and that the value before it did not."""
        yield from self._needing(value, used, span)
        if before is None:
            yield from self._left(self._replacing, used)
        yield from self._counts(used, span)

    def leading_to(self, values: Iterable[str | None]) -> set[str | None]:
        """Return these values and all values from which steps lead to them."""
        found: dict[str | None, int] = {}
        """For each value, how many increments may still come before it."""
        every = sum(bits.bit_count() for bits in self._counting.values())
        left = [(value, every) for value in values]
        while left:
            value, count = left.pop()
            if found.get(value, -1) >= count:
                continue
            found[value] = count
            left += [(each, count) for each in self._sources.get(value, ())]
            if count and value is not None and is_countable(value):
                least = int(origin_of(value))
                left += [
                    (sum_of(value, -amount), count - 1)
                    for amount in self._counting
                    if int(value) - amount >= least
                ]
        return set(found)

    def _needing(self, value: str | None, used: int, span: Span) -> Iterator[int]:
        yield from self._left(self._following.get(value, ()), used)
        if value is not None and self.steps and self.steps[0].may_be_over(value, span.until_s):
            yield from self._left(self._following.get(None, ()), used)

    def _counts(self, used: int, span: Span) -> Iterator[int]:
        for bits in self._counting.values():
            yield from self._first(bits & ~used, span)

    def _first(self, bits: int, span: Span) -> Iterator[int]:
        """Yield, of several interchangeable steps, the one that must take effect first."""
        found = -1
        while bits:
            index = _lowest(bits)
            step = self.steps[index]
            if step.invoke_s > span.until_s:
                break
            if span.allows(step) and (found < 0 or step.end_s < self.steps[found].end_s):
                found = index
            bits &= bits - 1
        if found >= 0:
            yield found

    def _left(self, indices: Iterable[int], used: int) -> Iterator[int]:
        return (index for index in indices if not used >> index & 1)


def _lowest(bits: int) -> int:
    return (bits & -bits).bit_length() - 1


def _asked_for(steps: Iterable[SearchStep]) -> set[str | None]:
    """Return the values that a step needs, and those that a needed sum was counted from."""
    needed = {step.needed for step in steps if step.need is Need.IS}
    origins = {origin_of(value) for value in needed if value is not None}
    return needed | {None if origin == NOTHING else origin for origin in origins}


def _useful(steps: Sequence[SearchStep]) -> list[SearchStep]:
    """Return the uncertain steps that can leave, in time, a value that others need."""
    needed = _asked_for(steps)
    is_any_useful = any(step.need is Need.NOT for step in steps)
    last_s = max((step.end_s for step in steps if step.is_certain), default=0.0)
    return [
        step
        for step in steps
        if not step.is_certain
        and step.invoke_s <= last_s
        and (
            is_any_useful
            or step.amount
            or step.leaves in needed
            or (None in needed and step.may_be_over(step.leaves, last_s))
        )
    ]
