"""Remembers the highest clock reading and the newest stamps that a session has seen.

The clock reading is sent in every frame, so that every coordinator makes stamps above those that
the session has seen (causality). The stamps are needed by a private near cache, and at level ONE,
where an owner may return an older record than this session has already written or read. Such an
answer never reaches the caller ("read your writes" and "monotonic reads": Terry et al., "Session
Guarantees for Weakly Consistent Replicated Data", PDIS 1994).

A *mark* is a record's stamp, followed by its flags and expiry if it is a tombstone or expires.
Owners eventually purge such records, so for these marks a miss is not necessarily stale.

Any other record can also disappear without the session's knowledge: another client deletes or
expires it, or it is evicted, and its tombstone or marker is then purged. Or its only copy is at an
unreachable owner. So a majority has the last word (`conclude`). If it has nothing as new as the
mark, the caller gets a miss. The stamp is kept, so that no older value is returned later.

A miss has no stamp, and an owner that was cut off may still hold a value that the others have
evicted. So after a miss, only a majority can bring back the marked value (`is_stale`).

Stamps at level LINEARIZABLE sort above all others (`core.storage.clock`), but a key stops being a
register when it is deleted and purged. So an ordinary record may be newer than a register's mark
although its stamp is lower. It counts as newer if its clock reading is later and more than one
owner was asked (`_outdates`).
"""

from collections.abc import Callable, Sequence
from itertools import repeat
from typing import Final

from cluster.core.storage import record as rec
from cluster.core.storage.clock import STAMP_BYTES, hlc_of, is_ballot, wall_ms_of
from cluster.core.types import COUNTER_BITS

KEYS_REMEMBERED: Final = 10_000
"""A session remembers the marks of at least this many recent keys, and up to twice as many."""

_NOTHING: Final = b""
_TOMBSTONE: Final = bytes((rec.TOMBSTONE,))
_EXPIRES: Final = bytes((rec.EXPIRES,))
_EXPIRY_END: Final = rec.HEADER_BYTES + rec.EXPIRY_BYTES

_MISSED: Final = _EXPIRES + b"\xff" * rec.EXPIRY_BYTES
"""The mark suffix after a miss that may be older or newer than the mark. It encodes an infinite
expiry that sorts above all others, so a single owner can confirm neither a miss nor the value.
"""
_UNSEALED: Final = _EXPIRES
"""The mark suffix for a register whose expiry marker came from an owner that may have missed a
touch. It encodes an expiry in the past that sorts below all others.
"""


class SeenStamps:
    """The highest clock reading and the newest stamps that a session has seen.

    Marks are kept in two generations. New ones go to the young generation, which replaces the old
    one when it is full. This bounds their number at the cost of one dict write per key, whereas
    strict LRU order would need two.

    Args:
        keys_remembered: the size of a generation.
        reached_ms: returns a time that the nodes have certainly reached. By default no expiry is
            known to have passed.
    """

    __slots__ = ("_limit", "_newest", "_old", "_reached_ms", "_young", "ages", "clock")

    def __init__(
        self, keys_remembered: int = KEYS_REMEMBERED, *, reached_ms: Callable[[], int] = lambda: 0
    ) -> None:
        self.clock = 0
        """Hybrid clock reading: milliseconds << 16 | counter."""
        self.ages = 0
        """How often the generations have rotated. A mark survives one rotation, but not two."""
        self._limit = keys_remembered
        self._reached_ms = reached_ms
        self._young: dict[bytes, bytes] = {}
        self._old: dict[bytes, bytes] = {}
        self._newest = _NOTHING

    def __len__(self) -> int:
        return len(self._young) + len(self._old)

    def observe(self, clock: int) -> None:
        """Note the clock reading of a frame."""
        if clock > self.clock:  # noqa: PLR1730 - a call of `max` takes longer
            self.clock = clock

    def wrote(self, keys: Sequence[bytes], stamp: bytes, ttl_ms: int, *, deleted: bool) -> None:
        """Note that keys were written with a stamp."""
        mark = stamp
        if deleted:
            mark = stamp + _TOMBSTONE
        elif ttl_ms:
            # A stamp is never below its node's wall clock, so this is not before the real expiry.
            expiry_ms = (wall_ms_of(stamp)) + ttl_ms
            mark = stamp + _EXPIRES + expiry_ms.to_bytes(rec.EXPIRY_BYTES, "big")
        if mark >= self._newest:
            self._newest = mark  # it exceeds all marks, so overwriting is safe
            if len(keys) == 1:
                self._young[keys[0]] = mark
            else:
                self._young.update(zip(keys, repeat(mark)))
        else:
            for key in keys:
                self._raise(key, mark)
        if len(self._young) >= self._limit:
            self._age()

    def read(self, keys: Sequence[bytes], records: Sequence[bytes | None]) -> None:
        """Note the records that a caller gets."""
        young, old, newest = self._young, self._old, self._newest
        for key, record in zip(keys, records, strict=True):
            known = young.get(key) or old.get(key, _NOTHING)
            if record is None:
                if known and not self._may_be_gone(known):
                    young[key] = known[:STAMP_BYTES] + _MISSED
                continue
            mark = record[:STAMP_BYTES]
            flags = record[rec.FLAGS_AT]
            if not flags & rec.ENCODING_MASK:
                mark += _ending_without_value(record)
            elif flags >= rec.EXPIRES:
                mark += _EXPIRES + record[rec.HEADER_BYTES : _EXPIRY_END]
            if mark >= known:
                young[key] = mark
                if mark > newest:
                    self._newest = newest = mark
            else:
                self._read_below(key, record, mark, known)
        if len(young) >= self._limit:
            self._age()

    def touched(self, keys: Sequence[bytes], stamps: Sequence[bytes], ttl_ms: int) -> None:
        """Record a new TTL for the keys that have a stamp. A `ttl_ms` of 0 means no expiry."""
        expiry_ms = (self.clock >> COUNTER_BITS) + ttl_ms
        suffix = _EXPIRES + expiry_ms.to_bytes(rec.EXPIRY_BYTES, "big") if ttl_ms else b""
        for key, stamp in zip(keys, stamps, strict=True):
            if stamp and self.mark_of(key) != stamp:  # a mark without an expiry is left as it is
                self._raise(key, stamp + suffix)
        if len(self._young) >= self._limit:
            self._age()

    def mark_of(self, key: bytes) -> bytes:
        """Return a key's mark, which is empty if the session does not remember the key."""
        return self._young.get(key) or self._old.get(key, _NOTHING)

    def is_older(self, mark: bytes, record: bytes | None) -> bool:
        """Whether a record or stamp predates a mark. A miss does, unless the key may be gone."""
        if not mark:
            return False
        if record is not None:
            return record[:STAMP_BYTES] < mark[:STAMP_BYTES]
        return not self._may_be_gone(mark)

    def is_stale(self, mark: bytes, record: bytes | None) -> bool:
        """Whether a read that began at this mark must ask further owners after this answer."""
        return self.is_older(mark, record) or (record is not None and _comes_back(record, mark))

    def conclude(self, key: bytes, mark: bytes, record: bytes | None) -> bytes | None:
        """Return the outcome of a read at ONE from a majority's answer, or None for a miss.

        Args:
            key: the key.
            mark: the key's mark when the read began. If the session has seen something else since,
                this answer must not reset the newer mark.
            record: the answer.
        """
        if record is not None and not _is_current(record, mark):
            record = None
        if mark and self.mark_of(key) == mark:
            missed = mark[:STAMP_BYTES] + _TOMBSTONE
            self._young[key] = missed if record is None else record[:STAMP_BYTES]
        self.read([key], [record])
        return record

    def _read_below(self, key: bytes, record: bytes, mark: bytes, known: bytes) -> None:
        """Note a record whose mark is below the known one."""
        if _outdates(mark, known):
            self._young[key] = mark
        elif _comes_back(record, known):
            self._young[key] = known[:STAMP_BYTES] + _MISSED

    def _may_be_gone(self, mark: bytes) -> bool:
        if len(mark) == STAMP_BYTES:
            return False
        if rec.is_tombstone(mark):
            return True
        return rec.is_expired(mark, self._reached_ms())

    def _raise(self, key: bytes, mark: bytes) -> None:
        known = self._young.get(key) or self._old.get(key, _NOTHING)
        if mark >= known or _outdates(mark, known):
            self._young[key] = mark
            self._newest = max(self._newest, mark)

    def _age(self) -> None:
        self._old, self._young = self._young, {}
        self.ages += 1


def _ending_without_value(record: bytes) -> bytes:
    """Return the mark suffix for a tombstone or an expiry marker."""
    if rec.is_tombstone(record):
        return _TOMBSTONE
    if is_ballot(record) and not rec.ends_by_its_ballot(record):
        return _UNSEALED
    return _EXPIRES + record[rec.HEADER_BYTES : _EXPIRY_END]


def _is_current(record: bytes, mark: bytes) -> bool:
    """Whether a majority's record is at least as new as a mark.

    A touch raises a register's ballot, which shows in its expiry marker but not in its value.
    """
    if record[:STAMP_BYTES] >= mark[:STAMP_BYTES] or _outdates(record, mark):
        return True
    return mark[STAMP_BYTES:] == _UNSEALED


def _comes_back(record: bytes, mark: bytes) -> bool:
    """Whether a record brings back the marked value after the session has seen the key absent."""
    if mark[STAMP_BYTES:] not in (_MISSED, _TOMBSTONE):
        return False
    has_value = bool(record[rec.FLAGS_AT] & rec.ENCODING_MASK)
    return has_value and record[:STAMP_BYTES] == mark[:STAMP_BYTES]


def _outdates(mark: bytes, known: bytes) -> bool:
    """Whether an ordinary mark is newer than the mark of a register that has since been purged."""
    if not known or is_ballot(mark) or not is_ballot(known):
        return False
    return hlc_of(mark) > hlc_of(known)
