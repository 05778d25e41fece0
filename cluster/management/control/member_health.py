"""Summarizes the health of one member, so that pages only have to display it."""

import enum
from collections.abc import Mapping
from typing import Any

from cluster.core.failure_detector.members import ObservedState
from cluster.management.diagnosis.situation import BEHIND_S


class Severity(enum.StrEnum):
    """How much attention a member needs."""

    WELL = "well"
    QUIET = "quiet"
    """It is absent, but owns nothing."""
    WARN = "warn"
    BAD = "bad"


def health_of(row: Mapping[str, Any], *, is_joining: bool) -> dict[str, str]:
    """Return the `text` and `level` of a member's state, and any `disk` problem in a word.

    Args:
        row: the member's row in the overview.
        is_joining: whether the current ring change adds it.
    """
    text, level = _state(row, is_joining=is_joining)
    disk = row.get("disk") or {"failure": "", "behind_s": 0}
    trouble = "failing" if disk["failure"] else "too slow" if disk["behind_s"] > BEHIND_S else ""
    return {"text": text, "level": level.value, "disk": trouble}


def _state(row: Mapping[str, Any], *, is_joining: bool) -> tuple[str, Severity]:
    if (state := row["state"]) != ObservedState.ALIVE:
        level = Severity.WARN if state == ObservedState.SUSPECT else Severity.BAD
        text = "shut down" if state == ObservedState.LEFT else state
        return text, level if row["copies"] else Severity.QUIET
    if row["unanswered"]:
        return f"{', '.join(row['unanswered'])} stalled", Severity.BAD
    if row["error"]:
        return "no answer", Severity.BAD
    stuck, slow, crashed = (_actors(row, each) for each in ("stuck", "slow", "crashed"))
    partitions = "1 partition" if row["warming"] == 1 else f"{row['warming'] or 0:,} partitions"
    states = (
        (stuck, stuck, Severity.BAD),
        (row["ending"], "stopping", Severity.WARN),
        (not row["has_ring"], "has no ring yet", Severity.BAD),
        (row["warming"], f"recovering {partitions}", Severity.WARN),
        (not row["ready"], "not ready", Severity.BAD),
        (slow or crashed, f"ready, {slow or crashed}", Severity.WARN),
        (is_joining, "joining", Severity.WELL),
        (row["role"] != "owner", "ready, owns nothing", Severity.WELL),
    )
    return next(((text, level) for holds, text, level in states if holds), ("ready", Severity.WELL))


def _actors(row: Mapping[str, Any], problem: str) -> str:
    """Name the actors that have a problem, as in "resp, ordered stuck"; empty if there are none."""
    names = [each["actor"] for each in row["actor_problems"] or () if each["problem"] == problem]
    return f"{', '.join(names)} {problem}" if names else ""
