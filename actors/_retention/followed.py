"""Collects the records of open requests, since any of them may yet turn out to be slow."""

import itertools
from collections.abc import Collection, Iterable
from typing import Final

from actors._fields import CHAIN_ID, KIND, MESSAGE_ID, Record, subject_of
from actors._retention.block import RecordBlock

OPEN_MAX: Final = 4_096  # open requests to track; the oldest are dropped first
OPEN_S: Final = 65.0  # upper bound for request timeouts
FOLLOWED_MAX: Final = 30_000  # total records across all requests
CALL_RECORDS_MAX: Final = 250


class FollowedRequests:
    """Holds the records of open requests and selected trace ids, including their rounds."""

    def __init__(self) -> None:
        self._open: dict[int, tuple[int, float]] = {}
        """For each open request, its call's trace id and when it was first seen."""
        self._records: dict[int, list[Record]] = {}
        self._senders: dict[int, set[int]] = {}
        """For each request, the trace ids of the calls that sent it."""
        self._count = 0
        self._sweep_at = CALL_RECORDS_MAX
        self._swept_s = 0.0

    def add(self, block: RecordBlock, wanted: set[int], now: float) -> None:
        """Collect a block's records for open requests and for the trace ids in `wanted`."""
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
        elif record[KIND] == "call":
            # The call has ended, so its open attempts will get no answer.
            for each in records:
                if each[KIND] == "attempt" and not self._has_arrived(each[MESSAGE_ID]):
                    self._open.pop(each[MESSAGE_ID], None)

    def _has_arrived(self, request: int) -> bool:
        records = self._records.get(request, ())
        return any(each[KIND] == "note" and each[MESSAGE_ID] == request for each in records)

    def records_of(self, chains: Collection[int]) -> list[Record]:
        """Return the records of these trace ids and of related work, oldest first.

        Related work means the calls that sent these requests, and the requests and rounds that any
        of the records link to.
        """
        senders = [sender for each in chains for sender in self._senders.get(each, ())]
        found = sorted(itertools.chain(*self._reached([*chains, *senders]).values()))
        # If there are too many records, keep only the first and the last ones.
        del found[CALL_RECORDS_MAX // 2 : -CALL_RECORDS_MAX // 2]
        return found

    def _reached(self, chains: Iterable[int]) -> dict[int, list[Record]]:
        """Return the records of these trace ids and of all ids that they link to, by id.

        The search starts with the last trace id, and stops after about `FOLLOWED_MAX` records.
        """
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
        """Drop the records that belong neither to open requests nor to the trace ids in `wanted`.

        Do nothing unless the records have grown enough or `OPEN_S` has passed since the last sweep.
        """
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
