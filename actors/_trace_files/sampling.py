"""Picks the records of a sampled trace.

A sample contains a fraction of the requests and actor messages, and all rare events: starts,
failures, decisions, faults and stalls. Slow and failed calls are recognized only when they end.
Their records are added then, so they appear out of time order in the file.
"""

from typing import Final

from actors._fields import CAUSE_ID, CHAIN_ID, KEY_KIND, KIND, MESSAGE_ID, SEQ, Record, sampled

REMEMBERED: Final = 20_000  # each `_RecentNumbers` remembers at least this many

_OF_MESSAGES: Final = frozenset({"send", "deliver", "handle", "timer", "reply"})
_OF_ROUNDS: Final = frozenset({"note", "wait"})
_NEVER_SKIPPED: Final = frozenset({"fail", KEY_KIND})  # `KeyLog` has sampled its records already


class _RecentNumbers:
    """A set that forgets its older half when it is full."""

    def __init__(self) -> None:
        self._newer = set[int]()
        self._older = set[int]()

    def __contains__(self, number: int) -> bool:
        return number in self._newer or number in self._older

    def add(self, number: int) -> None:
        if len(self._newer) >= REMEMBERED:
            self._older = self._newer
            self._newer = set()
        self._newer.add(number)


class TraceSample:
    """Decides which records a sampled file gets. `share` is a fraction from 0 to 1."""

    def __init__(self, share: float) -> None:
        self._share: Final = share
        self._rounds: Final = _RecentNumbers()
        self._taken: Final = _RecentNumbers()

    def takes(self, record: Record) -> bool:
        """Whether to write a new record immediately."""
        if record[KIND] in _NEVER_SKIPPED:
            return True
        if not record[CHAIN_ID] and record[KIND] in _OF_ROUNDS and record[CAUSE_ID]:
            return record[CAUSE_ID] in self._rounds and self._takes_once(record)
        if not record[CHAIN_ID] and record[KIND] not in _OF_MESSAGES:
            return self._takes_once(record)
        if not sampled(record[CHAIN_ID] or record[MESSAGE_ID], self._share):
            return False
        self._rounds.add(record[MESSAGE_ID] or record[CAUSE_ID])
        return True

    def takes_late(self, record: Record) -> bool:
        """Whether to write a record of a slow or failed call. False if it was already taken."""
        is_written = record[CHAIN_ID] and sampled(record[CHAIN_ID], self._share)
        return not is_written and self._takes_once(record)

    def _takes_once(self, record: Record) -> bool:
        is_new = record[SEQ] not in self._taken
        self._taken.add(record[SEQ])
        return is_new
