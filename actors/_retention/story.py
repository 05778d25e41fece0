"""Keeps the latest records of a node's story, so that it is available without trace files.

Some decisions are recorded every second for hours, such as hints or evictions. The repeats are
merged into one record, so that they do not displace the earlier decisions that explain them.
"""

from collections.abc import Iterator
from typing import Final, TypeAlias

from actors._fields import ACTOR, AT, BYTES, KIND, OUTCOME, STORY_GAP_S, TOOK, TYPE, WAITED, Record

RECORDS_MAX: Final = 2_000

_Subject: TypeAlias = tuple[str, str, str]
"""The actor, type and peers of a decision."""


class KeptStory:
    """One node's story records. In a merged decision, `took` is the time span that it covers.

    Attributes:
        dropped_until: The time of the newest dropped record; None if none was dropped.
    """

    def __init__(self) -> None:
        self.dropped_until: float | None = None
        self._records: Final[dict[int, Record]] = {}
        """The records, least recently updated first. Each key is `_count` at the last update."""
        self._sums: Final[dict[_Subject, int]] = {}
        """For each decision that has an amount, the key of its latest record in `_records`."""
        self._count = 0

    def __iter__(self) -> Iterator[Record]:
        return iter(self._records.values())

    def add(self, record: Record) -> None:
        """Keep a record. A decision with an amount is merged with a recent one of the same kind."""
        self._count += 1
        if record[KIND] == "decision" and record[BYTES]:
            subject = _subject_of(record)
            number = self._sums.get(subject)
            if number is not None and _continues(record, self._records[number]):
                record = _sum_of(self._records.pop(number), record)
            self._sums[subject] = self._count
        self._records[self._count] = record
        if len(self._records) > RECORDS_MAX:
            self._drop_oldest()

    def _drop_oldest(self) -> None:
        number = next(iter(self._records))
        record = self._records.pop(number)
        self.dropped_until = record[AT]
        if self._sums.get(_subject_of(record)) == number:
            del self._sums[_subject_of(record)]


def _subject_of(record: Record) -> _Subject:
    return record[ACTOR], record[TYPE], record[OUTCOME]


def _time_of(record: Record) -> float:
    return record[AT] - record[WAITED]


def _continues(record: Record, earlier: Record) -> bool:
    return _time_of(record) <= _time_of(earlier) + STORY_GAP_S


def _sum_of(earlier: Record, record: Record) -> Record:
    covered_s = earlier[TOOK] + _time_of(record) - _time_of(earlier)
    return (*record[:TOOK], covered_s, record[OUTCOME], earlier[BYTES] + record[BYTES])
