"""Finds operations that answered an older version than they must: the idea behind most checkers.

A version that an operation has written or read is held by a known number of owners, and owners
never return to older ones. If a later operation asks enough owners to meet one of them (see
`levels`), it must answer that version or a higher one; a write must get a higher one. So every
completed operation raises a **floor** for those that begin after it. One sweep over the operations
of a key, in order of invocation, finds every operation below its floor.

Reads without a version raise the floor too:

* An absent key, above a version that held a value: the read has seen something newer, a delete. The
  floor is then *strictly* above that version. If several versions would explain the read, the
  lowest one counts, so that an operation below the floor contradicts every explanation.
* A value without its version (as `get_many` answers): its version is at most the one that its set
  was acknowledged with, and at least the floor; strictly above the floor, if that belongs to
  another value.

After a node was restarted empty, a floor that only one owner may hold no longer counts. A version
of level LINEARIZABLE no longer counts once the key may have been purged. The misses of
`unknown_to_a_majority` are left out.

A touch answers whether there was a value, but not which one. If it finds none, it counts as a read
of an absent key. If it finds one, some value at the floor or above must have been there; that
raises no floor.

The sweep returns pairs of operations that contradict each other. The checkers name the violation:
each of them chooses which operations raise floors and which are checked.
"""

from collections.abc import Callable, Iterator, Sequence
from typing import Final

import attrs

from chaos.checkers.key_history import UNKNOWN_STAMP, KeyHistory
from chaos.checkers.levels import ONE_OWNER
from chaos.checkers.reads_and_writes.unknown_to_a_majority import excused_misses
from chaos.history.operations import Action, Operation, OperationOutcome

Number = Callable[[Operation], int]
"""Returns a number of owners: 1 one, 2 a majority, 3 all; 0: the operation is ignored."""

_OVERLAP_SUM: Final = 4
"""Two groups of owners overlap if their `Number`s add up to at least this."""


@attrs.frozen
class Floor:
    """A version that later operations must not fall below.

    Attributes:
        stamp: the version; empty: below all versions.
        strict: whether the floor lies strictly above that version.
        value: the value at the floor; None: the key is absent.
        operation: the operation that raised the floor.
        below: the operation that `stamp` comes from, if `operation` only showed that there is
            something newer.
    """

    stamp: str
    strict: bool
    value: str | None
    operation: Operation
    below: Operation | None = None

    @property
    def rank(self) -> tuple[str, bool]:
        """The sort key of floors."""
        return (self.stamp, self.strict)


@attrs.frozen
class Conflict:
    """An operation that fell below a floor.

    Attributes:
        floor: the floor.
        operation: the operation below it.
        source: the set whose value the operation read, if the version is only known from there.
    """

    floor: Floor
    operation: Operation
    source: Operation | None = None

    @property
    def operations(self) -> tuple[Operation, ...]:
        """The operations that contradict each other, in order of invocation."""
        involved = (self.floor.operation, self.floor.below, self.operation, self.source)
        by_number = {one.number: one for one in involved if one is not None}
        return tuple(by_number[number] for number in sorted(by_number))


class _Floors:
    """The highest floor so far for each number of owners that hold it; that of 0 is unused."""

    def __init__(self, history: KeyHistory) -> None:
        self._history = history
        self._by_weight: list[Floor | None] = [None] * _OVERLAP_SUM

    def lift(self, weight: int, floor: Floor) -> None:
        known = self._by_weight[weight]
        if (
            known is None
            or floor.rank > known.rank
            or not self._lasts(weight, known, floor.operation)
        ):
            self._by_weight[weight] = floor

    def under(self, share: int, operation: Operation) -> Floor | None:
        """Return the highest floor for an operation that asks `share` owners."""
        highest: Floor | None = None
        for weight in range(_OVERLAP_SUM - share, _OVERLAP_SUM):
            floor = self._by_weight[weight]
            if floor is None or (highest is not None and floor.rank <= highest.rank):
                continue
            if self._lasts(weight, floor, operation):
                highest = floor
        return highest

    def _lasts(self, weight: int, floor: Floor, until: Operation) -> bool:
        if self._history.may_be_forgotten(floor.operation, until):
            return False
        return weight > ONE_OWNER or self._history.outlives(floor.operation, until)


def conflicts(
    history: KeyHistory, operations: Sequence[Operation], weight: Number, share: Number
) -> Iterator[Conflict]:
    """Yield every operation that fell below its floor.

    An operation may contradict a write and, by an even higher floor, a read. It is then yielded
    twice: first with the highest floor that a write has raised, then with the highest of all.

    Args:
        history: all operations of the key, for the possible deletes and expiries.
        operations: those of them that raise floors or are checked, in order of invocation.
        weight: returns how many owners hold what a completed operation wrote or read.
        share: returns how many owners an operation to be checked asks; 0: it is not checked.
    """
    write_floors = _Floors(history)
    all_floors = _Floors(history)
    by_completion = sorted(operations, key=_completion)
    raised: dict[int, Floor | None] = {}
    excused = excused_misses(history)
    done = 0
    for operation in operations:
        while by_completion[done].complete_s < operation.invoke_s:
            earlier = by_completion[done]
            done += 1
            floor = raised.get(earlier.number)
            if floor is not None:
                all_floors.lift(weight(earlier), floor)
                if earlier.is_write:
                    write_floors.lift(weight(earlier), floor)
        if operation.outcome is not OperationOutcome.OK or operation.number in excused:
            continue
        asked = share(operation)
        by_write = write_floors.under(asked, operation) if asked else None
        highest = all_floors.under(asked, operation) if asked else None
        if by_write is not None and not _holds(history, operation, by_write):
            yield Conflict(by_write, operation, _source(history, operation))
        if highest is None:
            raised[operation.number] = _first(operation)
        elif _holds(history, operation, highest):
            raised[operation.number] = _lifted(history, operation, highest)
        elif not highest.operation.is_write:
            yield Conflict(highest, operation, _source(history, operation))


def _holds(history: KeyHistory, operation: Operation, floor: Floor) -> bool:
    """Whether a completed operation can have been at or above a floor."""
    if operation.is_write:
        return (operation.stamp or UNKNOWN_STAMP) > floor.stamp
    if operation.found:
        return history.may_be_there(operation, floor.rank)
    if operation.value is not None:
        return (history.highest_of(operation), False) >= floor.rank
    return (
        floor.value is None
        or _may_have_ended(history, floor, operation)
        or history.may_be_deleted_above(floor.stamp, operation)
        or history.may_have_ended_above(floor.stamp, operation)
    )


def _may_have_ended(history: KeyHistory, floor: Floor, read: Operation) -> bool:
    """Whether the value at a floor may have expired when a read was answered."""
    write = history.sets.get(floor.value)
    return write is not None and history.may_have_ended(write, read)


def _source(history: KeyHistory, operation: Operation) -> Operation | None:
    """Return the set whose value was read without its version, if it was."""
    is_bare = operation.action is Action.GET and operation.value is not None and not operation.stamp
    return history.sets.get(operation.value) if is_bare else None


def _first(operation: Operation) -> Floor | None:
    """Return the floor that an operation raises if there was none."""
    stamp = operation.stamp
    value = operation.value
    if not stamp and not operation.is_write and value is None:
        return None  # absent, or found by a touch
    return Floor(stamp, not stamp, value, operation)


def _lifted(history: KeyHistory, operation: Operation, floor: Floor) -> Floor | None:
    """Return the floor that an operation at or above a floor raises, or None."""
    stamp = operation.stamp
    value = operation.value
    if operation.found:
        return None
    if stamp:
        return Floor(stamp, strict=False, value=value, operation=operation)
    if not operation.is_write:
        same = floor.value == value
        if same or (value is None and _may_have_ended(history, floor, operation)):
            if not floor.operation.is_write:
                return floor
            return attrs.evolve(floor, operation=operation, below=floor.operation)
    below = floor.below or floor.operation
    return Floor(floor.stamp, strict=True, value=value, operation=operation, below=below)


def _completion(operation: Operation) -> float:
    return operation.complete_s
