"""Steps that may or may not have taken effect: chooses which of them a search should try.

Unknown writes pile up in a long history, and each may come at any time after its invocation. So it
matters to try few:

* of interchangeable steps only the one that has to come first: that holds for deletes, for
  equal increments, and for sets whose values no step needs and that do not expire;
* if a certain value is needed, only steps that lead to it;
* a touch or expire only if it ends the value now, or saves it from ending now.

Used-up steps are the bits of an int. A step that needs a value which never comes again has no bit:
it cannot come twice.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from chaos.checkers.linearizable.held import HeldValue
from chaos.checkers.linearizable.steps import Expiry, Need, SearchStep
from chaos.history.counter_values import NOTHING, is_countable, origin_of, recurs, sum_of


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
        """Steps that replace any value, or keep its expiry."""
        self._renewing: list[int] = []
        """Touches and expires."""
        self._special: list[int] = []
        """Sets that are not interchangeable."""
        self._deletes = self._alike = 0
        """Bits of deletes without a condition, and of interchangeable sets."""
        self._counting: dict[tuple[int, float | None], int] = {}
        """Bits of increments, by their amount and time to live."""
        for index, step in enumerate(self.steps):
            self._register(index, step, asked_for)

    def _register(self, index: int, step: SearchStep, asked_for: set[str | None]) -> None:
        """File an uncertain step under its effect. Sets of interchangeable steps are bit masks."""
        if step.is_mortal and step.leaves is not None:
            self._sources.setdefault(None, []).append(step.leaves)
        if not step.writes:
            self._renewing.append(index)
        elif step.amount:
            kind = (step.amount, step.operation.ttl_s)
            self._counting[kind] = self._counting.get(kind, 0) | 1 << index
        elif step.need is Need.IS:
            self._following.setdefault(step.needed, []).append(index)
            self._sources.setdefault(step.leaves, []).append(step.needed)
        elif step.need is Need.NOT or step.expiry is Expiry.KEEPS:
            self._replacing.append(index)
            # An increment may have been the first to leave something to replace.
            before = [sum_of(None, x.amount) if x.amount else x.leaves for x in self.steps]
            self._sources.setdefault(step.leaves, []).extend([None, *before])
        elif step.leaves is None:
            self._deletes |= 1 << index
        elif step.leaves in asked_for or step.is_mortal:
            self._special.append(index)
        else:
            self._alike |= 1 << index

    def use(self, index: int, used: int) -> int:
        """Return the bits of all steps that are used up once this step, too, has taken effect."""
        step = self.steps[index]
        is_once = step.need is Need.IS and not recurs(step.needed)
        return used if is_once else used | 1 << index

    def moves(
        self, before: HeldValue | None, held: HeldValue, used: int, until_s: float
    ) -> Iterator[tuple[int, HeldValue]]:
        """Yield the steps that are worth trying next, each with a state that it may leave.

        Args:
            before: the state before the last step, if that was uncertain, too. Then steps are left
                out that would have done the same without it.
            held: the state of the key.
            used: the steps that are used up.
            until_s: the step takes effect no later.
        """
        for index in self._candidates(before, held, used, until_s):
            step = self.steps[index]
            if step.invoke_s <= until_s and not used >> index & 1:
                for left in step.after(held, until_s):
                    if left != held and (step.writes or _matters_now(held, left, until_s)):
                        yield index, left

    def _candidates(
        self, before: HeldValue | None, held: HeldValue, used: int, until_s: float
    ) -> Iterator[int]:
        yield from self._following.get(held.value, ())
        if held.value is not None and held.may_be_absent(until_s):
            yield from self._following.get(None, ())
        if before is None:
            yield from _lowest(self._deletes & ~used)
            yield from _lowest(self._alike & ~used)
        for bits in self._counting.values():
            yield from _lowest(bits & ~used)
        yield from self._renewing
        if before is None:
            yield from self._special
        if before is None or before.may_be_absent(until_s):
            yield from self._replacing
        elif before.latest_s != held.latest_s or before.earliest_s != held.earliest_s:
            yield from (at for at in self._replacing if self.steps[at].expiry is Expiry.KEEPS)

    def leading_to(self, values: Iterable[str | None]) -> set[str | None]:
        """Return these values and all values from which steps lead to them."""
        found: dict[str | None, int] = {}
        """For each value, how many increments may still come before it."""
        increments = sum(bits.bit_count() for bits in self._counting.values())
        pending = [(value, increments) for value in values]
        while pending:
            value, count = pending.pop()
            if found.get(value, -1) >= count:
                continue
            found[value] = count
            pending += [(each, count) for each in self._sources.get(value, ())]
            if count and value is not None and is_countable(value):
                origin = int(origin_of(value))
                pending += [
                    (sum_of(value, -amount), count - 1)
                    for amount, _ in self._counting
                    if int(value) - amount >= origin
                ]
        return set(found)


def _matters_now(held: HeldValue, renewed: HeldValue, until_s: float) -> bool:
    """Whether a new expiry lets a step find something else by this time; if not, it can wait."""
    if held.latest_s < until_s:
        return renewed.latest_s > held.latest_s or held.is_expired
    return renewed.may_be_absent(until_s) and not held.may_be_absent(until_s)


def _lowest(bits: int) -> Iterator[int]:
    """Yield, of several interchangeable steps, the one that was invoked first."""
    if bits:
        yield (bits & -bits).bit_length() - 1


def _asked_for(steps: Iterable[SearchStep]) -> set[str | None]:
    """Return the values that a step needs, and those that a needed sum was counted from."""
    needed = {step.needed for step in steps if step.need is Need.IS}
    origins = {origin_of(value) for value in needed if value is not None}
    return needed | {None if origin == NOTHING else origin for origin in origins}


def _useful(steps: Sequence[SearchStep]) -> list[SearchStep]:
    """Return the uncertain steps that can leave, in time, a value that others need."""
    needed = _asked_for(steps)
    is_any_useful = any(step.need is Need.NOT or step.is_mortal for step in steps)
    last_s = max((step.end_s for step in steps if step.is_certain), default=0.0)
    return [
        step
        for step in steps
        if not step.is_certain
        and step.invoke_s <= last_s
        and (is_any_useful or step.amount or step.leaves in needed)
    ]
