"""The entries of a near cache: answers from the nodes, each with a lease.

The near cache's guarantee (`cluster.client.near`) follows from three rules:

* **A lease begins when the request was sent.** A quorum answer was the newest record at some moment
  after that, however late the answer arrived.
* **Only the newest record is kept.** A record with a higher stamp replaces an entry, and one with a
  lower stamp does not. If two answers cannot be ordered ("absent" has no stamp), neither is kept:
  removing an entry is always correct, and costs one request.
* **Answers to requests sent before a change are not cached after it.** After a write with an
  unknown outcome, an invalidation or an "absent" answer, a read in flight may still return the old
  value. Changes are tracked per slot of the hash space. This needs a fixed amount of memory, at the
  cost of requesting a few unrelated keys again.

Once an entry is removed, later answers are compared with the stamps that the session has seen. If
the session may have forgotten those too, the answer to such an old request is not cached.

Times are seconds on a clock that also counts system sleep. This module does not read the clock,
wait or lock, which is left to `near_cache`.
"""

from collections import OrderedDict
from collections.abc import Iterable
from math import inf
from typing import Any, Final

import attrs

from cluster.core.messages.invalidations import CHANGE_BYTES, HASH_BYTES
from cluster.core.storage.clock import STAMP_BYTES
from cluster.core.storage.record import ENCODING_MASK, FLAGS_AT, has_value, is_lease
from cluster.core.types import NO_STAMP, hash_of, partition_shift

ENTRY_BYTES: Final = 580
"""The approximate memory overhead of an entry, excluding its key and record."""

SLOTS: Final = 1024
"""The number of slots: ranges of the hash space for which changes are tracked separately."""
_SLOT_SHIFT: Final = partition_shift(SLOTS)

RENEWED_IN_LAST: Final = 0.2
"""An entry in use is refreshed at a random moment in this final fraction of its lease.

One caller then queries the nodes instead of all at once. The owners also see that the key is in
use, which matters for eviction.
"""


@attrs.frozen
class Asked:
    """When a request was sent, by the clock and by the event counters."""

    at: float
    sequence: int = 0
    """The store's `sequence` at that time. Later events have higher numbers."""
    ages: int = 0
    """The session's `ages` at that time, which counts how often it has forgotten old stamps."""


class NearEntry:
    """The cache entry for one key.

    Attributes:
        record: the record as received, or None once it has been decoded into `value`.
        value: the decoded, immutable value, if `record` is None.
        stamp: the record's stamp, or empty if the key has been absent for an unknown time.
        asked_at: when the read or write was sent.
        renew_at: the time after which the next reader queries the nodes.
        ends_at: when the lease ends.
        over_at: when the key expires, or inf if it does not.
        size: the bytes counted against the memory limit.
    """

    __slots__ = ("asked_at", "ends_at", "over_at", "record", "renew_at", "size", "stamp", "value")

    def __init__(
        self, record: bytes | None, stamp: bytes, asked_at: float, over_at: float, size: int
    ) -> None:
        self.record = record
        self.value: Any = None
        self.stamp = stamp
        self.asked_at = asked_at
        self.over_at = over_at
        self.size = size
        self.ends_at = self.renew_at = asked_at

    @property
    def has_value(self) -> bool:
        """Whether the key has a value."""
        record = self.record
        return record is None or bool(record[FLAGS_AT] & ENCODING_MASK)


@attrs.define
class Ended:
    """How many entries were removed, by reason."""

    by_lease: int = 0
    by_write: int = 0
    by_push: int = 0
    for_room: int = 0


class NearStore:
    """One client's near cache entries.

    Args:
        lease_s: seconds for which a value is served.
        absent_s: seconds for which a key's absence is cached. Zero disables this.
        entries_max: the maximum number of entries.
        bytes_max: the maximum total size of the entries.
        since: answers to requests sent up to this time are not cached.
        ended: counts removed entries by reason.

    Attributes:
        entries: the entries by key, most recently used last. Only this class adds or removes them.
        bytes: the total size of the entries.
        sequence: a counter of events in the store.
    """

    def __init__(
        self,
        lease_s: float,
        absent_s: float,
        entries_max: int,
        bytes_max: int,
        *,
        since: float = -inf,
        ended: Ended,
    ) -> None:
        self.entries: Final[OrderedDict[bytes, NearEntry]] = OrderedDict()
        self.bytes = 0
        self.sequence = 0
        self.ended: Final = ended
        self._lease_s = lease_s
        self._absent_s = absent_s
        self._entries_max = entries_max
        self._bytes_max = bytes_max
        self._distrusted_until = [since] * SLOTS
        self._invalidations = [(-inf, NO_STAMP)] * SLOTS
        """For each slot, the time of the last invalidation and the highest invalidated stamp."""
        self._absent_sequence = [0] * SLOTS
        """For each slot, the `sequence` of the last "absent" answer."""
        self._keys: dict[int, bytes] = {}
        """The cached keys by hash."""
        self._left_sequence = 0
        """The `sequence` at which an entry was last removed, or a record seen but not cached."""

    def keep(
        self,
        key: bytes,
        record: bytes | None,
        asked: Asked,
        *,
        life_s: float = inf,
        is_newest: bool = True,
        has_forgotten: bool = False,
        chance: float = 0.0,
    ) -> None:
        """Cache a record that a majority has returned, or has accepted from this client.

        Args:
            key: the record's key.
            record: the record as nodes return it, or None if the key is absent.
            asked: when the request was sent.
            life_s: seconds from then until the key expires.
            is_newest: whether the session has seen no newer record for the key.
            has_forgotten: whether the session may have seen and forgotten one since the request.
            chance: a random number from 0 to 1, which decides when the entry is refreshed.
        """
        self.sequence += 1
        asked_at = asked.at
        stamp = NO_STAMP if record is None else record[:STAMP_BYTES]
        hashed = hash_of(key)
        slot = hashed >> _SLOT_SHIFT
        if not stamp:
            self._absent_sequence[slot] = self.sequence
        known = self.entries.get(key)
        if known is not None:
            if stamp and stamp < known.stamp and not is_newest:
                return  # a newer answer has overtaken this one
            if stamp == known.stamp and known.has_value is has_value(record):
                if asked_at <= known.asked_at:
                    return
            elif stamp <= known.stamp:
                is_newest = False  # the order is unknown, so keep neither
            if asked_at >= known.ends_at:
                self.ended.by_lease += 1
            self._drop(key, known)
        may_keep = is_newest and not self._is_overtaken(
            slot, stamp, asked, has_forgotten=has_forgotten
        )
        if not may_keep or not self._put(key, record, stamp, asked_at, life_s, chance):
            if stamp or known is not None:
                self._left_sequence = self.sequence
            return
        self._keys[hashed] = key
        self._make_room()

    def _is_overtaken(self, slot: int, stamp: bytes, asked: Asked, *, has_forgotten: bool) -> bool:
        """Return whether an event since the request may have made its answer stale."""
        if asked.at <= self._distrusted_until[slot]:  # invalidations may have been missed
            return True
        if stamp and asked.sequence < self._absent_sequence[slot]:  # a key was found absent
            return True
        invalidated_at, invalidated_below = self._invalidations[slot]
        if asked.at <= invalidated_at and stamp < invalidated_below:
            return True
        return has_forgotten and asked.sequence < self._left_sequence

    def saw(self, key: bytes, stamp: bytes) -> None:
        """Note that the session has seen this stamp for a key. An empty stamp means absent.

        A majority may have a newer record, so this one is not cached. An entry that it may have
        replaced is removed.
        """
        self.sequence += 1
        self._left_sequence = self.sequence
        if not stamp:
            self._absent_sequence[hash_of(key) >> _SLOT_SHIFT] = self.sequence
        known = self.entries.get(key)
        if known is not None and known.stamp != stamp and (known.stamp < stamp or not stamp):
            self._end(key, known)

    def end(self, keys: Iterable[bytes]) -> None:
        """Remove the entries of keys that are about to be written."""
        for key in keys:
            known = self.entries.get(key)
            if known is not None:
                self._end(key, known)
                self.ended.by_write += 1

    def distrust(self, key: bytes, now: float) -> None:
        """Remove the entry of a key that may have changed.

        Answers to requests sent until now are not cached.
        """
        self._distrusted_until[hash_of(key) >> _SLOT_SHIFT] = now
        self.end((key,))

    def cleared(self, prefix: bytes, now: float) -> None:
        """Remove the entries with a prefix, and stop caching answers to earlier requests."""
        self._distrusted_until = [max(now, each) for each in self._distrusted_until]
        self.end(key for key in list(self.entries) if key.startswith(prefix))

    def changed(self, changes: bytes, now: float) -> int:
        """Apply invalidations, and return how many of them concerned cached keys.

        Args:
            changes: the invalidations, encoded as in `Changed`.
            now: older records from requests sent up to this time are not cached.
        """
        held = 0
        for at in range(0, len(changes), CHANGE_BYTES):
            hashed = int.from_bytes(changes[at : at + HASH_BYTES], "big")
            stamp = changes[at + HASH_BYTES : at + CHANGE_BYTES]
            slot = hashed >> _SLOT_SHIFT
            _, highest = self._invalidations[slot]
            self._invalidations[slot] = (now, max(stamp, highest))
            key = self._keys.get(hashed)
            if key is not None:
                held += 1
                known = self.entries[key]
                if known.stamp < stamp:
                    self._end(key, known)
                    self.ended.by_push += 1
        return held

    def missed(self, partitions: set[int], count: int, now: float) -> None:
        """Remove all entries of some partitions, for which invalidations may be missing.

        `count` is the number of partitions in the ring.
        """
        shift = partition_shift(count)
        for partition in partitions:
            first, after = partition * SLOTS // count, (partition + 1) * SLOTS // count
            for slot in range(first, max(after, first + 1)):
                self._distrusted_until[slot] = now
        for hashed, key in list(self._keys.items()):
            if hashed >> shift in partitions:
                self._end(key, self.entries[key])
                self.ended.by_push += 1

    def partitions(self, count: int) -> set[int]:
        """Return the partitions with cached keys, in a ring of `count` partitions."""
        shift = partition_shift(count)
        return {hashed >> shift for hashed in self._keys}

    # ---------------------------------------------------------------- internals

    def _put(
        self,
        key: bytes,
        record: bytes | None,
        stamp: bytes,
        asked_at: float,
        life_s: float,
        chance: float,
    ) -> bool:
        """Add an entry for an answer, or return False if it cannot be cached."""
        if has_value(record):
            lease_s = min(self._lease_s, life_s)
            if is_lease(record):  # readers of a lock need its current holder
                return False
        else:
            record, lease_s = NOTHING, self._absent_s
        size = len(key) + len(record) + ENTRY_BYTES
        if lease_s <= 0 or size > self._bytes_max:
            return False
        entry = NearEntry(record, stamp, asked_at, asked_at + life_s, size)
        entry.ends_at = asked_at + lease_s
        entry.renew_at = entry.ends_at
        if lease_s < life_s:  # an early refresh helps only if the key outlives the lease
            entry.renew_at -= lease_s * RENEWED_IN_LAST * chance
        self.entries[key] = entry
        self.bytes += size
        return True

    def _make_room(self) -> None:
        """Remove the least recently used entries until the limits are met."""
        while len(self.entries) > self._entries_max or self.bytes > self._bytes_max:
            key, oldest = self.entries.popitem(last=False)
            self._keys.pop(hash_of(key), None)  # two keys may have the same hash
            self.bytes -= oldest.size
            self.ended.for_room += 1
            self._left_sequence = self.sequence

    def _end(self, key: bytes, known: NearEntry) -> None:
        self._drop(key, known)
        self.sequence += 1
        self._left_sequence = self.sequence

    def _drop(self, key: bytes, known: NearEntry) -> None:
        del self.entries[key]
        self._keys.pop(hash_of(key), None)
        self.bytes -= known.size


NOTHING: Final = bytes(STAMP_BYTES + 1)
"""A placeholder record for an absent key."""
