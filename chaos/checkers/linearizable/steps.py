"""Turns the operations on a key into steps: what each needs to find, and what it leaves behind.

| operation | needs | leaves |
|---|---|---|
| get, or a touch or expire that was answered | what it answered | the same |
| set; delete | anything | its value; no value |
| add | no value | its value |
| replace, delete, with a condition | the expected value | its value; no value |
| any of these whose condition was not met | anything else | the same |
| incr that was answered | the sum without its amount | the sum |
| other incr | a number, or no value | the number plus its amount |

A step that needs the key to be absent may also find a value that may have expired: clocks differ,
so such a value may be absent for one operation and still there for the next.

A step is **certain** if it was answered: it took effect between its invocation and its completion.
Others may take effect once, at any time after their invocation, or never: writes whose outcome is
unknown, evictions, and writes at ONE.

Failed operations make no step, and neither do reads at ONE or reads whose answer is unknown.
"""

import enum
import math
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Final

import attrs

from chaos.checkers.levels import LINEARIZABLE_LEVEL, ONE_OWNER, share_of
from chaos.history.counter_values import NOTHING, is_countable, origin_of, recurs, sum_of
from chaos.history.operations import LIFE, WRITERS, Action, Operation, OperationOutcome

Ends = Mapping[str, float]
"""When each value may expire at the earliest, by its origin (see `history.counter_values`)."""

_NO_ENDS: Final[Ends] = {}


class Need(enum.Enum):
    """How `SearchStep.needed` restricts what the key must hold."""

    ANY = "any"
    """The key may hold anything."""
    IS = "is"
    """The key must hold that value."""
    NOT = "not"
    """The key must hold something else."""


@attrs.define(eq=False)
class SearchStep:
    """One operation, as the search for an order sees it.

    Attributes:
        operation: the operation.
        invoke_s: it takes effect no earlier.
        end_s: it takes effect no later; infinite if it may do so at any time.
        is_certain: whether it took effect.
        need: how `needed` restricts what the key must hold.
        needed: the value that `need` refers to; None: no value.
        writes: whether it changes what the key holds.
        leaves: the value that it writes; None: no value.
        amount: what an increment whose sum is unknown adds; 0 for any other step.
        ends: when each value of the key may expire at the earliest.
    """

    operation: Operation
    invoke_s: float
    end_s: float
    is_certain: bool
    need: Need = Need.ANY
    needed: str | None = None
    writes: bool = False
    leaves: str | None = None
    amount: int = 0
    ends: Ends = _NO_ENDS

    def may_find(self, value: str | None, until_s: float = math.inf) -> bool:
        """Whether it can take effect while the key holds this value.

        Args:
            value: the value; None: the key is absent.
            until_s: it takes effect no later.
        """
        if self.need is Need.ANY:
            return not self.amount or is_countable(value) or self.may_be_over(value, until_s)
        if (self.needed == value) is (self.need is Need.IS):
            return True
        return (self.needed is None) is (self.need is Need.IS) and self.may_be_over(value, until_s)

    def may_be_over(self, value: str | None, until_s: float) -> bool:
        """Whether the value that the key holds may have expired by then."""
        if not self.ends or value is None:
            return False
        return self.ends.get(origin_of(value), math.inf) <= until_s

    def leaving(self, value: str | None, until_s: float = math.inf) -> Iterator[str | None]:
        """Yield each value that the key may hold after the step, if it held this one before."""
        if not self.amount:
            yield self.leaves
            return
        if is_countable(value):
            yield sum_of(value, self.amount)
        if self.may_be_over(value, until_s):
            yield sum_of(None, self.amount)


_HELD: Final = {True: Need.IS, False: Need.NOT}
"""The need by whether the key held `needed`, or was absent if that is None."""


def steps_of(operations: Sequence[Operation], clock_error_s: float) -> list[SearchStep]:
    """Return the steps of one key, in order of invocation.

    Args:
        operations: all operations on the key, in order of invocation.
        clock_error_s: how much too early a value may expire, in seconds.
    """
    ends = _ends(operations, clock_error_s)
    vague = _vague_conditions(operations)
    return [_step(one, ends) for one in operations if _counts(one) and one.number not in vague]


def _vague_conditions(operations: Sequence[Operation]) -> set[int]:
    """Return the numbers of the unmet conditions on a version that say nothing about the value.

    The key may hold the expected value under another version: after an expire, as a small sum that
    was reached again, or if the value was written at ONE or the version was only read at ONE.
    """
    unmet = [one for one in operations if one.applied is False and one.expected_stamp]
    if not unmet or any(one.action is Action.EXPIRE for one in operations):
        return {one.number for one in unmet}
    at_one = {one.value for one in operations if one.is_write and share_of(one) == ONE_OWNER}
    ordinary = {one.value for one in operations if one.is_write and one.level != LINEARIZABLE_LEVEL}
    agreed = {one.stamp for one in operations if share_of(one) > ONE_OWNER}
    return {
        one.number
        for one in unmet
        if recurs(one.expected)
        or one.expected in at_one
        or (one.expected in ordinary and one.expected_stamp not in agreed)
    }


def _counts(one: Operation) -> bool:
    if one.outcome is OperationOutcome.FAILED:
        return False
    if one.is_write:
        return True
    is_told = one.is_answer or one.applied is not None
    return one.outcome is OperationOutcome.OK and is_told and share_of(one) > ONE_OWNER


def _step(one: Operation, ends: Ends) -> SearchStep:
    """Return what the key must have held for this outcome, and what it held afterwards."""
    is_certain = one.outcome is OperationOutcome.OK and share_of(one) > ONE_OWNER
    end_s = one.complete_s if is_certain else math.inf
    step = SearchStep(one, one.invoke_s, end_s, is_certain, writes=one.is_write, ends=ends)
    if one.action is Action.GET:
        step.need, step.needed = Need.IS, one.value
    elif one.action is Action.INCR:
        if one.value is None:
            step.amount = one.amount
        else:
            step.need, step.needed = Need.IS, sum_of(one.value, -one.amount)
    elif one.action in LIFE:
        step.need = _HELD[not one.found]
    elif one.action is Action.ADD:
        step.need = _HELD[one.is_write]
    elif one.expected is not None:
        step.need, step.needed = _HELD[one.is_write], one.expected
    elif one.action is Action.REPLACE:
        step.need = _HELD[not one.is_write]
    if one.is_write and (one.action in WRITERS or one.action is Action.INCR):
        step.leaves = one.value
    return step


def _ends(operations: Iterable[Operation], clock_error_s: float) -> Ends:
    """When each value may expire at the earliest: by its own time to live, or by a later expire.

    A touch never shortens a time to live.
    """
    possible = [one for one in operations if one.outcome is not OperationOutcome.FAILED]
    given = [one for one in possible if one.action is Action.EXPIRE and one.ttl_s is not None]
    given = [one for one in given if one.found is not False]
    written = [one for one in possible if one.action in WRITERS and one.is_write]
    ends: dict[str, float] = {}
    for one in written:
        end_s = min(
            (_end_s(each) for each in given if each.effect_end_s > one.invoke_s), default=math.inf
        )
        end_s = max(min(end_s, _end_s(one)) - clock_error_s, one.invoke_s)
        if end_s < math.inf:
            ends[one.value or ""] = end_s
    if given and any(one.action is Action.INCR for one in possible):
        ends[NOTHING] = min(map(_end_s, given)) - clock_error_s
    return ends


def _end_s(one: Operation) -> float:
    return math.inf if one.ttl_s is None else one.invoke_s + one.ttl_s
