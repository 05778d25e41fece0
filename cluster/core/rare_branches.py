"""Rare branches of the rules, counted by name.

A search that never reaches a branch says nothing about it. So the rules call `reach` there, and the
explorer and the swarm list the branches that a run has missed. The counts are those of the whole
process, so they include clients and nodes that have ended. No decision depends on them.
"""

from collections import Counter
from enum import Enum, unique
from typing import Final


@unique
class Rare(Enum):
    """A rare branch; the value says what has happened there."""

    GUESS_RESTAMPED = "a coordinator gives a refused guess a new stamp"


REACHED: Final = Counter[Rare]()
"""How often this process has reached each branch."""


def reach(branch: Rare) -> None:
    """Count that a branch was reached."""
    REACHED[branch] += 1
