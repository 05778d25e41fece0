"""Stamps work as fencing tokens: each write of a key has a higher stamp than all earlier ones.

So the stamp of a lock fences: a later holder of the lock shows a higher one, and the guarded
resource can refuse the holder before it. This is checked for completed writes at level LINEARIZABLE
whose stamp was answered.
"""

from collections.abc import Iterable

from chaos.checkers.levels import LINEARIZABLE_LEVEL
from chaos.checkers.phrases import done
from chaos.history.operations import Operation, OperationOutcome
from chaos.history.violation import FENCING, Violation


def check(operations: Iterable[Operation]) -> list[Violation]:
    """Return every write whose stamp equals another one's, or is below that of an earlier write."""
    by_key: dict[str, list[Operation]] = {}
    for one in operations:
        is_done = one.is_write and one.outcome is OperationOutcome.OK
        if is_done and one.stamp and one.level == LINEARIZABLE_LEVEL:
            by_key.setdefault(one.key, []).append(one)
    return [violation for writes in by_key.values() for violation in _of_key(writes)]


def _of_key(writes: list[Operation]) -> list[Violation]:
    found: list[Violation] = []
    known: dict[str, Operation] = {}
    ended = sorted(writes, key=lambda one: one.complete_s)
    highest: Operation | None = None
    at = 0
    for write in writes:
        while ended[at].complete_s < write.invoke_s:
            if highest is None or ended[at].stamp > highest.stamp:
                highest = ended[at]
            at += 1
        same = known.setdefault(write.stamp, write)
        if same is not write:
            found.append(_violation(same, write, "the same stamp"))
        elif highest is not None and write.stamp < highest.stamp:
            found.append(_violation(highest, write, "a lower stamp"))
    return found


def _violation(earlier: Operation, write: Operation, what: str) -> Violation:
    text = f"{done(earlier)}, and {done(write)} with {what}: {write.stamp}."
    return Violation(FENCING, text, write.key, write.complete_s, (earlier, write))
