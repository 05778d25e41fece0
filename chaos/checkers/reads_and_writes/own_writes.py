"""A Redis connection sees its own writes, also where it reads the replica of its node (level ONE).

Redis answers no versions, so this goes by time alone. Take the last write of the connection to the
key that succeeded, be it a delete that found nothing. A read after it answers what that write left,
or what another one left that had not ended when it began. This holds for counters, too.
"""

from collections.abc import Iterable, Iterator, Sequence

from chaos.checkers.phrases import answer_of, done
from chaos.history.operations import Action, Operation, OperationOutcome
from chaos.history.violation import SESSION_GUARANTEES, Violation


def check(operations: Iterable[Operation]) -> list[Violation]:
    """Return every read of a connection that answered something from before its last write."""
    by_key: dict[str, list[Operation]] = {}
    for one in operations:
        if one.outcome is not OperationOutcome.FAILED:
            by_key.setdefault(one.key, []).append(one)
    return [violation for of_key in by_key.values() for violation in _of_key(of_key)]


def _of_key(operations: Sequence[Operation]) -> Iterator[Violation]:
    last: dict[tuple[str, int], Operation] = {}
    for one in operations:
        if not one.connection or one.outcome is not OperationOutcome.OK:
            continue
        write = last.get((one.client, one.connection))
        if one.is_write:
            last[one.client, one.connection] = one
        is_judged = one.action is Action.GET and one.level == "ONE"
        if write and is_judged and not any(_explains(other, write, one) for other in operations):
            text = f"{answer_of(one)}, after on the same connection {done(write)}."
            yield Violation.by(SESSION_GUARANTEES, text, one, (write, one))


def _explains(other: Operation, write: Operation, read: Operation) -> bool:
    """Whether an operation may have left what a read has answered, and not before the write."""
    if other.invoke_s > read.complete_s:
        return False
    is_recent = other.effect_end_s >= write.invoke_s
    if read.value is None and other.ttl_s is not None:
        keeps_earlier_expiry = write.keep_ttl or write.action is Action.INCR
        return is_recent or keeps_earlier_expiry
    if not (is_recent and other.is_write):
        return False
    if other.action is Action.INCR and other.outcome is OperationOutcome.UNKNOWN:
        return read.value is not None
    return other.value == read.value
