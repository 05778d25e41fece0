"""Catching up ends, at any fill level, if the link is faster than the writes."""

import math
from collections.abc import Sequence
from typing import Final

from chaos.checkers.phrases import moment
from chaos.history.violation import CATCHING_UP, Violation

GRACE_S: Final = 20.0
"""Seconds in which a node starts and finds the leader."""
SLACK: Final = 2
"""A node may take so many times as long as the data needs over the spare rate of its link."""


def allowed_s(data_bytes: int, spare_bytes_s: float) -> float:
    """Return how long catching up may take if the link exceeds the writes by this rate."""
    return GRACE_S + SLACK * data_bytes / spare_bytes_s if spare_bytes_s > 0 else math.inf


def check(
    behind: Sequence[str], since_s: float, now_s: float, data_bytes: int, spare_bytes_s: float
) -> list[Violation]:
    """Return a violation if nodes that have been `behind` since `since_s` have had their time."""
    if not behind or now_s - since_s <= allowed_s(data_bytes, spare_bytes_s):
        return []
    link = "" if math.isinf(spare_bytes_s) else f" and {spare_bytes_s:,.0f} bytes/s to spare"
    text = (
        f"{', '.join(behind)} did not catch up and become ready in {now_s - since_s:.0f} s from "
        f"{moment(since_s)}, with {data_bytes:,} bytes of data{link}."
    )
    return [Violation(CATCHING_UP, text, at_s=now_s, nodes=tuple(behind))]
