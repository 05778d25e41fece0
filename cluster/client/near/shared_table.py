"""A hash table in memory that several processes share, and in which no operation waits.

Invariant: after `update` or `invalidate` has returned, nobody reads the entry that it has replaced,
wherever other users are stopped or killed.

The memory holds a header, two copies of the caller's state, the buckets, and a ring of entries in
which new ones overwrite the oldest. A bucket holds the position and checksum of each of its
entries. Its own checksum is seeded with its *fence*, a random word that is never reused. Readers
take no lock, and treat any wrong checksum as a miss. Overwriting a fence therefore empties a bucket
for good, and that needs no lock either.

For example, worker A locks a bucket to store a value and is stopped. B has written a newer value,
finds the bucket locked, and overwrites its fence instead. When A resumes, it writes a checksum that
was seeded with the old fence, so its value is never served.
"""

import mmap
import random
import struct
import sys
from collections.abc import Callable
from typing import Final, Protocol

from xxhash import xxh3_64_intdigest as checksum_of

LAYOUT: Final = 1
"""Increase this when the layout changes, so that old and new processes use separate files."""
HINTS: Final = 1024
STATE_BYTES_MAX: Final = 16 * 1024
SIZE_MIN: Final = 64 * 1024
WAYS: Final = 8
"""Maximum number of entries per bucket."""
SIZE_PER_BUCKET: Final = 2048
ENTRY_SHARE: Final = 8
"""The maximum size of an entry is the memory size divided by this."""

_WORD: Final = 8
_RING_HEAD: Final = HINTS
_HEADER_BYTES: Final = (HINTS + 1) * _WORD
_STATE: Final = struct.Struct("=QQ")  # checksum, length
_STATE_BYTES: Final = _STATE.size + STATE_BYTES_MAX
_STATES_AT: Final = (_HEADER_BYTES, _HEADER_BYTES + _STATE_BYTES)
_BUCKETS_AT: Final = _STATES_AT[-1] + _STATE_BYTES

# A bucket is a fence, a checksum and a body. The body is the slots, newest first, and a count.
_SLOT: Final = struct.Struct(">QQIQ")  # hash, position, size, checksum
_SLOTS_BYTES: Final = WAYS * _SLOT.size
_BUCKET: Final = struct.Struct(f"=QQ{_SLOTS_BYTES + _WORD}s")
_BUCKET_BYTES: Final = _BUCKET.size

Ticket = tuple[int, int]
"""The fence of a bucket, and the number of updates under that fence."""
Change = Callable[[bytes | None, Ticket], bytes | None]


def memory_size(wanted: int) -> int:
    """Round a size down to whole words, but to no less than `SIZE_MIN`."""
    return max(SIZE_MIN, wanted - wanted % _WORD)


class TableMemory(Protocol):
    """Shared bytes with locks. The initial content does not matter."""

    @property
    def buffer(self) -> mmap.mmap:
        """The shared memory mapping."""

    def run_locked(self, at: int, change: Callable[[], bool]) -> bool:
        """Call a function under a position's lock, or return False if the lock is unavailable."""


class PlainMemory:
    """Memory for clients in a single thread, as in a simulation.

    Attributes:
        locked: the positions whose locks are held.
    """

    def __init__(self, size: int) -> None:
        self.buffer: Final = mmap.mmap(-1, memory_size(size))
        self.locked: Final[set[int]] = set()

    def run_locked(self, at: int, change: Callable[[], bool]) -> bool:
        """See `TableMemory.run_locked`."""
        if at in self.locked:
            return False
        self.locked.add(at)
        try:
            return change()
        finally:
            self.locked.discard(at)


class SharedTable:
    """Maps 64-bit hashes to entries, any of which may be evicted at any time.

    Args:
        memory: holds the table.
        rng: generates fences, and must differ for each user. Defaults to system randomness.

    Attributes:
        hints: `HINTS` shared words without a checksum, on which correctness must not depend.
    """

    def __init__(self, memory: TableMemory, rng: random.Random | None = None) -> None:
        self._memory: Final = memory
        self._rng: Final = rng or random.SystemRandom()  # noqa: TID251 - differs after a fork
        self._buffer: Final = memory.buffer
        # Assigning a word is a single store, whereas copying bytes may store them twice.
        self._words: Final = memoryview(self._buffer).cast("Q")
        self.hints: Final = self._words[:HINTS]
        self._buckets: Final = len(self._buffer) // SIZE_PER_BUCKET
        self._ring_at: Final = _BUCKETS_AT + self._buckets * _BUCKET_BYTES
        self._last_state: tuple[int, bytes] = (-1, b"")

    def get(self, hashed: int) -> bytes | None:
        """Return the entry for a hash, or None."""
        fence, body = self._read_bucket(self.bucket_of(hashed))
        return self._find(hashed, fence, body)[1]

    def may_hold(self, hashed: int) -> bool:
        """Whether a hash may have an entry. `get` can miss one during a concurrent update."""
        fence, body = self._read_bucket(self.bucket_of(hashed))
        return hashed.to_bytes(_WORD) in body if body else fence != 0

    def ticket(self, hashed: int) -> Ticket:
        """Return a value that changes with every update or invalidation in the bucket of a hash."""
        fence, body = self._valid_bucket(self.bucket_of(hashed))
        return fence, int.from_bytes(body[_SLOTS_BYTES:])

    def update(self, hashed: int, change: Change) -> bool:
        """Atomically replace an entry with `change(entry, ticket)`, unless that is None.

        If the bucket is locked or the result is too large, this invalidates and returns False.
        """
        at, is_done = self.bucket_of(hashed), False
        try:
            is_done = self._memory.run_locked(at, lambda: self._update(at, hashed, change))
        finally:
            if not is_done:
                self.invalidate(hashed)
        return is_done

    def invalidate(self, hashed: int) -> None:
        """Remove all entries in the bucket of a hash, including one that is being stored."""
        self._words[self.bucket_of(hashed) // _WORD] = 0

    def bucket_of(self, hashed: int) -> int:
        """Return the offset of a hash's bucket, which also identifies its lock."""
        return _BUCKETS_AT + hashed % self._buckets * _BUCKET_BYTES

    def read_state(self) -> bytes | None:
        """Return an intact copy of the state, normally the latest, or None if there is none.

        While the state is unchanged, this returns the same object.
        """
        known, state = self._last_state
        for at in _STATES_AT:
            checksum, size = _STATE.unpack_from(self._buffer, at)
            if checksum == known:
                return state
            start = at + _STATE.size
            found = self._buffer[start : start + min(size, STATE_BYTES_MAX)]
            if checksum_of(found) == checksum:
                self._last_state = checksum, found
                return found
        return None

    def write_state(self, state: bytes) -> None:
        """Replace the state.

        Raises:
            ValueError: it is longer than `STATE_BYTES_MAX`.
        """
        if len(state) > STATE_BYTES_MAX:
            raise ValueError(f"a state of {len(state)} bytes is too long")
        sealed = _STATE.pack(checksum_of(state), len(state)) + state
        for at in _STATES_AT:  # readers use one copy while the other is being written
            self._buffer[at : at + len(sealed)] = sealed

    def with_state_lock(self, change: Callable[[], bool]) -> bool:
        """Call a function under the state lock, or return False if another caller holds it."""
        return self._memory.run_locked(_STATES_AT[0], change)

    def _update(self, at: int, hashed: int, change: Change) -> bool:
        fence, body = self._valid_bucket(at)
        slots, count = body[:_SLOTS_BYTES], int.from_bytes(body[_SLOTS_BYTES:])
        slot_at, old = self._find(hashed, fence, body)
        new = change(old, (fence, count))
        if slot_at >= 0 and (old is None or new is not None):
            slots = slots[:slot_at] + slots[slot_at + _SLOT.size :]
        if new is not None:
            if len(new) > len(self._buffer) // ENTRY_SHARE:
                return False
            slots = _SLOT.pack(hashed, self._append(new), len(new), checksum_of(new, fence)) + slots
        self._write_bucket(at, fence, slots, count + 1)
        return True

    def _find(self, hashed: int, fence: int, body: bytes) -> tuple[int, bytes | None]:
        """Return a hash's slot offset in the body (or -1), and its entry if that is intact."""
        wanted, slot_at = hashed.to_bytes(_WORD), -1
        while (slot_at := body.find(wanted, slot_at + 1, _SLOTS_BYTES)) >= 0:
            if not slot_at % _SLOT.size:
                _, at, size, checksum = _SLOT.unpack_from(body, slot_at)
                entry = self._buffer[at : at + size]
                return slot_at, entry if checksum_of(entry, fence) == checksum else None
        return slot_at, None

    def _append(self, entry: bytes) -> int:
        """Copy an entry into the ring. Concurrent writers may overlap, which only causes misses."""
        at = self._words[_RING_HEAD]
        if not self._ring_at <= at <= len(self._buffer) - len(entry):
            at = self._ring_at
        self._words[_RING_HEAD] = end = at + len(entry)
        self._buffer[at:end] = entry
        return at

    def _read_bucket(self, at: int) -> tuple[int, bytes]:
        """Return the fence and the body of a bucket; the body is empty if it is invalid."""
        fence, checksum, body = _BUCKET.unpack_from(self._buffer, at)
        return fence, body if checksum_of(body, fence) == checksum else b""

    def _valid_bucket(self, at: int) -> tuple[int, bytes]:
        """Read a bucket, and replace an invalid one with an empty one under a new fence."""
        fence, body = self._read_bucket(at)
        if not body:
            fence = self._rng.getrandbits(64) | 1  # never 0, which invalidates
            self._write_bucket(at, fence, b"", 0)
            self._words[at // _WORD] = fence  # last, so that the empty body cannot undo an update
        return fence, body

    def _write_bucket(self, at: int, fence: int, slots: bytes, count: int) -> None:
        """Write everything except the fence, dropping the oldest slot if there are too many."""
        body = slots[:_SLOTS_BYTES].ljust(_SLOTS_BYTES, b"\0") + count.to_bytes(_WORD)
        checksum = checksum_of(body, fence).to_bytes(_WORD, sys.byteorder)
        self._buffer[at + _WORD : at + _BUCKET_BYTES] = checksum + body
