"""Durability: an acknowledged write is only replaced by writes that were not complete before it.

There are three checks.

* **Versions of writes.** If a write began after another one was acknowledged, or read, and must
  share an owner with it, it has a higher version. Otherwise the older write would win, and the
  newer one would be lost at once although it was acknowledged.
* **Final reads**, made after the faults have ended: they answer, for each key, at least the highest
  acknowledged version.
* **The last write of a key, at ONE.** An atomic operation of the last seconds before it may win
  over it, if the owner that took the write had not heard of that operation. If there was none, the
  final reads from all owners show the write, whatever its version. Nothing is expected if an owner
  was lost for good: it may have had the only replica.
"""

from collections.abc import Iterator
from typing import Final

from chaos.checkers.key_history import KeyHistory
from chaos.checkers.levels import EVERY_OWNER, ONE_OWNER, asks, share_of, weight_of, weight_of_write
from chaos.checkers.phrases import answer_of, asked, done
from chaos.checkers.reads_and_writes.floors import Conflict, conflicts
from chaos.history.operations import Action, Operation, OperationOutcome
from chaos.history.violation import DURABILITY, Violation

ALONE_S: Final = 15.0
"""An operation that ended so long before a write at ONE cannot win over it, in seconds.

Nodes let it win for 10.5 s at most; the rest is for the error of clocks.
"""


def check(history: KeyHistory) -> list[Violation]:
    """Return every acknowledged write that was lost to an older one, or without any replacement."""
    found: list[Violation] = []
    operations = history.operations
    reported: set[int] = set()
    for conflict in conflicts(history, operations, weight_of, asks):
        number = conflict.operation.number
        if conflict.operation.is_write and number not in reported:
            reported.add(number)
            found.append(_lost_at_once(conflict))
    found += [
        _lost(loss)
        for loss in conflicts(history, operations, weight_of_write, _share_of_final_read)
    ]
    found += [_lost_at_one(write, read) for write, read in _missed(history)]
    return found


def _missed(history: KeyHistory) -> Iterator[tuple[Operation, Operation]]:
    """Yield the last write of a key, if alone and at ONE, with each final read that missed it."""
    writes = [one for one in history.operations if one.is_write]
    if not writes or weight_of(writes[-1]) != ONE_OWNER:
        return
    last = writes[-1]
    rivals = writes[:-1] + (history.touches if history.is_mortal else [])
    if any(one.effect_end_s + ALONE_S > last.invoke_s for one in rivals):
        return
    for read in history.operations:
        is_final = _share_of_final_read(read) == EVERY_OWNER and read.outcome is OperationOutcome.OK
        is_later = read.invoke_s > last.complete_s  # clients may go on during the final reads
        has_expired = read.value is None and history.may_have_ended(last, read)
        is_missed = read.value != last.value and not has_expired
        if is_final and is_later and is_missed and history.outlives(last, read):
            yield last, read


def _share_of_final_read(operation: Operation) -> int:
    is_final = operation.final and operation.action is Action.GET
    return share_of(operation) if is_final else 0


def _lost_at_once(conflict: Conflict) -> Violation:
    write = conflict.operation
    earlier = conflict.floor.operation
    text = (
        f"{asked(write)} was acknowledged at version {write.stamp}, which is not above version "
        f"{conflict.floor.stamp}, although {done(earlier)}, before it began: an older write "
        "overrides it."
    )
    return Violation.by(DURABILITY, text, write, conflict.operations)


def _lost(conflict: Conflict) -> Violation:
    read = conflict.operation
    write = conflict.floor.operation
    text = f"{done(write)}, and no other write explains why in the end {answer_of(read)}."
    return Violation.by(DURABILITY, text, read, conflict.operations)


def _lost_at_one(write: Operation, read: Operation) -> Violation:
    text = f"{done(write)}, at ONE, long after all other writes, and in the end {answer_of(read)}."
    return Violation.by(DURABILITY, text, read, (write, read))
