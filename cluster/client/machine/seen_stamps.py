"""Remembers the highest clock reading and the newest stamps that a session has seen.

The clock reading is sent in every frame, so that every coordinator makes stamps above those that
the session has seen (causality). The stamps are needed at level ONE only. There an owner may return
an older record than this session has already written or read. The caller does not get such an
answer ("read your writes" and "monotonic reads": Terry et al., "Session Guarantees for Weakly
Consistent Replicated Data", PDIS 1994).

A mark is the stamp of a record, followed by its flags and expiry if it is a tombstone or expires.
Owners purge such a record in the end. After that the answer "absent" is not older than the mark.

Any other record may disappear as well, without the session knowing it: another client deletes it or
makes it expire, or it is evicted, and then its tombstone or marker is purged. So "absent" is
accepted if all owners answer so, and none of them has lost its memory since the record was stamped
(`was_forgotten`). Then no owner has the record, or has just lost it in a restart. A majority is not
enough: the only owner with the record may be outside of it.

Stamps of level LINEARIZABLE are above all others (`core.storage.clock`), and a key stops being a
register when it is deleted and purged. So an ordinary record may be newer than the mark of a
register although its stamp is lower. It is newer if its clock reading is later and more than one
owner was asked (`_outdates`).
"""

from collections.abc import Sequence
from itertools import repeat
from typing import Final

from cluster.core.storage import record as rec
from cluster.core.storage.clock import STAMP_BYTES, hlc_of, is_ballot
from cluster.core.values import COUNTER_BITS

KEYS_REMEMBERED: Final = 10_000
"""Keys whose newest stamp a session remembers at least; there are never more than twice as many."""

_NOTHING: Final = b""
_TOMBSTONE: Final = bytes((rec.TOMBSTONE,))
_EXPIRES: Final = bytes((rec.EXPIRES,))
_EXPIRY_END: Final = rec.HEADER_BYTES + rec.EXPIRY_BYTES


class SeenStamps:
    """The highest clock reading and the newest stamps that a session has seen.

    Marks are kept in two generations. New ones go to the young generation; once it is full, it
    replaces the old one. This limits their number at the cost of one dict store per key; a strict
    order of use would need two.
    """

    __slots__ = ("_limit", "_newest", "_old", "_young", "ages", "clock")

    def __init__(self, keys_remembered: int = KEYS_REMEMBERED) -> None:
        self.clock = 0
        """Hybrid clock reading: milliseconds << 16 | counter."""
        self.ages = 0
        """How often the young generation has replaced the old one: a mark survives this once, but
        not twice.
        """
        self._limit = keys_remembered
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
            expiry_ms = (hlc_of(stamp) >> COUNTER_BITS) + ttl_ms
            mark = stamp + _EXPIRES + expiry_ms.to_bytes(rec.EXPIRY_BYTES, "big")
        if mark >= self._newest:
            self._newest = mark  # above all marks, so no mark can get lower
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
            if record is None:
                continue
            mark = record[:STAMP_BYTES]
            flags = record[rec.FLAGS_AT]
            if flags >= rec.TOMBSTONE:
                mark += _TOMBSTONE
            elif flags >= rec.EXPIRES:
                mark += _EXPIRES + record[rec.HEADER_BYTES : _EXPIRY_END]
            known = young.get(key) or old.get(key, _NOTHING)
            if mark >= known:
                young[key] = mark
                if mark > newest:
                    self._newest = newest = mark
            elif _outdates(mark, known):
                young[key] = mark
        if len(young) >= self._limit:
            self._age()

    def touched(self, keys: Sequence[bytes], stamps: Sequence[bytes], ttl_ms: int) -> None:
        """Note that the existing ones of these keys were prolonged; a `ttl_ms` of 0: for ever."""
        expiry_ms = (self.clock >> COUNTER_BITS) + ttl_ms
        suffix = _EXPIRES + expiry_ms.to_bytes(rec.EXPIRY_BYTES, "big") if ttl_ms else b""
        for key, stamp in zip(keys, stamps, strict=True):
            if stamp and self.mark_of(key) != stamp:  # else it never expires, as before
                self._raise(key, stamp + suffix)
        if len(self._young) >= self._limit:
            self._age()

    def is_stale(self, key: bytes, record: bytes | None) -> bool:
        """Whether an owner's answer is older than what this session has seen of the key."""
        mark = self._young.get(key) or self._old.get(key)
        if mark is None:
            return False
        if record is not None:
            return record[:STAMP_BYTES] < mark[:STAMP_BYTES]
        return not self._may_be_gone(mark)

    def mark_of(self, key: bytes) -> bytes:
        """Return the mark of a key; empty: the session has not seen it."""
        return self._young.get(key) or self._old.get(key, _NOTHING)

    def was_forgotten(self, key: bytes, mark: bytes, whole_since_ms: int) -> bool:
        """Whether the answer "absent" of all owners is newer than a mark; then the mark is dropped.

        Args:
            key: the key.
            mark: the mark of the key when the owners were asked; a newer one is not dropped.
            whole_since_ms: since when none of the owners has lost its memory, in milliseconds since
                the epoch; 0: unknown.
        """
        stamped_ms = hlc_of(mark) >> COUNTER_BITS
        if not 0 < whole_since_ms < stamped_ms:
            return False
        if self.mark_of(key) == mark:
            self._young.pop(key, None)
            self._old.pop(key, None)
        return True

    def has_changed_level(self, key: bytes, record: bytes) -> bool:
        """Whether an ordinary record, the newest of all owners, is newer than a register's mark."""
        return _outdates(record, self.mark_of(key))

    def _may_be_gone(self, mark: bytes) -> bool:
        if len(mark) == STAMP_BYTES:
            return False
        if rec.is_tombstone(mark):
            return True
        return rec.is_expired(mark, self.clock >> COUNTER_BITS)

    def _raise(self, key: bytes, mark: bytes) -> None:
        known = self._young.get(key) or self._old.get(key, _NOTHING)
        if mark >= known or _outdates(mark, known):
            self._young[key] = mark
            self._newest = max(self._newest, mark)

    def _age(self) -> None:
        self._old, self._young = self._young, {}
        self.ages += 1


def _outdates(mark: bytes, known: bytes) -> bool:
    """Whether an ordinary mark is newer than that of a register, which was purged since."""
    if not known or is_ballot(mark) or not is_ballot(known):
        return False
    return hlc_of(mark) > hlc_of(known)
