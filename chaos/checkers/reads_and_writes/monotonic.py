"""Reads never go back: of two reads, one after the other, the second answers nothing older.

This holds for all clients together, at QUORUM and ALL, whatever the outcome of the writes: a write
that failed half way may be read or not, but once a read has answered it, every later read answers
it or something newer. (One read at ONE and one at ALL share an owner too, so they are compared as
well. That does not hold for registers: one owner may have accepted a record that is never chosen.)

A read of an absent key counts as well: if there had been a value before, the read has seen
something newer than that value, and the value must not come back. A touch that found no value
counts the same.
"""

from chaos.checkers.key_history import KeyHistory, is_of_register
from chaos.checkers.levels import LINEARIZABLE_LEVEL, ONE_OWNER, asks, share_of, weight_of
from chaos.checkers.phrases import answer_of, begun, done
from chaos.checkers.reads_and_writes.floors import Conflict, conflicts
from chaos.history.operations import Operation
from chaos.history.violation import READS_NEVER_GO_BACK, Violation


def check(history: KeyHistory) -> list[Violation]:
    """Return every read that answered something older than an earlier, completed read."""
    is_register = any(operation.level == LINEARIZABLE_LEVEL for operation in history.operations)

    def weight(operation: Operation) -> int:
        may_be_proposal = is_register and (not operation.stamp or is_of_register(operation.stamp))
        is_lone_read = operation.is_answer and share_of(operation) == ONE_OWNER
        return 0 if may_be_proposal and is_lone_read else weight_of(operation)

    met = conflicts(history, history.operations, weight, asks)
    return [_below(conflict) for conflict in met if _is_between_reads(conflict)]


def _is_between_reads(conflict: Conflict) -> bool:
    return not (conflict.operation.is_write or conflict.floor.operation.is_write)


def _below(conflict: Conflict) -> Violation:
    read = conflict.operation
    before = conflict.floor.operation
    below = conflict.floor.below
    reason = "what it found is older" if read.found else "what it answered is older"
    if below is not None and conflict.floor.strict:
        reason = f"that one had begun after {done(below)}, and had seen something newer"
    text = f"{answer_of(read)}, {begun(read)} after {done(before)}; {reason}."
    return Violation.by(READS_NEVER_GO_BACK, text, read, conflict.operations)
