"""Delta debugging (Zeller and Hildebrandt, 2002): remove halves, then quarters, and so on."""

import math
from collections.abc import Callable, Sequence
from typing import Final

RUNS_MAX: Final = 80
"""The maximum number of runs that callers spend on shrinking one failure."""


def minimize[PartT](
    parts: Sequence[PartT], fails: Callable[[tuple[PartT, ...]], bool]
) -> tuple[PartT, ...]:
    """Return a few of the parts that still fail; no single one of them can be left out.

    Args:
        parts: parts that are known to fail.
        fails: whether these parts fail, in the order of `parts`.
    """
    left = tuple(parts)
    if left and fails(()):
        return ()
    pieces = 2
    while len(left) > 1:
        size = math.ceil(len(left) / pieces)
        for start in range(0, len(left), size):
            rest = left[:start] + left[start + size :]
            if rest and fails(rest):
                left = rest
                pieces = max(2, pieces - 1)
                break
        else:
            if size == 1:
                break
            pieces = min(len(left), 2 * pieces)
    return left
