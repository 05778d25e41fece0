"""Idle silence: a cluster at rest does nothing while it gets no requests.

Counters of repairs, transfers, resends and the like are read twice, some time apart. None may have
changed, except by an explicitly allowed amount.
"""

from collections.abc import Mapping
from typing import Final

from chaos.history.violation import IDLE_SILENCE, Violation

_NOTHING: Final[Mapping[str, float]] = {}


def check(
    before: Mapping[str, float],
    after: Mapping[str, float],
    *,
    allowed: Mapping[str, float] = _NOTHING,
    at_s: float = 0.0,
) -> list[Violation]:
    """Return one violation that lists all counters that changed.

    Args:
        before: counters by name, at the beginning of the silence.
        after: counters by name, at its end. A counter missing from one of the two counts as 0.
        allowed: by how much a counter may have changed, by name; others not at all.
        at_s: when `after` was read, in seconds since the start of the run.
    """
    moved = []
    for name in dict.fromkeys((*before, *after)):
        step = after.get(name, 0.0) - before.get(name, 0.0)
        if abs(step) > allowed.get(name, 0.0):
            moved.append(f"{name} by {step:g}")
    if not moved:
        return []
    text = f"these counters changed while the cluster was idle: {', '.join(moved)}."
    return [Violation(IDLE_SILENCE, text, at_s=at_s)]
