"""Reads the answer to the control topic `ring`, from nodes of any release."""

from collections.abc import Mapping
from typing import Any


def copies_per_key(ring: Mapping[str, Any]) -> int:
    """Return how many nodes own each key; 0 while there is no ring."""
    partitions = sum(each["primaries"] for each in ring["nodes"])
    return sum(each["copies"] for each in ring["nodes"]) // max(1, partitions)
