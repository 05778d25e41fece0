"""Collects the records of open requests, since any of them may yet turn out to be slow."""

import itertools
from collections.abc import Collection, Iterable
from typing import Final

from actors._fields import CHAIN_ID, KIND, MESSAGE_ID, Record, subject_of
from actors._retention.block import RecordBlock

OPEN_MAX: Final = 4_096  # requests; beyond that the oldest are given up
OPEN_S: Final = 65.0  # no request has a later deadline
FOLLOWED_MAX: Final = 30_000  # records of all requests together
CALL_RECORDS_MAX: Final = 250


class FollowedRequests:
    """The records of open requests and of wanted chains, with those of their rounds."""

    def __init__(self) -> None:
        self._open: dict[int, tuple[int, float]] = {}
        """By request: the chain that waits for it, and since when."""
        self._records: dict[int, list[Record]] = {}
        self._senders: dict[int, set[int]] = {}
        """By request: the chains that have sent it."""
        self._count = 0
        self._sweep_at = CALL_RECORDS_MAX
        self._swept_s = 0.0

    def add(self, block: RecordBlock, wanted: set[int], now: float) -> None:
        """Take the records of open requests and of the wanted chains out of a block."""
        begun = block.begun()
        ended = block.ended()
        for request in self._open.keys() & ended:
            del self._open[request]
        fresh = {request: (begun[request], now) for request in begun.keys() - ended}
        self._open |= fresh
        ids = wanted | {chain for chain, _ in fresh.values()}
        ids |= {each[CHAIN_ID] for each in block.attempts_for(ids)}
        ids.update(self._records)
        while links := block.links_of(ids) - ids:
            ids |= links
        for each in ids.difference(self._records):
            self._records[each] = []
        for record in block.naming(ids):
            self._add(record)

    def _add(self, record: Record) -> None:
        records = self._records.get(subject_of(record))
        if records is None:
            return
        if len(records) >= CALL_RECORDS_MAX:
            del records[CALL_RECORDS_MAX // 2]  # keeps the first and the latest records
        records.append(record)
        self._count += 1
        if record[KIND] == "attempt":
            self._senders.setdefault(record[MESSAGE_ID], set()).add(record[CHAIN_ID])
        elif record[KIND] == "call":  # its unanswered attempts will get no answer
            for each in records:
                if each[KIND] == "attempt" and not self._has_arrived(each[MESSAGE_ID]):
                    self._open.pop(each[MESSAGE_ID], None)

    def _has_arrived(self, request: int) -> bool:
        """Whether this node coordinates a request."""
        records = self._records.get(request, ())
        return any(each[KIND] == "note" and each[MESSAGE_ID] == request for each in records)

    def records_of(self, chains: Collection[int]) -> list[Record]:
        """Return the records of chains, of their senders, and of all that these lead to."""
        senders = [sender for each in chains for sender in self._senders.get(each, ())]
        found = sorted(itertools.chain(*self._reached([*chains, *senders]).values()))
        del found[CALL_RECORDS_MAX // 2 : -CALL_RECORDS_MAX // 2]  # the middle, if too many
        return found

    def _reached(self, chains: Iterable[int]) -> dict[int, list[Record]]:
        """Follow the links of chains, the last one first, up to `FOLLOWED_MAX` records."""
        reached: dict[int, list[Record]] = {}
        waiting = list(chains)
        count = 0
        while waiting and count < FOLLOWED_MAX:
            each = waiting.pop()
            if each in self._records and each not in reached:
                reached[each] = records = self._records[each]
                count += len(records)
                waiting += [record[MESSAGE_ID] for record in records]
        return reached

    def sweep(self, wanted: set[int], now: float) -> None:
        """Drop all but the open requests and the wanted chains, if the rest is large or old."""
        if self._count + len(self._records) < self._sweep_at and now < self._swept_s + OPEN_S:
            return
        self._swept_s = now
        recent = [request for request, (_, since_s) in self._open.items() if now - since_s < OPEN_S]
        self._open = {request: self._open[request] for request in recent[-OPEN_MAX:]}
        senders = [sender for each in self._open for sender in self._senders.get(each, ())]
        open_chains = [chain for chain, _ in self._open.values()]
        self._records = self._reached([*wanted, *senders, *open_chains])
        self._senders = {each: self._senders[each] for each in self._senders.keys() & self._records}
        self._count = sum(map(len, self._records.values()))
        size = self._count + len(self._records)
        allowed_growth = size // 2 + CALL_RECORDS_MAX
        self._sweep_at = size + allowed_growth
