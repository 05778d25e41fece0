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
    MESSAGE_ID,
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
        subject = _subject_of(record)
        numbers = self._keys.get(subject)
        if numbers and _continues(self._records[numbers[-1]], record):
            record = _merged(self._remove(numbers[-1]), record)
        elif record[KIND] == "decision" and not record[BYTES]:
            # An occurrence keeps its own line until it ends or recurs, so that it stays visible.
            for each in [subject] if _recovery_of(record[TYPE]) else _ended_by(subject):
                self._merge_flaps(each)
        self._count += 1
        self._records[self._count] = record
        self._keys.setdefault(subject, []).append(self._count)
        if record[KIND] == "problem":
            self._merge_flaps(subject)
        if len(self._records) > self._merged_max:
            self.dropped_until = self._remove(next(iter(self._records)))[AT]

    def _blip_ended_by(self, record: Record) -> int | None:
        """Return the key of a client's complaint that this record withdraws within `BLIP_S`."""
        if not re.fullmatch(_CLIENTS_REACH.format(".*"), record[TYPE]):
            return None
        [complaint] = _ended_by(_subject_of(record))
        numbers = self._keys.get(complaint, [])[-FLAPS_MIN:]
        return next(
            (x for x in numbers if _end_of(record) < _begin_of(self._records[x]) + BLIP_S), None
        )

    def _merge_flaps(self, subject: _Subject) -> None:
        """Merge a problem's latest record with the preceding ones, if the problem flaps."""
        numbers: list[int] = []
        records: list[Record] = []
        for number in reversed(self._keys.get(subject, ())):
            if records and _begin_of(records[0]) > _end_of(self._records[number]) + FLAP_GAP_S:
                break
            numbers.insert(0, number)
            records.insert(0, self._records[number])
        is_burst = len(records) > 1 and _begin_of(records[-1]) <= _begin_of(records[0]) + BURST_S
        if sum(1 + each[QUEUE_LEN] for each in records) >= FLAPS_MIN - is_burst:
            for number in (*self._recoveries_between(subject, numbers), *numbers[:-1]):
                self._remove(number)
            self._records[numbers[-1]] = reduce(_merged, records)

    def _recoveries_between(self, subject: _Subject, flaps: list[int]) -> list[int]:
        """Return the keys of the recoveries between `flaps` that end no other problem."""
        recovery = subject[0], _recovery_of(subject[1]), subject[2]
        others = [self._keys.get(each, []) for each in _ended_by(recovery) if each != subject]
        numbers = [0, *self._keys.get(recovery, ())]
        between = numbers[bisect(numbers, flaps[0]) - 1 : bisect(numbers, flaps[-1])]
        return [
            number
            for previous, number in pairwise(between)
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


def _ended_by(recovery: _Subject) -> list[_Subject]:
    actor, what, peers = recovery
    if clients := re.fullmatch(_CLIENTS_REACH.format("(.*)"), what):
        return [(actor, _CLIENTS_FAIL.format(clients[1]), peers)]
    return [(actor, problem, peers) for problem, end in RECOVERIES.items() if end == what]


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
    figures = returns, record[WAITED], _end_of(record) - begin_s, record[OUTCOME]
    amount = earlier[BYTES] + record[BYTES]
    return (*record[:INCARNATION], last_ms, *record[MESSAGE_ID:QUEUE_LEN], *figures, amount)
