"""Allowances hold: the files and the memory of a node stay within what the manual says to allow."""

from collections.abc import Sequence
from typing import Final

import attrs

from chaos.checkers.phrases import moment
from chaos.history.violation import ALLOWANCES, Violation

FILES_FACTOR: Final = 3
FILES_FIXED_BYTES: Final = 1 << 20
"""For the journal, and the hundredth of a small disk that a log may always take."""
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
        held_bytes: the memory that its database really holds, with all that is kept for others.
    """

    at_s: float
    node: str
    data_bytes: int = 0
    file_bytes: int = 0
    held_bytes: int = 0


def check(samples: Sequence[NodeUsage], memory_max_bytes: int) -> list[Violation]:
    """Return a violation for the worst excess of each allowance.

    Files shrink later than the data. So they are compared with the most data in any sample so far,
    and samples must be in order of time.
    """
    worst = dict[str, tuple[float, Violation]]()
    data_bytes = 0
    for each in samples:
        data_bytes = max(data_bytes, each.data_bytes)
        for what, used_bytes, allowed_bytes in (
            ("files", each.file_bytes, FILES_FACTOR * data_bytes + FILES_FIXED_BYTES),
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
