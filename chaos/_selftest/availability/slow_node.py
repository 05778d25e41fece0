"""A slow node is no worse than a dead one, and equally slow nodes keep their leader."""

from collections.abc import Sequence
from statistics import fmean
from typing import Final

from chaos._selftest.availability.full_disk import QueueCall
from chaos.checkers.phrases import counted
from chaos.history.violation import NO_WORSE_THAN_DEAD, Violation

GRACE_S: Final = 10.0
"""The time that the other nodes get to work around a slow one."""
SLOWER_MAX: Final = 2.0
CHANGES_MAX: Final = 1
"""Only trying another leader shows whether the node or the load is to blame."""


def check_latency(
    slow: Sequence[QueueCall], dead: Sequence[QueueCall], fault: str
) -> list[Violation]:
    """Compare the calls from `GRACE_S` after a fault with the same load while its node is dead."""
    assert slow, "no calls prove nothing"
    slow_s, dead_s = (fmean(each.end_s - each.begin_s for each in calls) for calls in (slow, dead))
    if failed := [each for each in (*slow, *dead) if each.error]:
        text = f"{counted(len(failed), 'call')} failed, the first with {failed[0].error}"
    elif slow_s > SLOWER_MAX * dead_s:
        text = f"a call took {slow_s * 1000:.1f} ms, but {dead_s * 1000:.1f} ms with that node dead"
    else:
        return []
    return [Violation(NO_WORSE_THAN_DEAD, f"{fault}: {text}", at_s=slow[0].begin_s)]


def check_leader_changes(changes: int, fault: str) -> list[Violation]:
    """Return a violation if the leader has changed too often under one lasting fault."""
    if changes <= CHANGES_MAX:
        return []
    return [Violation(NO_WORSE_THAN_DEAD, f"{fault}: the leader changed {changes} times")]
