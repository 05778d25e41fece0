"""One sick node: calls succeed if the other replicas would be enough without it.

A **handicap** is a time in which a node is not healthy. One handicap excuses no call, since each
key has three replicas. Two excuse the calls that need both nodes. A node that only cannot save
still serves ordinary keys, so these have to be served beside it and the sick node.

A broken link is one handicap, but the cluster may exclude either of its ends. It costs a key at
most one replica: that of the sick node, or else that of the other end while it is void.
"""

import math
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

import attrs

from chaos.checkers.phrases import counted, moment
from chaos.history.violation import HEALTHY_MAJORITY, NO_WORSE_THAN_DEAD, Violation

Span = tuple[float, float]

HANDICAPS_MAX: Final = 1
"""Most replicas of a key that the other ones can do without."""


@attrs.define
class Handicap:
    """A time in which a node is not healthy. With `serves_keys`, only its disk fails.

    If the fault is a broken link, `other_end` names the second node.
    """

    node: str
    from_s: float
    until_s: float = math.inf
    serves_keys: bool = False
    other_end: str = ""


@attrs.frozen
class UnservedCall:
    """A call that has failed.

    Attributes:
        what: the kind of call, and its client.
        key: its key; empty if it needs disks, or keys that the caller does not know.
        span: when it began and ended.
        error: the text of its error.
        void: the members that were excluded when it began or ended.
    """

    what: str
    key: str
    span: Span
    error: str
    void: frozenset[str] = frozenset()


def check_calls(
    failures: Sequence[UnservedCall],
    handicaps: Sequence[Handicap],
    upsets: Sequence[Span],
    owners: Mapping[str, Sequence[str]],
) -> list[Violation]:
    """Return a violation for each property that some of the failures break.

    Args:
        failures: in order of time.
        handicaps: of all nodes.
        upsets: the short times after a fault in which any call may fail.
        owners: of each key that has failed.
    """
    broken: dict[str, list[UnservedCall]] = {}
    for failure in failures:
        if any(_overlap(failure.span, upset) for upset in upsets):
            continue
        if name := _broken_by(failure, handicaps, owners):
            broken.setdefault(name, []).append(failure)
    return [_violation(name, calls) for name, calls in broken.items()]


def _broken_by(
    failure: UnservedCall, handicaps: Sequence[Handicap], owners: Mapping[str, Sequence[str]]
) -> str:
    """Return the property that demands the success of a call; empty if none does."""
    current = [each for each in handicaps if _overlap(failure.span, (each.from_s, each.until_s))]
    if failure.key:
        current = list(_at_owners(current, owners[failure.key], failure.void))
    if len({each.node for each in current}) <= HANDICAPS_MAX:
        return HEALTHY_MAJORITY
    absent = {each.node for each in current if not each.serves_keys}
    return NO_WORSE_THAN_DEAD if failure.key and len(absent) <= HANDICAPS_MAX else ""


def _at_owners(
    handicaps: Sequence[Handicap], owners: Sequence[str], void: frozenset[str]
) -> Iterator[Handicap]:
    """Yield the handicaps that affect a key, each with the owner that it affects."""
    for each in handicaps:
        if each.node in owners:
            yield each
        elif each.other_end in owners and each.other_end in void:
            yield attrs.evolve(each, node=each.other_end)


def _overlap(span: Span, other: Span) -> bool:
    begin_s, end_s = span
    other_begin_s, other_end_s = other
    return begin_s <= other_end_s and other_begin_s <= end_s


def _violation(name: str, failures: Sequence[UnservedCall]) -> Violation:
    first = failures[0]
    begin_s, _ = first.span
    _, end_s = failures[-1].span
    text = (
        f"{counted(len(failures), 'call')} failed despite enough healthy replicas, from "
        f"{moment(begin_s)} to {moment(end_s)}. The first was {first.what}: {first.error}"
    )
    return Violation(name, text, at_s=begin_s)
