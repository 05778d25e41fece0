"""Power cuts: judges a history in which the last writes before some moments may be lost.

A `Doubt` is a span of time that ends when a majority of owners has crashed. Each key may go back to
a state that it had within the span, and to no other. So of the writes that were acknowledged within
the span, the first ones stay, in the order of their versions. The others **never happened**: no
later operation may see them, however much later a disk that has them returns. The history of a key
holds if it does for some choice of the writes that stay.

Operations within the span are judged before anything is taken out of it. All other operations are
judged as always. But a session that has seen a lost write gets a miss at ONE instead of the older
value.

An expire gives a value a new version, which can be lost like a write. A near cache or a single
owner may still return that version after the crash. Such a read is judged as if it had returned the
previous version of the same value, so it still counts as older than any newer value.
"""

from collections.abc import Callable, Iterator, Sequence
from itertools import combinations
from typing import Final

import attrs

from chaos.checkers.key_history import is_of_register
from chaos.checkers.levels import ONE_OWNER, share_of, weight_of
from chaos.history.operations import LIFE, Action, Operation, OperationOutcome
from chaos.history.violation import NO_INVENTED_VALUE, Violation

Judge = Callable[[Sequence[Operation]], list[Violation]]

CHOICES_MAX: Final = 400
"""Most choices that are tried for one key. If none of them holds, the first one is reported."""


@attrs.frozen
class Doubt:
    """Writes that were acknowledged in this span may be lost; seconds since the start of the run.

    Attributes:
        from_s: writes that were acknowledged before are on enough disks.
        until_s: when the last node of the majority crashed.
        is_late: whether a disk was behind by more than its interval. Then later writes may get
            stamps below those of lost ones, if clocks were set back. Tokens of locks never do.
    """

    from_s: float
    until_s: float
    is_late: bool = False

    def covers(self, one: Operation) -> bool:
        """Whether an operation was under way within the span."""
        return one.complete_s > self.from_s and one.invoke_s < self.until_s


def check(
    operations: Sequence[Operation], doubts: Sequence[Doubt], judge: Judge
) -> list[Violation]:
    """Judge the operations of one key, with these doubts in the order of their ends."""
    return _Search(judge).first_fault(operations, _joined(operations, doubts))


def _joined(operations: Sequence[Operation], doubts: Sequence[Doubt]) -> list[Doubt]:
    """Join doubts between whose ends no operation on the key has succeeded."""
    joined: list[Doubt] = []
    successes_s = [operation.complete_s for operation in operations if _is_ok(operation)]
    for doubt in doubts:
        if joined and not any(joined[-1].until_s < at_s <= doubt.until_s for at_s in successes_s):
            joined[-1] = Doubt(min(joined[-1].from_s, doubt.from_s), doubt.until_s)
        else:
            joined.append(doubt)
    return [doubt for doubt in joined if any(map(doubt.covers, operations))]


class _Search:
    """Tries the choices of one doubt after the other, the likeliest first."""

    def __init__(self, judge: Judge) -> None:
        self._judge: Final = judge
        self._choices_left = CHOICES_MAX

    def first_fault(
        self, operations: Sequence[Operation], doubts: Sequence[Doubt]
    ) -> list[Violation]:
        """Return the violations of the likeliest choice; none if any choice holds."""
        self._choices_left -= 1
        if not doubts:
            return self._judge(operations)
        doubt, *later = doubts
        before = [_as_of(one, doubt.until_s) for one in operations if one.invoke_s < doubt.until_s]
        if found := self._judge(before):
            return found
        likeliest: list[Violation] = []
        for choice in _choices(operations, doubt):
            found = self.first_fault(choice, later)
            if not found:
                return []
            if not likeliest or _relevance(found[0]) > _relevance(likeliest[0]):
                likeliest = found
            if self._choices_left <= 0:
                break
        return likeliest


def _relevance(violation: Violation) -> tuple[bool, float]:
    """Rank a choice for the report. One that drops a surviving write makes it look invented."""
    return violation.property != NO_INVENTED_VALUE, violation.at_s


def _choices(operations: Sequence[Operation], doubt: Doubt) -> Iterator[list[Operation]]:
    """Yield the operations without those that never happened, for each state of the key."""
    ended = [one for one in operations if doubt.covers(one) and one.complete_s <= doubt.until_s]
    writes = [one for one in ended if one.is_write and _is_ok(one)]
    if all(one.stamp for one in writes):
        writes.sort(key=lambda one: one.stamp)
    else:
        writes.sort(key=lambda one: one.complete_s)
    previous = _previous_versions(operations, doubt)
    for gone in _lost_writes(writes, _likeliest(operations, writes, doubt)):
        lost = {one.number for one in gone}
        lost_values = {one.value for one in gone} - {None}
        has_lost_delete = any(one.action is Action.DELETE for one in gone)
        clients_ahead = {
            one.client
            for one in operations
            if doubt.covers(one) or one.value in lost_values or one.number in previous
        }
        choice = []
        for one in operations:
            if doubt.covers(one):
                if one.number not in lost:
                    choice += _kept(one, doubt)
                continue
            may_miss = has_lost_delete or (
                one.client in clients_ahead and one.level == "ONE" and not one.connection
            )
            may_show_loss = may_miss if one.value is None else one.value in lost_values
            if not (_is_weak_read(one) and may_show_loss):
                choice.append(previous.get(one.number, one))
        yield choice


def _previous_versions(operations: Sequence[Operation], doubt: Doubt) -> dict[int, Operation]:
    """Return, by number, the weak reads that may show a lost expire, with the version before it.

    That is the highest version of the value that was confirmed by then, or else its lowest one. An
    atomic expire may overtake writes that a majority lacks, so there the version stays unknown.
    """
    expires = (one for one in operations if one.action is Action.EXPIRE and doubt.covers(one))
    if all(one.outcome is OperationOutcome.FAILED or one.found is False for one in expires):
        return {}
    confirmed = {
        one.stamp
        for one in operations
        if one.is_write or not (doubt.covers(one) or _is_weak_read(one))
    }
    writes = (one for one in operations if one.is_write)
    may_overtake = any(
        weight_of(one) <= ONE_OWNER and one.outcome is not OperationOutcome.FAILED for one in writes
    )
    reads = {}
    for value in {one.value for one in operations if one.invoke_s < doubt.until_s} - {None}:
        stamped = [one for one in operations if one.value == value and one.stamp]
        for read in (one for one in stamped if one.stamp not in confirmed):
            earlier = {one.stamp for one in stamped if one.invoke_s < read.complete_s}
            below = (stamp for stamp in earlier & confirmed if stamp < read.stamp)
            previous = max(below, default=min(one.stamp for one in stamped))
            is_unknown = may_overtake and is_of_register(read.stamp) != is_of_register(previous)
            reads[read.number] = attrs.evolve(read, stamp="" if is_unknown else previous)
    return reads


def _lost_writes(writes: Sequence[Operation], likeliest: int) -> Iterator[Sequence[Operation]]:
    """Yield each set of writes that may be the last ones, beginning with the likeliest.

    Without stamps, writes that were under way together may have happened in any order.
    """
    counts = sorted(range(len(writes) + 1), key=lambda each: abs(each - likeliest))
    yield from (writes[count:] for count in counts)
    if all(one.stamp for one in writes):
        return
    for count in counts:
        beside = [one for one in writes[count + 1 :] if one.invoke_s <= writes[count].complete_s]
        for size in range(1, len(beside) + 1):
            for staying in combinations(beside, size):
                yield [one for one in writes[count:] if one not in staying]


def _kept(operation: Operation, doubt: Doubt) -> list[Operation]:
    """Return what is still known of an operation within the span that is not a lost write."""
    if operation.action in LIFE:
        return [_unknown(operation) if _is_ok(operation) else operation]
    if not operation.is_write:
        return []  # it may have seen a lost write
    return [_as_of(operation, doubt.until_s) if _is_ok(operation) else operation]


def _likeliest(operations: Sequence[Operation], writes: Sequence[Operation], doubt: Doubt) -> int:
    """Guess how many of the writes stay, by the first operation after the span that shows it."""
    counts = {one.value: at for at, one in enumerate(writes, 1) if one.value is not None}
    for one in operations:
        if one.invoke_s > doubt.until_s and _is_ok(one) and not _is_weak_read(one):
            if one.action is Action.INCR:
                return counts.get(str(int(one.value or 0) - one.amount), 0)
            if one.action is Action.GET:
                seen = one.value
            elif one.applied:
                seen = one.expected
            else:
                seen = None
            return len(writes) if seen is None else counts.get(seen, 0)
    return len(writes)


def _as_of(one: Operation, at_s: float) -> Operation:
    """Return an operation as it was known at this time."""
    return one if one.complete_s <= at_s or not _is_ok(one) else _unknown(one)


def _unknown(one: Operation) -> Operation:
    is_answer = one.action in (Action.GET, Action.INCR)
    return attrs.evolve(
        one,
        outcome=OperationOutcome.UNKNOWN,
        value=None if is_answer else one.value,
        stamp="",
        found=None,
        existed=None,
        applied=None,
    )


def _is_ok(one: Operation) -> bool:
    return one.outcome is OperationOutcome.OK


def _is_weak_read(one: Operation) -> bool:
    """Whether a read may have been answered by one owner, or from the memory of its client."""
    return one.action is Action.GET and (bool(one.near_s) or share_of(one) == ONE_OWNER)


def with_lasting_stamps(
    operations: Sequence[Operation], doubts: Sequence[Doubt]
) -> list[Operation]:
    """Return the operations whose stamps later ones have to exceed, lost or not."""
    late = [doubt for doubt in doubts if doubt.is_late]
    return [one for one in operations if not any(doubt.covers(one) for doubt in late)]
