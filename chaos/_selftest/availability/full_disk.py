"""A full disk is like full memory: only calls that add data fail, with an error that says why."""

import enum
from collections.abc import Sequence

import attrs

from chaos.checkers.phrases import moment
from chaos.history.violation import FULL_DISK, Violation


class CallKind(enum.Enum):
    """What a call does to the size of a database."""

    ADD = enum.auto()
    FREE = enum.auto()
    """It removes or moves data."""
    READ = enum.auto()


@attrs.frozen
class QueueCall:
    """A call to a node. Its `error` is empty if it succeeded."""

    kind: CallKind
    name: str
    node: str
    begin_s: float
    end_s: float
    error: str = ""


def check(
    calls: Sequence[QueueCall], situation: str, *, has_room: bool, has_memory: bool
) -> list[Violation]:
    """Return a violation for the first call that failed without a good reason.

    Args:
        calls: those at healthy nodes, while a majority of the owners was healthy.
        situation: for the report.
        has_room: whether that majority was far from all its limits.
        has_memory: whether it was far from its memory limit.
    """
    for call in calls:
        if not call.error:
            continue
        if call.kind is not CallKind.ADD:
            why = "failed, although it adds no data"
        elif not call.error.startswith("OOM "):
            why = "was neither executed nor refused with OOM"
        elif has_room:
            why = "was refused, although a majority of the owners has room"
        elif has_memory and "disk" not in call.error:
            why = "was refused with an error that does not name the disk"
        else:
            continue
        text = (
            f"{situation}, {call.name} at {call.node} ({moment(call.begin_s)}) {why}: {call.error}"
        )
        return [Violation(FULL_DISK, text, at_s=call.begin_s, nodes=(call.node,))]
    return []
