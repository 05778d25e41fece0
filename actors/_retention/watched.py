"""Keeps `Watched` notes, which are needed to tell network delays from delays inside a node.

Each note covers `took` seconds. `outcome` lists the node's longest delays, and `bytes` is the
longest stall, in milliseconds, that the node could have missed. An active node writes a note every
few seconds, which usually lists some small delay. Small delays are removed from older notes so that
the notes can be merged.
"""

import itertools
import re
from collections import deque
from collections.abc import Iterator
from typing import Final

from actors._fields import AT, BYTES, OUTCOME, TOOK, Record

EXACT_MAX: Final = 1_200
OLDER_MAX: Final = 3_000
SMALL_MS: Final = 50  # half of the shortest wait that is attributed to the network
COARSE_S: Final = 60.0  # older notes with different `bytes` are merged up to this duration
GAP_S: Final = 0.001  # notes this close together count as contiguous


class WatchedTimes:
    """One node's `Watched` notes. Recent notes are kept in detail, and older ones are merged."""

    def __init__(self) -> None:
        self._exact: Final = deque[Record]()
        self._older: Final = deque[Record](maxlen=OLDER_MAX)

    def __iter__(self) -> Iterator[Record]:
        return itertools.chain(self._older, self._exact)

    def add(self, note: Record) -> None:
        """Add a note. If there are too many detailed notes, move the oldest one to `_older`."""
        _append(self._exact, note, coarse_s=0.0)
        if len(self._exact) > EXACT_MAX:
            old = self._exact.popleft()
            if all(int(each) < SMALL_MS for each in re.findall(r"=(\d{1,12})", old[OUTCOME])):
                old = (*old[:OUTCOME], "", old[BYTES])
            _append(self._older, old, COARSE_S)


def _append(notes: deque[Record], note: Record, coarse_s: float) -> None:
    """Append a note, or merge it with the last one if they are contiguous and list no delay.

    Notes with different `bytes` are merged only up to a total of `coarse_s` seconds.
    """
    last = notes[-1] if notes else None
    if last and not last[OUTCOME] and not note[OUTCOME]:
        added_s = note[AT] - last[AT]
        joined_s = last[TOOK] + added_s
        if added_s < note[TOOK] + GAP_S and (note[BYTES] == last[BYTES] or joined_s <= coarse_s):
            note = (*note[:TOOK], joined_s, "", max(note[BYTES], last[BYTES]))
            notes.pop()
    notes.append(note)
