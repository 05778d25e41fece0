"""Search: is there one order of all operations on a key that explains every answer?

Every operation takes effect at one moment between its beginning and its end, or, if its outcome is
unknown, at one moment after its beginning or never. Histories are short, so all orders are tried
(Wing and Gong, "Testing and verifying concurrent objects", 1993), except those known to fail: with
the same operations taken and the same value in the key.

Keys hold only integers. Each value that is set is unique, and no sum of increments reaches the next
one.
"""

import enum
from collections.abc import Sequence
from math import inf
from typing import Final, NamedTuple

import attrs


class Does(enum.Enum):
    """The kind of an operation."""

    GET = "get"
    SET = "set"
    DELETE = "delete"
    TOUCH = "touch"
    EXPIRE = "expire"
    ADD = "add"
    REPLACE = "replace"
    REMOVE = "remove"
    INCREMENT = "incr"


class Held(NamedTuple):
    """What a key holds: an integer and its expiry, which is a number in these tests."""

    value: int | None = None
    end: int = 0
    """The expiry; 0: it never expires."""


NOTHING: Final = Held()

SETTERS: Final = frozenset((Does.SET, Does.ADD, Does.REPLACE))


@attrs.define(eq=False)
class Told:
    """An operation on one key, and its answer.

    Attributes:
        does: the kind of operation.
        start: when it began.
        value: the value that it sets, or the amount of an increment.
        end: the expiry that it writes; see `Held`.
        expected: the value that it requires; None: any.
        stop: when it was answered; infinite if it never was, or if the answer proves nothing.
        sure: whether its outcome is known. If not, it may have taken effect, or may still do so.
        wrote: whether its condition was met, if its outcome is known.
        seen: what the key held after it, according to the answer; None: the answer does not say.
        again: whether it may take effect a second time.
        not_after: operations, by start time, that it must precede if it takes effect at all.
    """

    does: Does
    start: int
    value: int = 0
    end: int = 0
    expected: int | None = None
    stop: float = inf
    sure: bool = False
    wrote: bool = True
    seen: Held | None = None
    again: bool = False
    not_after: frozenset[int] = frozenset()

    @property
    def is_look(self) -> bool:
        """Whether it changes nothing at any place in the order."""
        return self.does is Does.GET or not self.wrote

    def after(self, held: Held) -> Held | None:
        """Return what the key holds after this operation; None if its answer contradicts that."""
        does = self.does
        if does is Does.GET:
            return held if held == self.seen else None
        if does is Does.SET:
            return Held(self.value, self.end)
        if does is Does.DELETE:
            return NOTHING
        meets = self._meets(held)
        if self.sure and meets is not self.wrote:
            return None
        after = self._written(held) if meets else held
        return after if self.seen is None or self.seen == after else None

    def _meets(self, held: Held) -> bool:
        does = self.does
        if does is Does.INCREMENT:
            return True
        if does is Does.ADD:
            return held.value is None
        return held.value is not None and self.expected in (None, held.value)

    def _written(self, held: Held) -> Held:
        does = self.does
        if does is Does.INCREMENT:
            if held.value is None:
                return Held(self.value, self.end)
            return Held(held.value + self.value, held.end)
        if does is Does.REMOVE:
            return NOTHING
        if does is Does.TOUCH:  # a value without an expiry keeps none
            return Held(held.value, max(held.end, self.end) if held.end else 0)
        if does is Does.EXPIRE:
            return Held(held.value, self.end)
        return Held(self.value, self.end)


def is_explained(history: Sequence[Told]) -> bool:
    """Whether these operations have an order that explains all answers, starting with an empty
    key.
    """
    return _Search(history).leads_on(0, NOTHING)


class _Search:
    def __init__(self, history: Sequence[Told]) -> None:
        again = [attrs.evolve(each, sure=False) for each in history if each.again]
        self.steps: Final = [*history, *again]
        self.sure: Final = _bits(each.sure for each in self.steps)
        self.before: Final = [
            _bits(other.sure and other.stop < each.start for other in self.steps)
            for each in self.steps
        ]
        """For each step, the bits of the steps that must come before it."""
        self.after: Final = [
            _bits(other.start > each.stop or other.start in each.not_after for other in self.steps)
            for each in self.steps
        ]
        """For each step, the bits of the steps that must not come before it."""
        self.dead_ends: Final[set[tuple[int, Held]]] = set()

    def leads_on(self, taken: int, held: Held) -> bool:
        """Whether the steps that are not in `taken` can follow, if the key holds `held` now."""
        if taken & self.sure == self.sure:
            return True
        if (taken, held) in self.dead_ends:
            return False
        self.dead_ends.add((taken, held))  # or it is never asked again
        following = []
        for at, step in enumerate(self.steps):
            bit = 1 << at
            if taken & (bit | self.after[at]) or self.before[at] & ~taken:
                continue
            after = step.after(held)
            if after is None:
                continue
            if after != held:
                following.append((taken | bit, after))
            elif step.sure:
                if step.is_look and not self._ends_any(at, taken):
                    return self.leads_on(taken | bit, held)  # it would find no better place
                following.append((taken | bit, held))
        return any(self.leads_on(*each) for each in following)

    def _ends_any(self, at: int, taken: int) -> bool:
        """Whether taking this step now would leave another one without a place."""
        return any(
            after >> at & 1 and not taken & (1 << other | after)
            for other, after in enumerate(self.after)
        )


def _bits(flags) -> int:
    return sum(flag << at for at, flag in enumerate(flags))
