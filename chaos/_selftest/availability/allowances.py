"""Allowances hold: the files and the memory of a node stay within what the manual says to allow."""

from collections.abc import Sequence
from math import inf
from typing import Final

import attrs

from chaos.checkers.phrases import moment
from chaos.history.violation import ALLOWANCES, Violation

FILES_FACTOR: Final = 3
FILES_FIXED_BYTES: Final = 1 << 20
"""For the journal, and the hundredth of a small disk that a log may always take."""
COMPACTION_FACTOR: Final = 1.25
"""What one compaction adds to the files, as a multiple of the data."""
ROWS_FACTOR: Final = 1.1
"""By how much concurrent writes may overshoot `--memory-max`."""
PLANNED_FACTOR: Final = 1.5
"""The part of the planned memory that grows with `--memory-max`. It also covers the entry that a
full owner has to take before it can apply it."""


@attrs.frozen(kw_only=True)
class NodeUsage:
    """What one node uses at one moment.

    Attributes:
        at_s: seconds since the start of the run.
        node: the node.
        data_bytes: the memory of its rows.
        file_bytes: the size of all its files.
        disk_bytes: the size of its disk.
        held_bytes: the memory that its database really holds, with all that is kept for others.
    """

    at_s: float
    node: str
    data_bytes: int = 0
    file_bytes: int = 0
    disk_bytes: float = inf
    held_bytes: int = 0


def check(samples: Sequence[NodeUsage], memory_max_bytes: int) -> list[Violation]:
    """Return a violation for the worst excess of each allowance.

    Files shrink later than the data. So they are compared with the most data in any sample so far,
    and samples must be in order of time. On a disk below the allowance, a log that cannot be
    compacted fills the disk rather than stop. Once that is enlarged, one compaction is extra.
    """
    worst = dict[str, tuple[float, Violation]]()
    data_bytes, uncompacted = 0, dict[str, int]()
    for each in samples:
        data_bytes = max(data_bytes, each.data_bytes)
        files_max: float = FILES_FACTOR * data_bytes + FILES_FIXED_BYTES
        compaction_bytes = COMPACTION_FACTOR * data_bytes
        if each.file_bytes + compaction_bytes <= files_max:
            uncompacted.pop(each.node, None)
        elif each.disk_bytes < files_max:
            uncompacted[each.node] = each.file_bytes
        files_max = max(files_max, uncompacted.get(each.node, 0) + compaction_bytes)
        for what, used_bytes, allowed_bytes in (
            ("files", each.file_bytes, files_max),
            ("rows", each.data_bytes, ROWS_FACTOR * memory_max_bytes),
            ("rows, entries and exports", each.held_bytes, PLANNED_FACTOR * memory_max_bytes),
        ):
            excess = used_bytes - allowed_bytes
            if excess > 0 and (what not in worst or excess > worst[what][0]):
                text = (
                    f"at {moment(each.at_s)}, the {what} of {each.node} take {used_bytes:,.0f} "
                    f"bytes instead of at most {allowed_bytes:,.0f}, for {data_bytes:,} bytes of "
                    f"data and a --memory-max of {memory_max_bytes:,}."
                )
                worst[what] = (
                    excess,
                    Violation(ALLOWANCES, text, at_s=each.at_s, nodes=(each.node,)),
                )
    return [violation for _, violation in worst.values()]
