"""Saturation: a cluster serves what it can under too much load, and recovers afterwards."""

from collections.abc import Mapping
from typing import Final

from chaos.checkers.phrases import counted
from chaos.history.violation import SATURATION, Violation

GOODPUT_SHARE_MIN: Final = 0.8
"""The part of its capacity that an overloaded cluster has to serve."""
SUCCESS_SHARE_MIN: Final = 0.98
"""The part of the calls that has to succeed below the capacity."""
NORMAL_S: Final = 0.25
"""The highest median latency of a cluster that has recovered."""


def check_goodput(goodput: float, capacity: float, times: float, at_s: float) -> list[Violation]:
    """Return a violation if too few calls succeed at a multiple of the capacity."""
    if goodput >= GOODPUT_SHARE_MIN * capacity:
        return []
    text = (
        f"at {times:g} times the capacity of {capacity:.0f} calls per second, only {goodput:.0f} "
        "succeeded."
    )
    return [Violation(SATURATION, text, at_s=at_s)]


def check_normal(success_share: float, median_s: float, when: str, at_s: float) -> list[Violation]:
    """Return a violation if calls below the capacity fail or are slow."""
    if success_share < SUCCESS_SHARE_MIN:
        text = f"{when}, only {success_share:.1%} of the calls succeeded."
    elif median_s > NORMAL_S:
        text = f"{when}, half of the calls took {median_s:.2f} s or more."
    else:
        return []
    return [Violation(SATURATION, text, at_s=at_s)]


def check_deaths(declared: Mapping[str, int], ended: int, at_s: float) -> list[Violation]:
    """Return a violation for each node that has declared more deaths than nodes have ended."""
    return [
        Violation(
            SATURATION,
            f"{node} declared a running node dead: it has seen {counted(count, 'death')}, but "
            f"{counted(ended, 'node has', 'nodes have')} ended.",
            at_s=at_s,
            nodes=(node,),
        )
        for node, count in declared.items()
        if count > ended
    ]
