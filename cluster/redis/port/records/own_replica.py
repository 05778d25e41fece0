"""Answers reads from this node's own replica, for clients that ask for it (READONLY).

Such a client may miss what others have just written, but never its own writes. So after each write
through this port, the own replica is compared with the outcome. If it does not hold exactly that
write, the key is **unsure**, and is read in the ordinary way. That happens if another node has
coordinated the write, if this one has missed it, and if a command such as DEL found nothing to
change. The replica of a register may hold a proposal that has lost, so a register is unsure, too,
until its record is known to be chosen.

An unsure key is read again in the background, and is sure again once the replica equals the result.
Keys of other owners are not noted: a replica that this node gets later is pulled from enough owners
to have every acknowledged write.

If too many keys are unsure, all are forgotten. For the connections that were open then, every key
is unsure until it has been checked.
"""

from collections.abc import Awaitable, Callable, Iterable, Sequence
from itertools import filterfalse, islice
from math import inf
from typing import Any, Final

import trio

from cluster.core.storage.clock import STAMP_BYTES, is_ballot, step_stamp
from cluster.core.storage.memory.watermarks import is_watermark
from cluster.core.storage.record import as_seen
from cluster.core.telemetry.metrics import Registry
from cluster.services.replicator.replica_reader import ReplicaReader

OWN_READS_TOTAL: Final = "hypercache_dist_resp_own_reads_total"
UNSURE_MAX: Final = 50_000
"""Most unsure keys: the writes of some seconds, if the replica misses all of them."""
CHOSEN_MAX: Final = 50_000
"""Registers whose chosen record is remembered at least; there are never more than twice as many."""
CHECK_EVERY_S: Final = 0.2
"""The pause before unsure keys are read again. By then, most writes have arrived by themselves."""
REST_FACTOR: Final = 3
REST_MAX_S: Final = 3.0
"""The pause grows by this multiple of the time that the last checks took, up to this limit."""
CHECKED_AT_ONCE: Final = 128


class LocalReads:
    """The own replica, as one incarnation of the port may use it; see the module.

    Args:
        reader: of this node's records.
        registry: for the metric.
        wall_ms: returns the wall clock.
    """

    def __init__(
        self, reader: ReplicaReader, registry: Registry, wall_ms: Callable[[], int]
    ) -> None:
        self.reader: Final = reader
        self._wall_ms: Final = wall_ms
        self._unsure: Final[dict[bytes, bool]] = {}
        """For each unsure key, whether a check has begun since it was last noted."""
        self._chosen: dict[bytes, bytes] = {}
        self._chosen_before: dict[bytes, bytes] = {}
        """The stamps of records of registers that are known to be chosen, in two generations."""
        self._forgotten_at = -inf
        self._checked: Final = set[bytes]()
        """Up to `CHOSEN_MAX` keys that were checked since then."""
        self._is_used = False
        self._has_work = trio.Event()
        reads = registry.counter(
            OWN_READS_TOTAL,
            "Keys that Redis clients requested from the local replica.",
            ("outcome",),
        )
        self._answered, self._behind = reads.labels("answered"), reads.labels("unsure")
        self._no_replica, self._too_old = reads.labels("no_copy"), reads.labels("forgotten")

    def expect(self) -> None:
        """Check unsure keys from now on. That pays only once a client wants the own replica."""
        self._is_used = True
        self._has_work.set()

    def read(self, keys: Sequence[bytes], since: float) -> Sequence[bytes | None] | None:
        """Return the records of keys; None if they have to be read in the ordinary way.

        Args:
            keys: those of one call.
            since: when the client has connected.
        """
        if since <= self._forgotten_at and not self._checked.issuperset(keys):
            outcome = self._too_old
            for key in filterfalse(self._checked.__contains__, keys):
                self._check_soon(key)
        elif self._unsure and not self._unsure.keys().isdisjoint(keys):
            outcome = self._behind
        elif (records := self.reader.read(keys)) is None:
            outcome = self._no_replica
        elif not self._are_chosen(keys, records):
            outcome = self._behind
        else:
            self._answered.value += len(keys)
            self.reader.count(records, self._wall_ms())
            return records
        outcome.value += len(keys)
        return None

    def _are_chosen(self, keys: Sequence[bytes], records: Sequence[bytes | None]) -> bool:
        """Whether no record may be a lost proposal. Doubtful ones are checked, given room."""
        are_all = True
        for at, record in enumerate(records):
            if record is not None and is_ballot(record):
                key = keys[at]
                stamp = self._chosen.get(key) or self._chosen_before.get(key)
                if stamp != record[:STAMP_BYTES]:
                    are_all = False
                    self._check_soon(key)
        return are_all

    def _check_soon(self, key: bytes) -> None:
        if key not in self._unsure and len(self._unsure) < UNSURE_MAX // 2:
            self._doubt(key)

    def _note_chosen(self, key: bytes, record: bytes | None) -> None:
        if record is not None and is_ballot(record):
            self._chosen[key] = record[:STAMP_BYTES]
            if len(self._chosen) >= CHOSEN_MAX:
                self._chosen_before, self._chosen = self._chosen, {}

    def wrote(self, keys: Iterable[bytes], outcomes: Iterable[Any]) -> None:
        """Note the outcomes of writes: their stamps, or anything else if they have none."""
        peek = self.reader.peek
        for key, stamp in zip(keys, outcomes, strict=True):
            record = peek(key)
            if record is None or (record[:STAMP_BYTES] != stamp and not _is_mark(stamp, record)):
                self._doubt(key)
            elif self._is_used:
                self._note_chosen(key, record)

    def saw(self, keys: Iterable[bytes], outcomes: Iterable[Any]) -> None:
        """Note what scripts and transactions have read, since they may find nothing to write."""
        for key, outcome in zip(keys, outcomes, strict=True):
            if not self._holds(key, outcome):
                self._doubt(key)

    def _holds(self, key: bytes, outcome: Any) -> bool:
        """Whether the own replica is what an ordinary read has returned."""
        record = self.reader.peek(key)
        if record is None or record is outcome:
            return record is outcome
        is_evicted = outcome is None and is_watermark(record)
        return is_evicted or bool(as_seen(record, self._wall_ms()) == outcome)

    def _doubt(self, key: bytes) -> None:
        """Mark a key that this node may own as unsure. If too many are, forget them all."""
        if not self.reader.may_own(key):
            return
        self._unsure[key] = False
        if len(self._unsure) > UNSURE_MAX:
            self._unsure.clear()
            self._checked.clear()
            self._forgotten_at = trio.current_time()
        if self._is_used:
            self._has_work.set()

    async def run(self, read: Callable[[Sequence[bytes]], Awaitable[Sequence[Any]]]) -> None:
        """Check unsure keys until cancelled; `read` reads keys in the ordinary way."""
        while True:
            await self._has_work.wait()
            took_s = 0.0
            while self._unsure:
                await trio.sleep(CHECK_EVERY_S + min(REST_FACTOR * took_s, REST_MAX_S))
                waiting, began = iter([*self._unsure]), trio.current_time()
                while keys := [*islice(waiting, CHECKED_AT_ONCE)]:
                    await self._check([key for key in keys if key in self._unsure], read)
                    await trio.lowlevel.checkpoint()
                took_s = trio.current_time() - began
            self._has_work = trio.Event()

    async def _check(
        self, keys: Sequence[bytes], read: Callable[[Sequence[bytes]], Awaitable[Sequence[Any]]]
    ) -> None:
        """Read unsure keys in the ordinary way; those that the replica matches are sure again."""
        unsure = self._unsure
        unsure.update(dict.fromkeys(keys, True))
        for key, outcome in zip(keys, await read(keys), strict=True):
            if not unsure.get(key):  # it was written again meanwhile
                continue
            if self._holds(key, outcome):
                self._note_chosen(key, self.reader.peek(key))
                del unsure[key]
                if len(self._checked) >= CHOSEN_MAX:
                    self._checked.clear()
                self._checked.add(key)
            elif not self.reader.may_own(key):
                del unsure[key]


def _is_mark(stamp: Any, record: bytes) -> bool:
    """Whether a write's stamp is the marked form of a record's ballot; see `storage.protection`."""
    is_stamp = type(stamp) is bytes and len(stamp) == STAMP_BYTES
    return is_stamp and is_ballot(record) and record.startswith(step_stamp(stamp))
