"""Judges writes whose version is unknown, by time alone.

A set is superseded once a later operation, begun after the set completed, has completed too and has
written or read something else: that is newer. No read that begins after that may answer the set's
value. The order of two overlapping writes is unknown, and a write with an unknown outcome may take
effect at any time, so these are not judged.

Only operations at QUORUM and above count here: any two of them share an owner.
"""

import bisect
import math
from collections.abc import Iterator, Sequence
from typing import Final

import attrs

from chaos.checkers.key_history import KeyHistory
from chaos.checkers.levels import weight_of
from chaos.history.operations import LIFE, Action, Operation, OperationOutcome

_MAJORITY: Final = 2


@attrs.frozen
class Superseded:
    """A read of a value that had been superseded before the read began."""

    write: Operation
    by: Operation
    read: Operation

    @property
    def operations(self) -> tuple[Operation, ...]:
        """The three operations, in order of invocation."""
        return (self.write, self.by, self.read)


@attrs.frozen
class _Earliest:
    """The first of some operations to complete, and the first one with a different value."""

    first: Operation
    other: Operation | None

    def but(self, value: str | None) -> Operation | None:
        return self.other if self.first.value == value else self.first


def superseded(
    history: KeyHistory, newer: Sequence[Operation], reads: Sequence[Operation]
) -> Iterator[Superseded]:
    """Yield reads of a superseded value whose version is unknown.

    Args:
        history: all operations of the key.
        newer: operations that may supersede a write, in order of invocation.
        reads: the reads to check.
    """
    suspects = [read for read in reads if _write_of(history, read) is not None]
    if not suspects:
        return
    following = [one for one in newer if _tells(history, one)]
    begun_s = [one.invoke_s for one in following]
    earliest = _suffixes(following)
    for read in suspects:
        write = _write_of(history, read)
        assert write is not None, "chosen for it"
        at = bisect.bisect_right(begun_s, write.complete_s)
        by = earliest[at].but(write.value) if at < len(earliest) else None
        if by is not None and by.complete_s < read.invoke_s:
            yield Superseded(write, by, read)


def majority(operations: Sequence[Operation]) -> list[Operation]:
    """Return the gets that were answered by a majority, or more."""
    return [one for one in operations if one.action is Action.GET and weight_of(one) >= _MAJORITY]


def _write_of(history: KeyHistory, read: Operation) -> Operation | None:
    """Return the set that was read, if it completed at a majority and its version is unknown."""
    if read.outcome is not OperationOutcome.OK or read.value is None:
        return None
    write = history.sets.get(read.value)
    if write is None or write.stamp or weight_of(write) < _MAJORITY:
        return None
    return write


def _tells(history: KeyHistory, operation: Operation) -> bool:
    if weight_of(operation) < _MAJORITY or operation.action in LIFE:
        return False
    return operation.value is not None or operation.is_write or not history.is_mortal


def _suffixes(operations: Sequence[Operation]) -> list[_Earliest]:
    """Return, for each position, the earliest among the operations from there on."""
    suffixes: list[_Earliest] = []
    for one in reversed(operations):
        if not suffixes:
            suffixes.append(_Earliest(one, None))
            continue
        first, other = suffixes[-1].first, suffixes[-1].other
        if one.complete_s < first.complete_s:
            other = first if first.value != one.value else other
            suffixes.append(_Earliest(one, other))
        elif one.value != first.value and one.complete_s < _end_s(other):
            suffixes.append(_Earliest(first, one))
        else:
            suffixes.append(suffixes[-1])
    suffixes.reverse()
    return suffixes


def _end_s(operation: Operation | None) -> float:
    return math.inf if operation is None else operation.complete_s
