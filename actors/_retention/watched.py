"""Keeps the notes `Watched`, without which the way to a node cannot be told from the node.

A node at work makes one every few seconds, and most name some small delay. So older notes lose
their small delays, which lets them be joined.
"""

import itertools
import re
from collections import deque
from collections.abc import Iterator
from typing import Final

from actors._fields import AT, BYTES, OUTCOME, TOOK, Record

EXACT_MAX: Final = 1_200
OLDER_MAX: Final = 3_000
SMALL_MS: Final = 50  # half of the shortest wait for which a way is blamed
COARSE_S: Final = 60.0  # older notes share their longest unseen time for so long
GAP_S: Final = 0.001  # two notes that are so close leave no time out


class WatchedTimes:
    """The notes `Watched` of one node; see the module."""

    def __init__(self) -> None:
        self._exact: Final = deque[Record]()
        self._older: Final = deque[Record](maxlen=OLDER_MAX)

    def __iter__(self) -> Iterator[Record]:
        return itertools.chain(self._older, self._exact)

    def add(self, note: Record) -> None:
        """Keep the newest note."""
        _append(self._exact, note, coarse_s=0.0)
        if len(self._exact) > EXACT_MAX:
            old = self._exact.popleft()
            if all(int(each) < SMALL_MS for each in re.findall(r"=(\d{1,12})", old[OUTCOME])):
                old = (*old[:OUTCOME], "", old[BYTES])
            _append(self._older, old, COARSE_S)


def _append(notes: deque[Record], note: Record, coarse_s: float) -> None:
    """Append a note, or join it to the last one if neither names a delay."""
    last = notes[-1] if notes else None
    if last and not last[OUTCOME] and not note[OUTCOME]:
        added_s = note[AT] - last[AT]
        joined_s = last[TOOK] + added_s
        if added_s < note[TOOK] + GAP_S and (note[BYTES] == last[BYTES] or joined_s <= coarse_s):
            note = (*note[:TOOK], joined_s, "", max(note[BYTES], last[BYTES]))
            notes.pop()
    notes.append(note)
