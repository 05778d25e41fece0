"""The hybrid logical clock that stamps every write.

See Kulkarni et al., "Logical Physical Clocks and Consistent Snapshots in Globally Distributed
Databases" (2014), section 3. A reading is one integer, `milliseconds << 16 | counter`. It follows
the wall clock when that advances. Otherwise the counter is incremented: within one millisecond,
after the wall clock was set back, and while it is behind a reading observed from another node. A
new stamp is therefore above every observed one, and a reading is never further from real time than
the least accurate wall clock whose readings were accepted.

With both parts in one integer, the paper's cases reduce to `max(wall << 16, last + 1)`, and a
counter overflow simply carries into the milliseconds.

LINEARIZABLE stamps (see `ballot`) differ only in having their top bit set. They are above all other
stamps, so a record written at that level wins whenever replicas are merged.

Callers pass in the wall clock time. The clock knows nothing about boots, but `stamp` appends a boot
id to a reading so that stamps from different nodes are distinct.
"""

import enum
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
clock was set back. Other nodes may have issued stamps that this one has not seen.
"""

STAMP_BYTES: Final = 16
READING_BYTES: Final = 8
"""Length of the clock reading at the start of a stamp."""

RENEWALS_MAX: Final = 255
"""The maximum number of expiry changes after which a write's stamp can still be recognised."""

EVICTED_ABOVE: Final = 1 << 16
"""An eviction marker's stamp is this far above the record's, beyond the reach of expiry changes."""

_STAMP: Final = struct.Struct(">QQ")
_BALLOT_BIT: Final = 1 << 63
_READING_MAX: Final = _BALLOT_BIT - 1
_BALLOT_BYTE: Final = 0x80
LOWEST_BALLOT: Final = bytes((_BALLOT_BYTE,))
"""A value below all LINEARIZABLE stamps and above all others."""
LAST_BALLOT: Final = _STAMP.pack(_BALLOT_BIT | _READING_MAX, NO_BOOT)
"""A placeholder for the stamp of a future record. It is above every stored stamp."""
_CLIENT_BIT: Final = 1 << 62
_CLIENT_SHIFT: Final = 2
_CLIENTS_CACHED: Final = 4096

# The top three bits of a stamp's boot half encode its kind.
_FINAL: Final = 0b001
_KIND_SHIFT: Final = 61
_KIND_SHIFT_IN_BYTE: Final = _KIND_SHIFT % BITS_PER_BYTE
_FINAL_BIT: Final = _FINAL << _KIND_SHIFT
_MARK_SHIFT: Final = 59
_MARK_SHIFT_IN_BYTE: Final = _MARK_SHIFT % BITS_PER_BYTE


class Mark(enum.IntEnum):
    """The top five bits of the boot half in the stamp of a register's value; see `protection`."""

    NONE = 0
    EARLIER_LOCK = 0b10000
    """Only release 0.10.0 wrote this."""
    STATE = 0b10010
    REDIS_STATE = 0b10011
    """Release 0.11.0 reads only four bits, and so treats this as `STATE`."""
    CACHE = 0b10100


_MARKS: Final = {mark.value: mark for mark in Mark}


@attrs.frozen
class ClockSkewed:
    """Describes a reading that was refused as too far ahead. Its sender must not be trusted.

    Attributes:
        remote_ms: the wall clock part of the refused reading, in milliseconds since the epoch.
        wall_ms: this node's wall clock at that time.
        offset_max_ms: the maximum skew that would have been accepted.
    """

    remote_ms: int
    wall_ms: int
    offset_max_ms: int

    @property
    def ahead_ms(self) -> int:
        """How far the remote clock is ahead of this node's wall clock, in milliseconds."""
        return self.remote_ms - self.wall_ms


class HybridClock:
    """Issues strictly increasing readings, close to the wall clock and above all observed ones."""

    __slots__ = ("_last", "ahead", "offset_max_ms", "refused")

    def __init__(self, offset_max_ms: int = OFFSET_MAX_MS_DEFAULT) -> None:
        assert offset_max_ms >= 0
        self._last = 0
        self.ahead: Final[dict[NodeId, int]] = {}
        """The latest reading of each ring member, if that reading was refused."""
        self.offset_max_ms: Final = offset_max_ms
        self.refused = 0
        """The total number of readings refused as too far ahead."""

    @property
    def last(self) -> int:
        """The highest reading issued or observed so far, initially 0."""
        return self._last

    def read(self, wall_ms: int) -> int:
        """Return a reading for a frame header that is no lower than any issued or observed.

        This does not advance the clock, so a briefly wrong wall clock has no lasting effect unless
        a stamp was created from it.
        """
        return max(wall_ms << COUNTER_BITS, self._last)

    def tick(self, wall_ms: int) -> int:
        """Return the next reading, above all readings issued or observed so far."""
        reading = wall_ms << COUNTER_BITS
        if reading <= self._last:
            reading = self._last + 1
        self._last = reading
        return reading

    def reserve(self, wall_ms: int, count: int) -> int:
        """Reserve `count` consecutive new readings for the caller, and return the last one."""
        self._last = self.tick(wall_ms) + count - 1
        return self._last

    def advance_to(self, hlc: int) -> None:
        """Ensure that later readings are above `hlc`, without checking it for skew."""
        self._last = max(self._last, hlc)

    def observe(self, hlc: int, wall_ms: int) -> ClockSkewed | None:
        """Observe a reading from another clock, so that later ticks are above it.

        A reading that this clock has already reached changes nothing, and is always accepted. If
        this node's wall clock was set back, it cannot be used to detect skew, since other nodes
        continue from the readings that they have seen. The limit is then `SET_BACK_SLACK_MS` above
        the last reading.

        Returns:
            None if the reading is accepted. `ClockSkewed` if it is too far ahead, normally by more
            than `offset_max_ms`. The refusal is counted, and the clock does not advance.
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
        """Record whether a ring member's latest reading was refused.

        If a majority's readings are refused, it is this node's wall clock that was set back,
        perhaps before the node started. The lowest refused reading is then accepted.
        """
        self.ahead.pop(member, None)
        if is_refused:
            self.ahead[member] = hlc
            if 2 * len(self.ahead) > members:
                self.advance_to(min(self.ahead.values()))
                self.ahead.clear()

    def observe_client(self, hlc: int, wall_ms: int) -> None:
        """Observe a reading from a client, like `observe` but allowing only half the skew.

        Clients get their readings from nodes, so this preserves causality through clients when the
        nodes' clocks are that close. A dishonest client must not push this clock so far that peers
        refuse its stamps, and their wall clocks may be behind by the other half. A reading further
        ahead is ignored.
        """
        if (hlc >> COUNTER_BITS) - wall_ms > self.offset_max_ms // 2:
            self.refused += 1
        else:
            self.observe(hlc, wall_ms)


def stamp(hlc: int, boot: BootId) -> Stamp:
    """Pack a reading and its boot id into bytes that sort like the tuple (reading, boot)."""
    return _STAMP.pack(hlc, boot)


def final_stamp(hlc: int, boot: BootId) -> Stamp:
    """Pack a final stamp, which a node creates after asking the owners and which never changes.

    Its boot half starts with the bits 001, unlike the boot id of any node or client.
    """
    return _STAMP.pack(hlc, boot | _FINAL_BIT)


def is_final(stamp: bytes) -> bool:
    """Whether a stamp, or the stamp that a record begins with, comes from `final_stamp`."""
    return stamp[READING_BYTES] >> _KIND_SHIFT_IN_BYTE == _FINAL


def ballot(hlc: int, boot: BootId) -> Stamp:
    """Pack a LINEARIZABLE stamp. Ballots sort like ordinary stamps, but above all of them."""
    return _STAMP.pack(hlc | _BALLOT_BIT, boot)


def marked_stamp(step: bytes, mark: Mark) -> Stamp:
    """Return the stamp, with a mark, for the value that the register step `step` writes.

    Its reading is one below the step's, so it is below the ballot, as a KEPT value's stamp must be,
    and above the stamps of earlier steps.
    """
    reading, boot = _STAMP.unpack_from(step)
    return _STAMP.pack(reading - 1, boot % (1 << _MARK_SHIFT) | mark << _MARK_SHIFT)


def mark_of(stamp: Stamp) -> Mark:
    """Return the mark that `marked_stamp` gave a stamp, if any."""
    return _MARKS.get(stamp[READING_BYTES] >> _MARK_SHIFT_IN_BYTE, Mark.NONE)


def step_stamp(stamp: Stamp) -> Stamp:
    """Undo `marked_stamp`. Any other stamp is returned unchanged."""
    if not mark_of(stamp):
        return stamp
    return _STAMP.pack(_STAMP.unpack(stamp)[0] + 1, boot_of(stamp))


def above(stamp: bytes, by: int = 1) -> Stamp:
    """Return the stamp of a stamp or record, with `by` added to its boot half.

    The result wins over the record that it was derived from, but over no record written later.
    """
    return (int.from_bytes(stamp[:STAMP_BYTES], "big") + by).to_bytes(STAMP_BYTES, "big")


def ordinary_above(*stamps: bytes) -> Stamp:
    """Return an ordinary stamp with a later reading than these stamps, ballots or records."""
    return stamp(highest_reading(stamps) + 1, NO_BOOT)


def just_below(newer: bytes, guess: bytes, room: int) -> Stamp:
    """Return the stamp to report for a guess that is ordered just before a newer record.

    It is lower by at most `room`, a prime. The offset depends on the guess, to keep writes apart.
    """
    return above(newer, -1 - int.from_bytes(guess[:STAMP_BYTES], "big") % room)


def is_ballot(stamp: bytes) -> bool:
    """Whether a stamp, or the stamp that a record begins with, is LINEARIZABLE."""
    return stamp[0] >= _BALLOT_BYTE


@lru_cache(maxsize=_CLIENTS_CACHED)
def client_boot_bytes(session_id: int) -> bytes:
    """Return `client_boot` as bytes. The result is cached, since a client writes many times."""
    return client_boot(session_id).to_bytes(READING_BYTES, "big")


def client_boot(session_id: int) -> BootId:
    """Return the boot half of the stamps that a client creates itself.

    The second highest bit is set, which it never is in a node's boot id, since that is a time. The
    lower bits are a hash of the session id. The id itself must stay secret, because a connection
    that presents it is treated as that client and receives its answers.
    """
    digest = hashlib.blake2b(b"%d" % session_id, digest_size=READING_BYTES).digest()
    return int.from_bytes(digest, "big") >> _CLIENT_SHIFT | _CLIENT_BIT


def hlc_of(stamp: Stamp) -> int:
    """Return the clock reading of a stamp or record."""
    return int.from_bytes(stamp[:READING_BYTES], "big") & _READING_MAX


def wall_ms_of(stamp: Stamp) -> int:
    """Return the wall clock time of a stamp or record, in milliseconds."""
    return (int.from_bytes(stamp[:READING_BYTES], "big") & _READING_MAX) >> COUNTER_BITS


def reading_of(stamp: bytes) -> bytes:
    """Return the clock reading of a stamp or record as 8 big-endian bytes, which sort correctly."""
    if stamp < LOWEST_BALLOT:
        return stamp[:READING_BYTES]
    without_ballot_bit = bytes((stamp[0] - _BALLOT_BYTE,))
    return without_ballot_bit + stamp[1:READING_BYTES]


def stamps_in(column: bytes) -> list[Stamp]:
    """Split concatenated stamps into a list."""
    return [column[at : at + STAMP_BYTES] for at in range(0, len(column), STAMP_BYTES)]


def highest_reading(stamps: Collection[bytes]) -> int:
    """Return the highest clock reading in a non-empty collection of stamps or records.

    The greatest item has the highest reading, unless it is LINEARIZABLE. In that case, the greatest
    ordinary item must be checked too.
    """
    greatest = max(stamps)
    if greatest < LOWEST_BALLOT:
        return hlc_of(greatest)
    ordinary = [each for each in stamps if each < LOWEST_BALLOT]
    return max(hlc_of(greatest), hlc_of(max(ordinary))) if ordinary else hlc_of(greatest)


def boot_of(stamp: Stamp) -> BootId:
    """Return the boot id of a stamp or record."""
    boot = int.from_bytes(stamp[READING_BYTES:STAMP_BYTES], "big")
    if boot >> _KIND_SHIFT == _FINAL:
        return boot - _FINAL_BIT
    return boot % (1 << _MARK_SHIFT) if boot >> _MARK_SHIFT in _MARKS else boot
