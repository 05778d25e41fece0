"""Reduces the steps that no order explains to a few that contradict each other.

Leaving out knowledge never creates a contradiction: a write that no longer counts as certain may
have taken effect at any time, or never, and a read may be left out. If no order explains the rest,
the rest is a smaller contradiction. So groups of steps are dropped one after the other, large
groups first, as long as a contradiction remains (as in delta debugging: Zeller and Hildebrandt,
"Simplifying and isolating failure-inducing input", 2002).

The first reduction drops all steps that completed after the first contradiction.
"""

import math
from collections.abc import Collection, Sequence
from typing import Final

import attrs

from chaos.checkers.linearizable.linear_search import SearchVerdict, search
from chaos.checkers.linearizable.steps import SearchStep

SEARCHES_MAX: Final = 60
BUDGET: Final = 2_000
"""Most states for each search. An undecided search counts as no contradiction."""
FIRST_BUDGET: Final = 20_000
"""The same for the few searches of the first reduction."""


def minimal_contradiction(steps: Sequence[SearchStep]) -> list[SearchStep]:
    """Return a few certain steps that no order explains, in order of completion.

    Args:
        steps: all steps of one key, in order of invocation; no order explains them.
    """
    certain = sorted((step for step in steps if step.is_certain), key=lambda step: step.end_s)
    low = 0
    high = len(certain)
    while high - low > 1:  # `high` steps contradict each other
        middle = (low + high) // 2
        if _contradict(steps, certain[:middle], FIRST_BUDGET):
            high = middle
        else:
            low = middle
    return _fewest(steps, certain[:high])


def _fewest(steps: Sequence[SearchStep], certain: list[SearchStep]) -> list[SearchStep]:
    """Drop ever smaller groups of the certain steps, as long as a contradiction remains."""
    searches = 0
    size = len(certain) // 2
    while size and searches < SEARCHES_MAX:
        at = 0
        while at < len(certain) and searches < SEARCHES_MAX:
            fewer = certain[:at] + certain[at + size :]
            searches += 1
            if _contradict(steps, fewer):
                certain = fewer
            else:
                at += size
        size //= 2
    return certain


def _contradict(
    steps: Sequence[SearchStep], certain: Collection[SearchStep], budget: int = BUDGET
) -> bool:
    """Whether no order explains the steps if only these are certain."""
    if not certain:
        return False
    kept = set(map(id, certain))
    until_s = max(step.end_s for step in certain)
    weaker = [
        step if id(step) in kept else attrs.evolve(step, end_s=math.inf, is_certain=False)
        for step in steps
        if id(step) in kept or (step.changes and step.invoke_s <= until_s)
    ]
    return search(weaker, budget) is SearchVerdict.NONE
