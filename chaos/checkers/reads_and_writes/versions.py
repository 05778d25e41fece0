"""Versions identify writes: one version has one content, and a write is applied once.

* If a key has two contents under one version, one of them was made up.
* Reads above ONE return a value under one version, so that a condition on it works. The version
  that its writer has got is not lower. Otherwise the write was applied twice.

Two things give a value a later version: an expire, and a read that finds a write at ONE with one
owner only and writes it to the others. Versions are only compared, never taken apart.
"""

from collections.abc import Iterable

from chaos.checkers.levels import ONE_OWNER, share_of
from chaos.checkers.phrases import answer_of, asked
from chaos.history.operations import LIFE, Action, Operation, OperationOutcome
from chaos.history.violation import APPLIED_ONCE, NO_INVENTED_VALUE, Violation


def check(operations: Iterable[Operation]) -> list[Violation]:
    """Return a violation for every operation whose version contradicts another one of its key."""
    history = list(operations)
    sets = {(one.key, one.value): one for one in history if one.action is Action.SET}
    contents: dict[tuple[str, str], Operation] = {}
    first_reads: dict[tuple[str, str], Operation] = {}
    renewing: dict[str, list[Operation]] = {}
    for one in history:
        if one.action is Action.EXPIRE and one.found is not False:
            renewing.setdefault(one.key, []).append(one)
    found: list[Violation] = []
    for one in history:
        if not one.stamp or one.outcome is not OperationOutcome.OK or one.action in LIFE:
            continue
        same = contents.setdefault((one.key, one.stamp), one)
        if same.value != one.value:
            found.append(_two_contents(same, one))
        if one.value is None:
            continue
        write = sets.get((one.key, one.value))
        if write is not None and _may_be_renewed(write, one, renewing.get(one.key, ())):
            continue
        if write is not None and write.stamp and one.stamp > write.stamp:
            found.append(_read_above(write, one))
        is_agreed = one.action is Action.GET and share_of(one) > ONE_OWNER
        first = first_reads.setdefault((one.key, one.value), one) if is_agreed else one
        if first.stamp != one.stamp:
            found.append(_two_versions(first, one))
    return found


def _may_be_renewed(write: Operation, read: Operation, renewing: Iterable[Operation]) -> bool:
    """Whether the written value may have got a later version legally before it was read."""
    if share_of(write) == ONE_OWNER:
        return True
    return any(
        one.invoke_s < read.complete_s and one.effect_end_s > write.invoke_s for one in renewing
    )


def _two_contents(first: Operation, second: Operation) -> Violation:
    text = f"{_shown(first)} and {_shown(second)}: one version, two contents."
    return _violation(NO_INVENTED_VALUE, text, first, second)


def _read_above(write: Operation, read: Operation) -> Violation:
    text = (
        f"{answer_of(read)} under version {read.stamp}, which is above version {write.stamp}, with "
        f"which {asked(write)} was acknowledged: it was applied again."
    )
    return _violation(APPLIED_ONCE, text, write, read)


def _two_versions(first: Operation, second: Operation) -> Violation:
    text = f"{_shown(first)} and {_shown(second)}: one write, two versions."
    return _violation(APPLIED_ONCE, text, first, second)


def _shown(operation: Operation) -> str:
    what = answer_of(operation) if operation.action is Action.GET else asked(operation)
    return f"{what} has version {operation.stamp}"


def _violation(name: str, text: str, first: Operation, second: Operation) -> Violation:
    last = max(first, second, key=lambda one: one.complete_s)
    pair = tuple(sorted((first, second), key=lambda one: one.number))
    return Violation(name, text, first.key, last.complete_s, pair)
