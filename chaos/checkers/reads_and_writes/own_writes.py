"""A Redis connection sees its own writes, also where it reads the replica of its node (level ONE).

Redis answers no versions, so this goes by time alone. Take the last write of the connection to the
key that succeeded, be it a delete that found nothing. A read after it answers what that write left,
or what another one left that had not ended when it began. This holds for counters, too.

A TTL explains a miss only if it can have run out, and if the connection's node cannot know of an
operation that replaced it. Increments and writes with `keep_ttl` inherit the TTL that they find.
"""

from collections.abc import Iterable, Iterator, Sequence

from chaos.checkers.key_history import CLOCK_ERROR_S, first_end_s, may_change_expiry
from chaos.checkers.levels import ONE_OWNER, share_of, weight_of
from chaos.checkers.phrases import answer_of, done
from chaos.history.operations import Action, Operation, OperationOutcome
from chaos.history.violation import SESSION_GUARANTEES, Violation


def check(operations: Iterable[Operation], clock_error_s: float = CLOCK_ERROR_S) -> list[Violation]:
    """Return every read of a connection that answered something from before its last write."""
    by_key: dict[str, list[Operation]] = {}
    for one in operations:
        if one.outcome is not OperationOutcome.FAILED:
            by_key.setdefault(one.key, []).append(one)
    return [each for of_key in by_key.values() for each in _of_key(of_key, clock_error_s)]


def _of_key(operations: Sequence[Operation], clock_error_s: float) -> Iterator[Violation]:
    last: dict[tuple[str, int], Operation] = {}
    for one in operations:
        if not one.connection or one.outcome is not OperationOutcome.OK:
            continue
        write = last.get((one.client, one.connection))
        if one.is_write:
            last[one.client, one.connection] = one
        is_judged = one.action is Action.GET and one.level == "ONE"
        if not (write and is_judged) or any(_explains(other, write, one) for other in operations):
            continue
        if one.value is not None or not _may_have_expired(operations, write, one, clock_error_s):
            text = f"{answer_of(one)}, after on the same connection {done(write)}."
            yield Violation.by(SESSION_GUARANTEES, text, one, (write, one))


def _explains(other: Operation, write: Operation, read: Operation) -> bool:
    """Whether an operation may have left what a read has answered, and not before the write."""
    if other.invoke_s > read.complete_s:
        return False
    is_recent = other.effect_end_s >= write.invoke_s
    if not (is_recent and other.is_write):
        return False
    if other.action is Action.INCR and other.outcome is OperationOutcome.UNKNOWN:
        return read.value is not None
    return other.value == read.value


def _may_have_expired(
    operations: Sequence[Operation], write: Operation, read: Operation, clock_error_s: float
) -> bool:
    """Whether the value of the write, or a later one, may have expired before the read ended."""

    def is_known_to_follow(one: Operation, source: Operation) -> bool:
        if weight_of(one) <= ONE_OWNER or one.invoke_s <= source.effect_end_s:
            return False
        if one is write:
            return True
        is_own = (one.client, one.connection) == (read.client, read.connection)
        is_known = one.complete_s < (read.invoke_s if is_own else write.invoke_s)
        return is_known and share_of(source) > ONE_OWNER  # a write at ONE may win over later ones

    def may_be_over(one: Operation) -> bool:
        return first_end_s(one, clock_error_s) <= read.complete_s

    for source in filter(may_be_over, reversed(operations)):
        began = source.invoke_s < read.complete_s
        if not (began and _sets_expiry(source) and may_change_expiry(source, clock_error_s)):
            continue
        later = [one for one in operations if is_known_to_follow(one, source)]
        is_replaced = any(_sets_expiry(one) and one.found is not False for one in later)
        if not is_replaced and all(may_be_over(touch) for touch in later if touch.found):
            return True
    return False


def _sets_expiry(one: Operation) -> bool:
    """Whether an operation, if it takes effect, replaces the key's expiry. A touch only extends."""
    if one.action is Action.INCR:
        return one.value in (None, str(one.amount))  # only if it creates the counter
    return one.action is Action.EXPIRE or (one.is_write and not one.keep_ttl)
