"""Keeps the latest records of a node's story, and merges those that repeat.

Some decisions are recorded every second for hours, such as hints or evictions, and a link may flap
all night. The repeats are merged into one record, so that they take one line and do not displace
the earlier records that explain them.
"""

import re
from collections.abc import Iterator
from functools import reduce
from typing import Final, TypeAlias

from actors._fields import (
    ACTOR,
    AT,
    BYTES,
    KIND,
    OUTCOME,
    QUEUE_LEN,
    STORY_GAP_S,
    TOOK,
    TYPE,
    WAITED,
    Record,
)

RECORDS_MAX: Final = 2_000
FLAP_GAP_S: Final = 300.0
"""A problem that returns within this time stays on its line."""
PAUSE_S: Final = 2.0
"""A problem has ended and returned if its records are further apart than this."""
FLAPS_MIN: Final = 3
RECOVERIES: Final = {
    "cannot reach": "reaches",
    "needs other nodes to reach": "declares alive",
    "suspects": "declares alive",
    "declares dead": "declares alive",
    "fails the handshake with": "completes the handshake with",
    "finds its disk failing": "saves to its disk again",
    "finds its disk full": "saves to its disk again",
    "redirects clients, as its peers answer late": "stops redirecting clients",
}
"""The decisions that begin a problem, and those that end it. `FLAPS_MIN` or more beginnings are
merged, and the recoveries between them are dropped."""
_CLIENTS_FAIL: Final = "hears that clients cannot reach {} from"
_CLIENTS_REACH: Final = "hears that clients reach {} again from"
BLIP_S: Final = 2.0
"""A shorter complaint is omitted: clients also blame a healthy node that waits for a failed one."""

_Subject: TypeAlias = tuple[str, str, str]
"""The actor, type and peers of a record."""


class KeptStory:
    """One node's story records.

    In a merged record, `took` is the time span that it covers, and `queue_len` counts how often the
    problem returned.

    Attributes:
        dropped_until: The time of the newest dropped record; None if none was dropped.
    """

    def __init__(self, records_max: int = RECORDS_MAX) -> None:
        self.dropped_until: float | None = None
        self._records_max: Final = records_max
        self._records: Final[dict[int, Record]] = {}
        """The records, least recently updated first. Each key is `_count` at the last update."""
        self._latest: Final[dict[_Subject, list[int]]] = {}
        """The keys of each subject's last `FLAPS_MIN` records, oldest first."""
        self._count = 0

    def __iter__(self) -> Iterator[Record]:
        return iter(self._records.values())

    def add(self, record: Record) -> None:
        """Keep a record, merged with the earlier ones that it repeats."""
        if (blip := self._blip_ended_by(record)) is not None:
            self._remove(blip)
            return
        subject = _subject_of(record)
        if repeated := self._repeated_by(record):
            recovery = record[ACTOR], _recovery_of(record[TYPE]), record[OUTCOME]
            for number in [x for x in self._latest.get(recovery, ()) if x > repeated[0]]:
                self._remove(number)
            record = reduce(_merged, [*map(self._remove, repeated), record])
        self._count += 1
        self._records[self._count] = record
        self._latest[subject] = [*self._latest.get(subject, ()), self._count][-FLAPS_MIN:]
        if len(self._records) > self._records_max:
            self.dropped_until = self._remove(next(iter(self._records)))[AT]

    def _blip_ended_by(self, record: Record) -> int | None:
        """Return the key of a client's complaint that this record withdraws within `BLIP_S`."""
        if not (clients := re.fullmatch(_CLIENTS_REACH.format("(.*)"), record[TYPE])):
            return None
        complaint = record[ACTOR], _CLIENTS_FAIL.format(clients[1]), record[OUTCOME]
        numbers = self._latest.get(complaint, ())
        return next(
            (x for x in numbers if _end_of(record) < _begin_of(self._records[x]) + BLIP_S), None
        )

    def _repeated_by(self, record: Record) -> list[int]:
        """Return the keys of the records to merge with a new one, oldest first."""
        if record[KIND] == "problem":
            count, gap_s = 1, FLAP_GAP_S
        elif record[KIND] == "decision" and record[BYTES]:
            count, gap_s = 1, STORY_GAP_S
        elif record[KIND] == "decision" and _recovery_of(record[TYPE]):
            count, gap_s = FLAPS_MIN - 1, FLAP_GAP_S
        else:
            return []
        found: list[int] = []
        for number in reversed(self._latest.get(_subject_of(record), ())):
            earlier = self._records[number]
            if _begin_of(record) > _end_of(earlier) + gap_s:
                break
            found.insert(0, number)
            if len(found) == count or earlier[QUEUE_LEN]:
                return found
            record = earlier
        return []

    def _remove(self, number: int) -> Record:
        record = self._records.pop(number)
        subject = _subject_of(record)
        if others := [each for each in self._latest.pop(subject, ()) if each != number]:
            self._latest[subject] = others
        return record


def _recovery_of(what: str) -> str:
    if clients := re.fullmatch(_CLIENTS_FAIL.format("(.*)"), what):
        return _CLIENTS_REACH.format(clients[1])
    return RECOVERIES.get(what, "")


def _begin_of(record: Record) -> float:
    return _end_of(record) - record[TOOK]


def _end_of(record: Record) -> float:
    return record[AT] - record[WAITED]


def _subject_of(record: Record) -> _Subject:
    is_problem = record[KIND] == "problem"  # its outcome ends with figures that vary
    outcome = "; ".join(record[OUTCOME].split("; ")[:2]) if is_problem else record[OUTCOME]
    return record[ACTOR], record[TYPE], outcome


def _merged(earlier: Record, record: Record) -> Record:
    """Merge two records. A problem keeps its latest figures."""
    is_continued = record[KIND] == "problem" and _begin_of(record) <= _end_of(earlier) + PAUSE_S
    returns = earlier[QUEUE_LEN] + record[QUEUE_LEN] + (not (is_continued or record[BYTES]))
    covered_s = _end_of(record) - min(_begin_of(earlier), _begin_of(record))
    amount = earlier[BYTES] + record[BYTES]
    return (*record[:QUEUE_LEN], returns, record[WAITED], covered_s, record[OUTCOME], amount)
