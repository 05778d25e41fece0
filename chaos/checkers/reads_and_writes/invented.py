"""No invented value: a read answers only values that a set of that key, begun by then, has written.

And a set that was answered "failed" never takes effect, at any time and for any reader. (A failed
delete that took effect after all shows up elsewhere: `regularity` and `durability` miss the value
that it removed, since a failed delete explains nothing for them.)

This holds at every level, for every read, and for every touch that found a value.
"""

from collections.abc import Iterable

from chaos.checkers.phrases import answer_of, asked, moment
from chaos.history.operations import Action, Operation, OperationOutcome
from chaos.history.violation import FAILED_NEVER_HAPPENS, NO_INVENTED_VALUE, Violation


def check(operations: Iterable[Operation]) -> list[Violation]:
    """Return every read of a value that no set of its key wrote in time, or only a failed one."""
    history = list(operations)
    sets = {one.value: one for one in history if one.action is Action.SET}
    found = _by_touches(history)
    for read in history:
        if (
            read.action is not Action.GET
            or read.outcome is not OperationOutcome.OK
            or read.value is None
        ):
            continue
        write = sets.get(read.value)
        if write is None:
            found.append(_invented(read, None, "which no set wrote"))
        elif write.key != read.key:
            found.append(_invented(read, write, f"which {asked(write)} wrote to {write.key!r}"))
        elif write.invoke_s > read.complete_s:
            when = f"which {asked(write)} wrote no earlier than {moment(write.invoke_s)}"
            found.append(_invented(read, write, when))
        elif write.outcome is OperationOutcome.FAILED:
            found.append(_failed(read, write))
    return found


def _by_touches(operations: Iterable[Operation]) -> list[Violation]:
    """Return touches that found a value of a key that no set, or only failed ones, had written."""
    first_possible: dict[str, Operation] = {}
    first_failed: dict[str, Operation] = {}
    touches: list[Operation] = []
    for one in operations:
        if one.action is Action.SET:
            first = first_failed if one.outcome is OperationOutcome.FAILED else first_possible
            known = first.setdefault(one.key, one)
            if one.invoke_s < known.invoke_s:
                first[one.key] = one
        elif one.found:
            touches.append(one)
    found: list[Violation] = []
    for touch in touches:
        written = first_possible.get(touch.key)
        failed = first_failed.get(touch.key)
        if written is not None and written.invoke_s < touch.complete_s:
            continue
        if failed is not None and failed.invoke_s < touch.complete_s:
            found.append(_failed(touch, failed))
        else:
            found.append(_invented(touch, None, "although no set of that key had begun"))
    return found


def _invented(read: Operation, write: Operation | None, why: str) -> Violation:
    operations = (read,) if write is None else tuple(sorted((read, write), key=_number))
    text = f"{answer_of(read)}, {why}."
    return Violation(NO_INVENTED_VALUE, text, read.key, read.complete_s, operations)


def _failed(read: Operation, write: Operation) -> Violation:
    text = (
        f"{answer_of(read)}, although {asked(write)} was reported as failed, at "
        f"{moment(write.complete_s)}: {write.error or 'not executed'}."
    )
    return Violation(FAILED_NEVER_HAPPENS, text, read.key, read.complete_s, (write, read))


def _number(operation: Operation) -> int:
    return operation.number
