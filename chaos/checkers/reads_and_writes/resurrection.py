"""No resurrection: deleted and expired values do not come back.

* After a delete was acknowledged, no read answers anything older than it.
* After a value has expired by every clock, and after every touch that may have prolonged it, no
  read answers it, at any level.

A touch that finds a value, though all were deleted or expired, breaks the same promise.
"""

from chaos.checkers.key_history import KeyHistory
from chaos.checkers.levels import answers, weight_of
from chaos.checkers.phrases import answer_of, asked, begun, done, moment
from chaos.checkers.reads_and_writes.floors import Conflict, conflicts
from chaos.history.operations import Action, Operation, OperationOutcome
from chaos.history.violation import NO_RESURRECTION, Violation


def check(history: KeyHistory) -> list[Violation]:
    """Return every read of a value that had been deleted or had expired before the read began."""
    found: list[Violation] = []
    if history.deletes:
        found += map(_deleted, conflicts(history, history.operations, _weight_of_delete, answers))
    found += _reads_after_expiry(history)
    return found


def _reads_after_expiry(history: KeyHistory) -> list[Violation]:
    found: list[Violation] = []
    for read in history.operations:
        if not read.is_answer or read.outcome is not OperationOutcome.OK:
            continue
        if read.found:
            found += _found_expired(history, read)
        elif read.value is not None:
            write = history.sets.get(read.value)
            if write is not None and history.must_have_ended(write, read):
                found.append(_ended(write, read))
    return found


def _found_expired(history: KeyHistory, touch: Operation) -> list[Violation]:
    """Return the violation of a touch that found a value although all written ones had expired."""
    writes = history.sets_before(touch)
    if not writes or history.may_be_there(touch):
        return []
    last = max(writes, key=lambda write: write.complete_s)
    return [_ended(last, touch)]


def _weight_of_delete(operation: Operation) -> int:
    return weight_of(operation) if operation.action is Action.DELETE else 0


def _deleted(conflict: Conflict) -> Violation:
    text = (
        f"{answer_of(conflict.operation)}, {begun(conflict.operation)} after "
        f"{done(conflict.floor.operation)}: that is older than the delete."
    )
    return Violation.by(NO_RESURRECTION, text, conflict.operation, conflict.operations)


def _ended(write: Operation, read: Operation) -> Violation:
    """The violation of a read or touch that found the value of a set after its expiry."""
    text = (
        f"{answer_of(read)}, {begun(read)} at {moment(read.invoke_s)}; {asked(write)}, with "
        f"{write.ttl_s} s to live, acknowledged at {moment(write.complete_s)}, had expired, and "
        "no touch explains why it still exists."
    )
    return Violation.by(NO_RESURRECTION, text, read, (write, read))
