"""Versions identify writes: one version has one content, and a write is applied once.

* If a key has two contents under one version, one of them was made up.
* The node that coordinates a write gives it its version. If the write meets a higher version, the
  same node restamps it, and the last of its versions is acknowledged. So its value is never read
  under a later version, nor under versions of two nodes: then the write was applied twice, and
  could be seen on both sides of another write. A client on the direct path stamps its write first,
  and may hand it over to a node: so a client's version may be followed by a node's.

Two things give a value a later version, from any node: an expire, and a read that finds a write at
ONE with one owner only and writes it to the others.

The text of a version is `<clock>-<node's boot>`; other texts are compared, but name no node.
"""

import re
from collections.abc import Iterable
from typing import Final

from chaos.checkers.levels import ONE_OWNER, share_of
from chaos.checkers.phrases import answer_of, asked
from chaos.history.operations import LIFE, Action, Operation, OperationOutcome
from chaos.history.violation import APPLIED_ONCE, NO_INVENTED_VALUE, Violation

CLIENT_BOOT: Final = re.compile("[4-7][0-9a-f]{15}")
"""The boot half of a version that a client made; a node's begins with 0, since it is a time."""


def check(operations: Iterable[Operation]) -> list[Violation]:
    """Return a violation for every operation whose version contradicts another one of its key."""
    some = list(operations)
    sets = {(one.key, one.value): one for one in some if one.action is Action.SET}
    contents: dict[tuple[str, str], Operation] = {}
    boots: dict[tuple[str, str], Operation] = {}
    renewing: dict[str, list[Operation]] = {}
    for one in some:
        if one.action is Action.EXPIRE and one.found is not False:
            renewing.setdefault(one.key, []).append(one)
    found: list[Violation] = []
    for one in some:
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
        other = _of_another_node(boots, one)
        if other is not None:
            found.append(_two_nodes(other, one))
    return found


def _of_another_node(boots: dict[tuple[str, str], Operation], one: Operation) -> Operation | None:
    """Return an earlier operation that shows another node's version of the same write, or None.

    `boots` holds the first operation for each write, and is updated.
    """
    what = one.key, one.value or ""
    other = boots.setdefault(what, one)
    if _was_handed_over(other, one):
        boots[what] = max(other, one, key=lambda each: each.stamp)
        return None
    return None if _boot_of(other) == _boot_of(one) else other


def _may_be_renewed(write: Operation, read: Operation, renewing: Iterable[Operation]) -> bool:
    """Whether the written value may have got a later version legally before it was read."""
    if share_of(write) == ONE_OWNER:
        return True
    return any(
        one.invoke_s < read.complete_s and one.effect_end_s > write.invoke_s for one in renewing
    )


def _boot_of(operation: Operation) -> str:
    return operation.stamp.partition("-")[2]


def _was_handed_over(one: Operation, other: Operation) -> bool:
    """Whether the lower of two versions is a client's, and the higher one a node's."""
    earlier, later = sorted((one, other), key=lambda each: each.stamp)
    is_of_client = CLIENT_BOOT.fullmatch(_boot_of(earlier)) is not None
    return is_of_client and CLIENT_BOOT.fullmatch(_boot_of(later)) is None


def _two_contents(first: Operation, second: Operation) -> Violation:
    text = f"{_shown(first)} and {_shown(second)}: one version, two contents."
    return _violation(NO_INVENTED_VALUE, text, first, second)


def _read_above(write: Operation, read: Operation) -> Violation:
    text = (
        f"{answer_of(read)} under version {read.stamp}, which is above version {write.stamp}, with "
        f"which {asked(write)} was acknowledged: it was applied again."
    )
    return _violation(APPLIED_ONCE, text, write, read)


def _two_nodes(first: Operation, second: Operation) -> Violation:
    text = f"{_shown(first)} and {_shown(second)}: two nodes have versioned one write."
    return _violation(APPLIED_ONCE, text, first, second)


def _shown(operation: Operation) -> str:
    what = answer_of(operation) if operation.action is Action.GET else asked(operation)
    return f"{what} has version {operation.stamp}"


def _violation(name: str, text: str, first: Operation, second: Operation) -> Violation:
    last = max(first, second, key=lambda one: one.complete_s)
    pair = tuple(sorted((first, second), key=lambda one: one.number))
    return Violation(name, text, first.key, last.complete_s, pair)
