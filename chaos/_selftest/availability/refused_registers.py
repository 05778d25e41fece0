"""Refused registers: a full cache refuses a new register only while markers fill their room.

An evicted register leaves a marker for some minutes. Beyond `--tombstone-bytes-max`, such markers
get a fifth of the limit if all values are registers, and less beside other values.
"""

from typing import Final

from chaos.history.violation import SPARE_MEMORY, Violation

MARKERS_SHARE: Final = 10
"""Markers have to take at least this part of the limit: half of that fifth."""


def check(counted_bytes: int, limit_bytes: int, at_s: float) -> list[Violation]:
    """Return a violation if a write was refused in a flood of registers without need.

    Args:
        counted_bytes: the most that the markers of a node take beyond `--tombstone-bytes-max`.
        limit_bytes: `--memory-max`.
        at_s: the time of the refusal.
    """
    if counted_bytes >= limit_bytes // MARKERS_SHARE:
        return []
    text = (
        "`add` is refused for lack of memory, although tombstones take only "
        f"{max(counted_bytes, 0)} bytes of the limit of {limit_bytes}, so unread values could be "
        "evicted."
    )
    return [Violation(SPARE_MEMORY, text, at_s=at_s)]
