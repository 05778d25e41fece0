"""Turns the operations on a key into steps: what each needs to find, and what it leaves behind.

| operation | needs | leaves | expiry |
|---|---|---|---|
| get; a touch or expire that found nothing | what it answered | the same | the same |
| other touch; other expire | a value | the same | the later one; its own |
| set | anything | its value | its own, or with `keep_ttl` the same |
| delete | what it answered, if anything | no value | |
| add | no value | its value | its own |
| replace, delete, with a condition | the expected value | its value; no value | as for a set |
| any of these whose condition was not met | anything else | the same | the same |
| incr that was answered | the sum without its amount | the sum | the same; of a new key its own |
| other incr | a number, or no value | the number plus its amount | likewise |

An expired value counts as no value (see `held`). A touch or expire below LINEARIZABLE reads first
and writes later. So it may restore a value that has expired since it began.

A step is **certain** if it was answered: it took effect between its invocation and its completion.
Others may take effect once, at any time after their invocation, or never: evictions, and changes
that have an unknown outcome or level ONE.

Failed operations make no step, and neither do reads at ONE or reads whose answer is unknown.
"""

import enum
import math
from collections.abc import Sequence

import attrs

from chaos.checkers.key_history import first_end_s, may_change_expiry
from chaos.checkers.levels import LINEARIZABLE_LEVEL, ONE_OWNER, share_of
from chaos.checkers.linearizable.held import ABSENT, HeldValue
from chaos.history.counter_values import is_countable, recurs, sum_of
from chaos.history.operations import LIFE, WRITERS, Action, Operation, OperationOutcome


class Expiry(enum.Enum):
    """What a step does to the expiry of a value that it finds."""

    KEEPS = "keeps"
    SETS = "sets"
    PROLONGS = "prolongs"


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
        writes: whether it writes a value, or deletes one.
        leaves: the value that it writes; None: no value.
        amount: what an increment whose sum is unknown adds; 0 for any other step.
        expiry: what it does to the expiry of a value that it finds.
        earliest_s: when the time to live that it gives may end; infinite: not within the history.
        clock_error_s: largest difference between the clocks of two nodes, in seconds.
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
    expiry: Expiry = Expiry.KEEPS
    earliest_s: float = math.inf
    clock_error_s: float = 0.0

    @property
    def changes(self) -> bool:
        """Whether it changes the value or its expiry."""
        return self.writes or self.expiry is not Expiry.KEEPS

    @property
    def is_mortal(self) -> bool:
        """Whether it gives a time to live that may end within the history."""
        return self.earliest_s < math.inf

    def after(self, held: HeldValue, until_s: float) -> list[HeldValue]:
        """Return each state that the step may leave; none if it cannot take effect in this one.

        Args:
            held: the state of the key before the step.
            until_s: the step takes effect no later.
        """
        if self.need is Need.ANY and self.expiry is Expiry.SETS:
            return [self._with_own_expiry(self.leaves, until_s)]
        states = []
        if held.value is not None and self._accepts(held.value) and self._is_in_time(held):
            if not self.changes:
                return [held]
            states.append(self._changed(held, until_s))
        if held.may_be_absent(until_s) and self._accepts(None):
            if self.writes:
                states.append(self._with_own_expiry(self._written(None), until_s))
            else:
                states.append(held.found_absent(self.invoke_s, self.end_s + self.clock_error_s))
        return states

    def _accepts(self, value: str | None) -> bool:
        if self.need is Need.ANY:
            return not self.amount or is_countable(value)
        return (self.needed == value) is (self.need is Need.IS)

    def _is_in_time(self, held: HeldValue) -> bool:
        """Whether the step may find the value before it expires."""
        one = self.operation
        if self.invoke_s > held.latest_s:
            return share_of(one) == ONE_OWNER  # that owner may still have an earlier, longer expiry
        return not held.is_expired or (one.action in LIFE and one.level != LINEARIZABLE_LEVEL)

    def _written(self, found: str | None) -> str | None:
        return sum_of(found, self.amount) if self.amount else self.leaves

    def _changed(self, held: HeldValue, until_s: float) -> HeldValue:
        """Return the state after the step has found the value."""
        value = self._written(held.value) if self.writes else held.value
        if self.expiry is Expiry.KEEPS:
            return HeldValue(value, held.earliest_s, held.latest_s)
        if share_of(self.operation) > ONE_OWNER:
            until_s = min(until_s, held.latest_s)
        renewed = self._with_own_expiry(value, until_s)
        if self.expiry is Expiry.SETS:
            return renewed
        return HeldValue(
            value, max(held.earliest_s, renewed.earliest_s), max(held.latest_s, renewed.latest_s)
        )

    def _with_own_expiry(self, value: str | None, until_s: float) -> HeldValue:
        """Return a value with the step's time to live, which began by its answer or `until_s`."""
        one = self.operation
        if value is None:
            return ABSENT
        if one.ttl_s is None or not self.is_mortal:
            return HeldValue(value)
        began_s = one.complete_s if one.outcome is OperationOutcome.OK else until_s
        return HeldValue(value, self.earliest_s, began_s + one.ttl_s + self.clock_error_s)


def steps_of(operations: Sequence[Operation], clock_error_s: float) -> list[SearchStep]:
    """Return the steps of one key, in order of invocation.

    Args:
        operations: all operations on the key, in order of invocation.
        clock_error_s: how much too early or too late a value may expire, in seconds.
    """
    vague = _vague_conditions(operations)
    possible = [one for one in operations if one.outcome is not OperationOutcome.FAILED]
    steps = []
    for one in possible:
        if one.number not in vague and _makes_step(one):
            steps.append(_step(one))
        if _may_have_set_expiry(one, clock_error_s):
            steps.append(SearchStep(one, one.invoke_s, math.inf, is_certain=False, need=Need.NOT))
    _add_expiries(steps, clock_error_s)
    return [step for step in steps if step.is_certain or step.changes]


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


def _makes_step(one: Operation) -> bool:
    """Whether an operation writes, or has an answer from more than one owner."""
    if one.is_write:
        return True
    is_told = one.is_answer or one.applied is not None
    return one.outcome is OperationOutcome.OK and is_told and share_of(one) > ONE_OWNER


def _may_have_set_expiry(one: Operation, clock_error_s: float) -> bool:
    """Whether a touch or expire may have changed an expiry, though no answer proves that."""
    if one.action not in LIFE:
        return False
    if one.found is False:
        return may_change_expiry(one, clock_error_s)
    return not _makes_step(one)


def _step(one: Operation) -> SearchStep:
    """Return what the key must have held for this outcome, and what it held afterwards."""
    is_certain = one.outcome is OperationOutcome.OK and share_of(one) > ONE_OWNER
    end_s = one.complete_s if is_certain else math.inf
    step = SearchStep(one, one.invoke_s, end_s, is_certain, writes=one.is_write)
    # Unless it is set below, `needed` is None, which stands for an absent key.
    if one.action is Action.GET:
        step.need = Need.IS
        step.needed = one.value
    elif one.action is Action.INCR:
        if one.value is None:
            step.amount = one.amount
        else:
            step.need = Need.IS
            step.needed = sum_of(one.value, -one.amount)
    elif one.action in LIFE:
        step.need = Need.NOT if one.found else Need.IS
    elif one.action is Action.ADD:
        step.need = Need.IS if one.is_write else Need.NOT
    elif one.expected is not None:
        step.need = Need.IS if one.is_write else Need.NOT
        step.needed = one.expected
    elif one.action is Action.REPLACE:
        step.need = Need.NOT if one.is_write else Need.IS
    elif one.existed is not None:
        step.need = Need.NOT if one.existed else Need.IS
    if one.is_write and (one.action in WRITERS or one.action is Action.INCR):
        step.leaves = one.value
    return step


def _add_expiries(steps: Sequence[SearchStep], clock_error_s: float) -> None:
    """Give the steps their times to live. If no value can expire, touches and expires only read."""
    last_s = max((step.end_s for step in steps if step.is_certain), default=-math.inf)
    renewing = [step for step in steps if step.operation.action in LIFE and step.need is Need.NOT]
    giving = [*renewing, *(step for step in steps if step.writes)]
    first_of_kind: dict[tuple[int, float | None], Operation] = {}
    for step in giving:
        one = step.operation
        if step.writes and one.action is not Action.INCR and not one.keep_ttl:
            step.expiry = Expiry.SETS
        if step.amount:  # the search takes equal unknown increments as interchangeable
            one = first_of_kind.setdefault((one.amount, one.ttl_s), one)
        earliest_s = first_end_s(one, clock_error_s)
        if earliest_s <= last_s:
            step.earliest_s = earliest_s
    can_expire = any(step.is_mortal for step in giving if step.operation.action is not Action.TOUCH)
    for step in renewing:
        if can_expire:
            step.expiry = Expiry.PROLONGS if step.operation.action is Action.TOUCH else Expiry.SETS
        else:
            step.earliest_s = math.inf
    for step in steps:
        step.clock_error_s = clock_error_s
