"""Weaker levels: a call at `ONE` succeeds whenever the same call at `QUORUM` does.

Two calls never meet the same faults. So this is judged only while no fault begins or ends, and for
a call whose client has succeeded at `QUORUM` just before and just after it.
"""

from collections.abc import Sequence

import attrs

from chaos.checkers.phrases import moment
from chaos.history.violation import WEAKER_LEVELS, Violation


@attrs.frozen(kw_only=True)
class LevelCall:
    """One call at `ONE` or `QUORUM`.

    Attributes:
        method: the name of the call.
        key: its key, or the first of its batch.
        level: its level.
        at_s: when it ended, in seconds since the start of the run.
        error: its error; empty: it succeeded.
    """

    method: str
    key: str
    level: str
    at_s: float
    error: str = ""


def check(calls: Sequence[LevelCall]) -> list[Violation]:
    """Return a violation for the first call that has failed only at `ONE`.

    Args:
        calls: those of one client, one after the other, while the faults stay the same.
    """
    for before, weak, after in zip(calls, calls[1:], calls[2:], strict=False):
        has_quorum = all(each.level == "QUORUM" and not each.error for each in (before, after))
        is_same = (weak.method, weak.key) == (after.method, after.key)
        if weak.level == "ONE" and weak.error and has_quorum and is_same:
            text = (
                f"{weak.method} failed at ONE at {moment(weak.at_s)}, and then succeeded at "
                f"QUORUM. The error was {weak.error}"
            )
            return [Violation(WEAKER_LEVELS, text, weak.key, weak.at_s)]
    return []
