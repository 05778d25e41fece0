"""The hybrid logical clock that stamps every write.

Kulkarni et al., "Logical Physical Clocks and Consistent Snapshots in Globally Distributed
Databases" (2014), section 3. A reading is one integer, `milliseconds << 16 | counter`. It follows
the wall clock while that advances. Otherwise it counts: within one millisecond, after the wall
clock was set back, and while it is behind a reading observed from another node. So every stamp made
after an observed stamp is above it, and a reading is never further from real time than the worst
wall clock that was believed.

With both parts in one integer the paper's case distinction becomes `max(wall << 16, last + 1)`: a
full counter carries into the milliseconds by itself.

Stamps of level LINEARIZABLE have their top bit set, and are otherwise the same (`ballot`). So each
of them is above every other stamp, and a record written at that level wins wherever replicas are
merged.

The clock does not read the wall clock; callers pass it in. It does not know boots either, except
that `stamp` appends a boot id to a reading to make the stamps of different nodes distinct.
"""

import hashlib
import struct
from collections.abc import Collection
from functools import lru_cache
from typing import Final

import attrs

from cluster.core.types import BITS_PER_BYTE, COUNTER_BITS, NO_BOOT, BootId, NodeId, Stamp

OFFSET_MAX_MS_DEFAULT: Final = 500
"""How far, in milliseconds, a remote clock may be ahead of this node's wall clock."""

SET_BACK_SLACK_MS: Final = 600_000
"""How far, in milliseconds, a remote clock may be ahead of this clock's last reading after the wall
clock was set back: other nodes may have made stamps that this one has not seen."""

STAMP_BYTES: Final = 16
READING_BYTES: Final = 8
"""Length of the clock reading at the start of a stamp."""

RENEWALS_MAX: Final = 255
"""How often the expiry of a write may have changed before it is known whether the write was
done."""

EVICTED_ABOVE: Final = 1 << 16
"""How far the stamp of an eviction marker is above that of the evicted record: further than any
change of the record's expiry raises it."""

_STAMP: Final = struct.Struct(">QQ")
_BALLOT_BIT: Final = 1 << 63
_READING_MAX: Final = _BALLOT_BIT - 1
_BALLOT_BYTE: Final = 0x80
LOWEST_BALLOT: Final = bytes((_BALLOT_BYTE,))
"""A value below all stamps of level LINEARIZABLE, and above all others."""
_CLIENT_BIT: Final = 1 << 62
_CLIENT_SHIFT: Final = 2
_CLIENTS_CACHED: Final = 4096

# The top three bits of the boot half tell the kind of a stamp.
_FINAL: Final = 0b001
_LOCK: Final = 0b100
_NO_LOCK: Final = 0b101
_KIND_SHIFT: Final = 61
_KIND_SHIFT_IN_BYTE: Final = _KIND_SHIFT % BITS_PER_BYTE
_FINAL_BIT: Final = _FINAL << _KIND_SHIFT


@attrs.frozen
class ClockSkewed:
    """The refusal of a reading from a clock too far ahead. Its sender must not be believed.

    Attributes:
        remote_ms: wall clock part of the refused reading, milliseconds since the epoch.
        wall_ms: this node's wall clock at that time.
        offset_max_ms: how far ahead would have been accepted.
    """

    remote_ms: int
    wall_ms: int
    offset_max_ms: int

    @property
    def ahead_ms(self) -> int:
        """How far the remote clock is ahead of this node's wall clock, in milliseconds."""
        return self.remote_ms - self.wall_ms


class HybridClock:
    """A source of strictly increasing readings near the wall clock, above every observed one."""

    __slots__ = ("_last", "ahead", "offset_max_ms", "refused")

    def __init__(self, offset_max_ms: int = OFFSET_MAX_MS_DEFAULT) -> None:
        assert offset_max_ms >= 0
        self._last = 0
        self.ahead: Final[dict[NodeId, int]] = {}
        """The latest reading of each ring member whose latest reading was refused."""
        self.offset_max_ms: Final = offset_max_ms
        self.refused = 0
        """Readings refused as skewed since the start."""

    @property
    def last(self) -> int:
        """The highest reading issued or observed; 0 at first."""
        return self._last

    def read(self, wall_ms: int) -> int:
        """Returns the reading for the header of a frame: no lower than any issued or observed.

        It issues no new reading. So a wall clock that was wrong for a moment leaves no trace unless
        a stamp was made from it.
        """
        return max(wall_ms << COUNTER_BITS, self._last)

    def tick(self, wall_ms: int) -> int:
        """Returns the next reading, above all issued and observed before."""
        reading = wall_ms << COUNTER_BITS
        if reading <= self._last:
            reading = self._last + 1
        self._last = reading
        return reading

    def reserve(self, wall_ms: int, count: int) -> int:
        """Reserves `count` readings above all earlier ones for the caller; returns the last."""
        self._last = self.tick(wall_ms) + count - 1
        return self._last

    def advance_to(self, hlc: int) -> None:
        """Makes later readings higher than one that was derived from an own one."""
        self._last = max(self._last, hlc)

    def observe(self, hlc: int, wall_ms: int) -> ClockSkewed | None:
        """Observes a reading from another clock, so that later ticks are above it.

        A reading that this clock has already reached is accepted without a look at the wall clock,
        since it changes nothing. If this node's wall clock was set back, it cannot judge either,
        since the clocks of other nodes continue from the readings that they have seen. Then the
        limit is `SET_BACK_SLACK_MS` above the last reading.

        Returns:
            None if accepted. The refusal if the reading is too far ahead, normally more than
            `offset_max_ms` ahead of `wall_ms`: it is counted, and this clock stays as it is.
        """
        if hlc <= self._last:
            return None
        remote_ms, reached_ms = hlc >> COUNTER_BITS, self._last >> COUNTER_BITS
        is_set_back = reached_ms - wall_ms > self.offset_max_ms
        limit_ms = reached_ms + SET_BACK_SLACK_MS if is_set_back else wall_ms + self.offset_max_ms
        if remote_ms > limit_ms:
            self.refused += 1
            return ClockSkewed(remote_ms, wall_ms, self.offset_max_ms)
        self._last = hlc
        return None

    def note_refusal(self, member: NodeId, hlc: int, members: int, *, is_refused: bool) -> None:
        """Notes whether the latest reading of a ring member was refused.

        If those of most members are refused, it is this node's wall clock that was set back,
        perhaps before the node was started. Then the lowest of the refused readings is accepted.
        """
        self.ahead.pop(member, None)
        if is_refused:
            self.ahead[member] = hlc
            if 2 * len(self.ahead) > members:
                self.advance_to(min(self.ahead.values()))
                self.ahead.clear()

    def observe_client(self, hlc: int, wall_ms: int) -> None:
        """Observes a reading that a client has seen: as `observe`, but at most half as far ahead.

        A client has its readings from nodes, so causality holds through clients between nodes whose
        clocks are that close. A client that lies must not push this clock so far that peers refuse
        its stamps: their wall clocks may be behind by the other half. A reading further ahead is
        ignored.
        """
        if (hlc >> COUNTER_BITS) - wall_ms > self.offset_max_ms // 2:
            self.refused += 1
        else:
            self.observe(hlc, wall_ms)


def stamp(hlc: int, boot: BootId) -> Stamp:
    """Packs a reading and the boot id that made it; stamps order as bytes like (reading, boot)."""
    return _STAMP.pack(hlc, boot)


def final_stamp(hlc: int, boot: BootId) -> Stamp:
    """Packs a stamp that a node has made after asking the owners, and that will never change.

    Its boot half begins with the bits 001, which no boot id of a node or client does.
    """
    return _STAMP.pack(hlc, boot | _FINAL_BIT)


def is_final(stamp: bytes) -> bool:
    """Whether a stamp, or the stamp that a record begins with, comes from `final_stamp`."""
    return stamp[READING_BYTES] >> _KIND_SHIFT_IN_BYTE == _FINAL


def ballot(hlc: int, boot: BootId) -> Stamp:
    """Packs a stamp of level LINEARIZABLE: above every ordinary one, else in the same order."""
    return _STAMP.pack(hlc | _BALLOT_BIT, boot)


def lock_stamp(step: bytes) -> Stamp:
    """The stamp of a lock that is written by the step of a register with this stamp.

    Its boot half begins with the bits 100. It has the reading before that of the step, so it is
    below the ballot, as the stamp of a kept value has to be, and above the stamps of earlier steps.
    """
    return _noted(step, _LOCK)


def no_lock_stamp(step: bytes) -> Stamp:
    """As `lock_stamp`, with the bits 101, for a value that only looks like a lock."""
    return _noted(step, _NO_LOCK)


def _noted(step: bytes, kind: int) -> Stamp:
    """The stamp one reading before that of a step, with `kind` in the top bits of its boot."""
    reading, boot = _STAMP.unpack_from(step)
    return _STAMP.pack(reading - 1, boot | kind << _KIND_SHIFT)


def is_lock_stamp(stamp: Stamp) -> bool:
    """Whether a stamp comes from `lock_stamp`."""
    return stamp[READING_BYTES] >> _KIND_SHIFT_IN_BYTE == _LOCK


def is_no_lock_stamp(stamp: Stamp) -> bool:
    """Whether a stamp comes from `no_lock_stamp`."""
    return stamp[READING_BYTES] >> _KIND_SHIFT_IN_BYTE == _NO_LOCK


def above(stamp: bytes, by: int = 1) -> Stamp:
    """The stamp that is higher by `by` than that of a stamp or record, with the same reading.

    It wins over the record that it was derived from, and over no record written later.
    """
    return (int.from_bytes(stamp[:STAMP_BYTES], "big") + by).to_bytes(STAMP_BYTES, "big")


def ordinary_above(*stamps: bytes) -> Stamp:
    """An ordinary stamp with a later reading than these stamps, ballots or records."""
    return stamp(highest_reading(stamps) + 1, NO_BOOT)


def just_below(newer: bytes, guess: bytes, room: int) -> Stamp:
    """The stamp to report for a guess that takes its place just before a newer record.

    It is lower by at most `room`, a prime, and depends on the guess, so that such writes differ.
    """
    return above(newer, -1 - int.from_bytes(guess[:STAMP_BYTES], "big") % room)


def is_ballot(stamp: bytes) -> bool:
    """Whether a stamp, or the stamp that a record begins with, is of level LINEARIZABLE."""
    return stamp[0] >= _BALLOT_BYTE


@lru_cache(maxsize=_CLIENTS_CACHED)
def client_boot_bytes(session_id: int) -> bytes:
    """`client_boot` as the bytes of a stamp; cached, since a client writes many times."""
    return client_boot(session_id).to_bytes(READING_BYTES, "big")


def client_boot(session_id: int) -> BootId:
    """The boot half of the stamps that a client makes by itself.

    Boot ids of nodes are times, so none of them has the second highest bit set; here it is set. The
    bits below it are a hash of the session id. So a stamp does not reveal that id, which must stay
    secret: a connection that presents it is taken for that client and gets its answers.
    """
    digest = hashlib.blake2b(b"%d" % session_id, digest_size=READING_BYTES).digest()
    return int.from_bytes(digest, "big") >> _CLIENT_SHIFT | _CLIENT_BIT


def hlc_of(stamp: Stamp) -> int:
    """The clock reading of a stamp, or of the stamp that a record begins with."""
    return int.from_bytes(stamp[:READING_BYTES], "big") & _READING_MAX


def wall_ms_of(stamp: Stamp) -> int:
    """The time of a stamp or record, in milliseconds of the wall clock."""
    return (int.from_bytes(stamp[:READING_BYTES], "big") & _READING_MAX) >> COUNTER_BITS


def reading_of(stamp: bytes) -> bytes:
    """The clock reading of a stamp or record as 8 bytes, big-endian, which order like readings."""
    if stamp < LOWEST_BALLOT:
        return stamp[:READING_BYTES]
    without_ballot_bit = bytes((stamp[0] - _BALLOT_BYTE,))
    return without_ballot_bit + stamp[1:READING_BYTES]


def stamps_in(column: bytes) -> list[Stamp]:
    """Splits a column of concatenated stamps."""
    return [column[at : at + STAMP_BYTES] for at in range(0, len(column), STAMP_BYTES)]


def highest_reading(stamps: Collection[bytes]) -> int:
    """The highest clock reading of some stamps or records; there must be at least one.

    They order by their stamps, so the greatest has the highest reading, unless it is of level
    LINEARIZABLE. Then the greatest ordinary one is looked at, too.
    """
    greatest = max(stamps)
    if greatest < LOWEST_BALLOT:
        return hlc_of(greatest)
    ordinary = [each for each in stamps if each < LOWEST_BALLOT]
    return max(hlc_of(greatest), hlc_of(max(ordinary))) if ordinary else hlc_of(greatest)


def boot_of(stamp: Stamp) -> BootId:
    """The boot id of a stamp, or of the stamp that a record begins with."""
    boot = int.from_bytes(stamp[READING_BYTES:STAMP_BYTES], "big")
    kind, without_kind = divmod(boot, 1 << _KIND_SHIFT)
    return without_kind if kind in (_FINAL, _LOCK, _NO_LOCK) else boot
