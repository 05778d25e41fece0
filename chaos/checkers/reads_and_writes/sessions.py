"""Session guarantees at ONE: read your writes, and monotonic reads (Terry et al., 1994).

A read at ONE asks one owner, which may be outdated. But within one session of a client it answers
nothing older than what that session has written or read before, at any level. If it may be ahead
of a majority, it may get a miss (`unknown_to_a_majority`). Other checkers hold reads at
QUORUM and ALL to stricter promises, except that these reads may miss writes at ONE.
All clients of a shared near cache form one session.
The connections of Redis clients are judged by `own_writes`.
"""

from chaos.checkers.key_history import KeyHistory, is_of_register
from chaos.checkers.levels import EVERY_OWNER, ONE_OWNER, weight_of_write
from chaos.checkers.phrases import answer_of, done
from chaos.checkers.reads_and_writes.floors import Conflict, conflicts
from chaos.history.operations import LIFE, Action, Operation, OperationOutcome
from chaos.history.violation import SESSION_GUARANTEES, Violation


def check(history: KeyHistory) -> list[Violation]:
    """Return every read at ONE that answered something older than its session had seen."""
    found: list[Violation] = []
    sessions: dict[str, list[Operation]] = {}
    for operation in history.operations:
        if not operation.connection:
            sessions.setdefault(operation.host or operation.client, []).append(operation)
    for session in sessions.values():
        if any(map(_is_read_at_one, session)):
            found += _of_session(history, session)
    return found


def _of_session(history: KeyHistory, session: list[Operation]) -> list[Violation]:
    found: dict[int, Violation] = {}
    for conflict in conflicts(history, session, _seen, _checked):
        if not _is_own_later_write(conflict, session):
            found[conflict.operation.number] = _below(conflict)
    for read in filter(_is_read_at_one, session):
        if violation := _replaced(history, session, read):
            found.setdefault(read.number, violation)
    return list(found.values())


def _is_read_at_one(operation: Operation) -> bool:
    """Whether an operation is a read at ONE, or one from a near cache, which promises the same."""
    return operation.action is Action.GET and (operation.level == "ONE" or bool(operation.near_s))


def _seen(operation: Operation) -> int:
    """Weigh an operation as if all owners held its result: a session remembers all it has seen."""
    is_known = operation.outcome is OperationOutcome.OK and operation.action not in LIFE
    return EVERY_OWNER if is_known else 0


def _checked(operation: Operation) -> int:
    return ONE_OWNER if _is_read_at_one(operation) else 0


def _is_own_later_write(conflict: Conflict, session: list[Operation]) -> bool:
    """Whether the read answered a write at ONE that the session made after it had seen a register.

    An owner that had not heard of the register may have acknowledged that write, with a stamp below
    that of the register.
    """
    read = conflict.operation
    before = conflict.floor.operation
    return is_of_register(conflict.floor.stamp) and any(
        each.is_write and each.stamp == read.stamp and each.invoke_s >= before.complete_s
        for each in session
        if each.level == "ONE" and before.complete_s is not None
    )


def _below(conflict: Conflict) -> Violation:
    read = conflict.operation
    before = conflict.floor.operation
    text = f"{answer_of(read)}, at ONE, after in the same session {done(before)}: that is older."
    return Violation.by(SESSION_GUARANTEES, text, read, conflict.operations)


def _replaced(history: KeyHistory, session: list[Operation], read: Operation) -> Violation | None:
    """Judge the read of a value without a version by time: has the session replaced it before?"""
    write = history.sets.get(read.value)
    if write is None or write.stamp or weight_of_write(write) <= ONE_OWNER:
        return None
    for newer in session:
        is_between = write.complete_s < newer.invoke_s and newer.complete_s < read.invoke_s
        if is_between and weight_of_write(newer) > ONE_OWNER:
            text = (
                f"{answer_of(read)}, at ONE, after in the same session {done(newer)}, which began "
                f"after {done(write)}."
            )
            return Violation.by(SESSION_GUARANTEES, text, read, (write, newer, read))
    return None
