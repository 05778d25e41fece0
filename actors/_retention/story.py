"""Keeps the latest records of a node's story, and merges those that repeat.

Some decisions are recorded every second for hours, such as hints or evictions, and a link may flap
all night. The repeats are merged into one record, so that they take one line and do not displace
the earlier records that explain them. A merged record cannot be cut to a period, so a node leaves
its latest records unmerged.
"""

import re
from bisect import bisect, bisect_left
from collections import deque
from collections.abc import Iterator
from functools import reduce
from itertools import chain, pairwise
from typing import Final, TypeAlias

from actors._fields import (
    ACTOR,
    AT,
    BYTES,
    INCARNATION,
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
UNMERGED_MAX: Final = 500
FLAPS_MIN: Final = 4
FLAP_GAP_S: Final = 300.0
"""A problem flaps if it occurs `FLAPS_MIN` times, with no longer gap than this."""
BURST_S: Final = 120.0
"""One occurrence fewer is enough if they all begin within this time."""
PAUSE_S: Final = 2.0
"""A problem has ended and returned if its records are further apart than this."""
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
"""The decisions that begin a problem, and those that end it."""
_CLIENTS_FAIL: Final = "hears that clients cannot reach {} from"
_CLIENTS_REACH: Final = "hears that clients reach {} again from"
BLIP_S: Final = 2.0
"""A shorter complaint is omitted: clients also blame a healthy node that waits for a failed one."""

_Subject: TypeAlias = tuple[str, str, str]
"""The actor, type and peers of a record."""


class KeptStory:
    """One node's story records.

    In a merged record, `took` is the time span that it covers, `queue_len` counts how often the
    problem returned, and `incarnation` is the milliseconds from its first start to its last.

    Attributes:
        dropped_until: The time of the newest dropped record; None if none was dropped.
    """

    def __init__(self, records_max: int = RECORDS_MAX, unmerged_max: int = UNMERGED_MAX) -> None:
        self.dropped_until: float | None = None
        self._merged_max: Final = records_max - unmerged_max
        self._unmerged_max: Final = unmerged_max
        self._unmerged: Final = deque[Record]()
        self._records: Final[dict[int, Record]] = {}
        """The older records, least recently updated first. Each key is `_count` at that update."""
        self._keys: Final[dict[_Subject, list[int]]] = {}
        """The keys of each subject's records, in ascending order."""
        self._count = 0

    def __iter__(self) -> Iterator[Record]:
        return chain(self._records.values(), self._unmerged)

    def add(self, record: Record) -> None:
        """Keep a record."""
        self._unmerged.append(record)
        if len(self._unmerged) > self._unmerged_max:
            self._merge(self._unmerged.popleft())

    def _merge(self, record: Record) -> None:
        """Store a record, merged with the earlier ones that it repeats."""
        if (blip := self._blip_ended_by(record)) is not None:
            self._remove(blip)
            return
        if repeated := self._repeated_by(record):
            for number in self._recoveries_after(repeated[0], _subject_of(record)):
                self._remove(number)
            record = reduce(_merged, [*map(self._remove, repeated), record])
        self._count += 1
        self._records[self._count] = record
        self._keys.setdefault(_subject_of(record), []).append(self._count)
        if len(self._records) > self._merged_max:
            self.dropped_until = self._remove(next(iter(self._records)))[AT]

    def _blip_ended_by(self, record: Record) -> int | None:
        """Return the key of a client's complaint that this record withdraws within `BLIP_S`."""
        if not (clients := re.fullmatch(_CLIENTS_REACH.format("(.*)"), record[TYPE])):
            return None
        complaint = record[ACTOR], _CLIENTS_FAIL.format(clients[1]), record[OUTCOME]
        numbers = self._keys.get(complaint, [])[-FLAPS_MIN:]
        return next(
            (x for x in numbers if _end_of(record) < _begin_of(self._records[x]) + BLIP_S), None
        )

    def _repeated_by(self, record: Record) -> list[int]:
        """Return the keys of the records to merge with a new one, oldest first."""
        numbers = self._keys.get(_subject_of(record), [])
        if numbers and _continues(self._records[numbers[-1]], record):
            return numbers[-1:]
        is_verdict = record[KIND] == "decision" and not record[BYTES]
        if not (record[KIND] == "problem" or (is_verdict and _recovery_of(record[TYPE]))):
            return []
        found: list[int] = []
        first, times = record, 1 + record[QUEUE_LEN]
        for number in reversed(numbers):
            if _begin_of(first) > _end_of(self._records[number]) + FLAP_GAP_S:
                break
            found.insert(0, number)
            first = self._records[number]
            times += 1 + first[QUEUE_LEN]
        is_burst = _begin_of(record) <= _begin_of(first) + BURST_S
        return found if times >= FLAPS_MIN - is_burst else []

    def _recoveries_after(self, first: int, subject: _Subject) -> list[int]:
        """Return the keys after `first` of the recoveries that end no problem but this one."""
        actor, what, peers = subject
        recovery = _recovery_of(what)
        others = [
            self._keys.get((actor, problem, peers), [])
            for problem, end in RECOVERIES.items()
            if end == recovery and problem != what
        ]
        numbers = [0, *self._keys.get((actor, recovery, peers), ())]
        return [
            number
            for previous, number in pairwise(numbers[bisect(numbers, first) - 1 :])
            if all(bisect(keys, previous) == bisect(keys, number) for keys in others)
        ]

    def _remove(self, number: int) -> Record:
        record = self._records.pop(number)
        numbers = self._keys[_subject_of(record)]
        del numbers[bisect_left(numbers, number)]
        if not numbers:
            del self._keys[_subject_of(record)]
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


def _continues(earlier: Record, record: Record) -> bool:
    """Whether a record belongs to the same occurrence as an earlier one of its subject."""
    gap_s = _begin_of(record) - _end_of(earlier)
    if record[KIND] == "problem":
        return gap_s <= PAUSE_S
    return record[KIND] == "decision" and record[BYTES] > 0 and gap_s <= STORY_GAP_S


def _merged(earlier: Record, record: Record) -> Record:
    """Merge two records. A problem keeps its latest figures."""
    begin_s = min(_begin_of(earlier), _begin_of(record))
    has_returned = not _continues(earlier, record)
    last = record if has_returned or record[QUEUE_LEN] else earlier
    last_ms = round((_begin_of(last) - begin_s) * 1000) + last[INCARNATION]
    returns = earlier[QUEUE_LEN] + record[QUEUE_LEN] + has_returned
    return (
        *record[:INCARNATION], last_ms, *record[INCARNATION + 1 : QUEUE_LEN], returns,
        record[WAITED], _end_of(record) - begin_s, record[OUTCOME], earlier[BYTES] + record[BYTES],
    )  # fmt: skip
