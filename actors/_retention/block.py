"""Searches a block of records by column, so that no Python loop runs for fast calls."""

from collections.abc import Container, Iterable, Iterator
from itertools import compress, repeat
from operator import eq, ge, or_
from typing import Any, Final, cast

from actors._fields import CAUSE_ID, CHAIN_ID, KIND, MESSAGE_ID, OUTCOME, TOOK, TYPE, WIDTH, Record

_RARE_KINDS: Final = frozenset({"call", "decision", "fault", "problem"})


class RecordBlock:
    """A block of records, stored as one flat list of fields."""

    def __init__(self, fields: list[Any]) -> None:
        self._fields: Final = fields
        self._rows: Final = range(len(fields) // WIDTH)
        self._kinds: Final = fields[KIND::WIDTH]
        self._links: Final = fields[MESSAGE_ID::WIDTH]
        self._causes: Final = fields[CAUSE_ID::WIDTH]
        self._chains: Final = fields[CHAIN_ID::WIDTH]
        self._attempts: Final = self._of_kind("attempt")
        self._endings: Final = self._where(map(str.islower, fields[TYPE::WIDTH]))
        """The rows that end a request or call, or answer an attempt. All have a lowercase type."""
        self._endings.difference_update(self._of_kind("wait"))

    def __getitem__(self, row: int) -> Record:
        return cast("Record", tuple(self._fields[row * WIDTH : (row + 1) * WIDTH]))

    def _where(self, flags: Iterable[object]) -> set[int]:
        return set(compress(self._rows, flags))

    def _of_kind(self, kind: str) -> set[int]:
        return self._where(map(eq, self._kinds, repeat(kind))) if kind in self._kinds else set()

    def unusual_rows(self, slow_s: float) -> list[int]:
        """Return the rows of calls, decisions and faults, and of slow or failed operations."""
        rows = self._where(map(ge, self._fields[TOOK::WIDTH], repeat(slow_s)))
        rows |= self._where(map(_RARE_KINDS.__contains__, self._kinds))
        outcomes = map(self._fields[OUTCOME::WIDTH].__getitem__, self._endings)
        failures = set(compress(self._endings, map("ok".__ne__, outcomes)))
        return sorted(rows | (failures - self._of_kind("answer")))

    def begun(self) -> dict[int, int]:
        """Return the trace id of each request that arrived or was sent, by request id."""
        rows = self._where(map(eq, self._links, self._chains)) | self._attempts
        links = map(self._links.__getitem__, rows)
        found = dict(zip(links, map(self._chains.__getitem__, rows), strict=True))
        found.pop(0, None)
        return found

    def ended(self) -> set[int]:
        """Return the ids of the requests that have ended or were answered."""
        return set(map(self._causes.__getitem__, self._endings))

    def chains_in(self, rows: slice) -> list[int]:
        """Return the non-zero trace ids in these rows."""
        return list(filter(None, self._chains[rows]))

    def attempts_for(self, requests: Container[int]) -> Iterator[Record]:
        """Return the attempts that sent these requests."""
        links = map(self._links.__getitem__, self._attempts)
        return map(self.__getitem__, compress(self._attempts, map(requests.__contains__, links)))

    def links_of(self, chains: Container[int]) -> set[int]:
        """Return the requests and rounds that these trace ids link to."""
        return set(compress(self._links, map(chains.__contains__, self._chains))) - {0}

    def naming(self, ids: Container[int]) -> Iterator[Record]:
        """Return the records that have one of these ids as their trace id or cause."""
        flags = map(or_, map(ids.__contains__, self._chains), map(ids.__contains__, self._causes))
        return map(self.__getitem__, compress(self._rows, flags))
