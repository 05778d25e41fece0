"""The queue (*line*) of callers waiting for a lock, in which the longest waiter goes next.

The nodes know nothing about it, and it costs nothing for a lock without waiters. Mutual exclusion
and tokens depend only on the lease, so a failure here can only change the order.

1. A waiter derives a number from the time at which it first found the lock taken.
2. A second key, the *first place*, holds the first waiter's number for `PLACE_S` unless renewed.
   Waiters compete for that key in each attempt, and the lowest number wins. Only the first waiter
   tries to take the lock.
3. The first waiter *marks* the holder's lease by rewriting it with the same value and expiry.
4. The holder notices the new stamp. Instead of deleting its lease, it replaces it with a
   reservation, which only the first waiter takes over (see `lease`).

The lock is idle from its release until the first waiter's next attempt, and the queue drains only
if that gap is short compared with the hold time. The first waiter therefore pauses for a fraction
of the time since its mark: the gap is proportional to the hold time, and the number of attempts
grows only logarithmically.

After wall clocks are set back, the nodes' hybrid clock stalls. A waiter that sees this marks the
lease even if it is not first, so that the new stamp gives later waiters higher numbers. The first
place does not expire then, so waiters also time it with their own clocks. Nor does a reservation,
so a caller takes a reserved lock rather than give up.
"""

import enum
from collections.abc import Awaitable, Callable
from contextlib import suppress
from math import inf
from typing import TYPE_CHECKING, Final, TypeAlias

import xxhash

from cluster.client.methods.lease import Decide, Lease, is_reservation
from cluster.client.methods.retry_pauses import PASSING, PAUSE_MAX_S, Waiting
from cluster.core.messages.operations import AtomicKind
from cluster.core.storage.clock import hlc_of
from cluster.core.storage.record import LEASE_OWNER_BITS, body_of, is_lease, lease_body
from cluster.core.types import COUNTER_BITS
from cluster.errors import ClusterError, Overloaded

if TYPE_CHECKING:
    from cluster.client.drivers.base import Driver

PLACE_SUFFIX: Final = b":next:lock"
"""Appended to a lock's key to form the key of its first place. Exports skip it, like a lock."""

PATIENCE_S: Final = 0.1
"""Seconds that a caller waits before it joins the line. Most waits are over by then."""

STANDS_STILL_MS: Final = 50
"""The nodes' clock counts as stalled if it advances by less than this during `PATIENCE_S`."""

PLACE_S: Final = 2.0
"""The TTL of the first place, which limits how long a crashed waiter can block the others."""

PAUSE_MIN_S: Final = 0.001
PAUSE_SHARE_ALONE: Final = 1 / 2
PAUSE_SHARE_IN_LINE: Final = 1 / 8
"""The first waiter's pause as a fraction of the time since its mark. If it has met other waiters,
it uses the smaller one, and the lock is idle for about a sixteenth of each hold time.
"""

ANSWER_S: Final = 1.0
"""The timeout of an operation on the line. With a slower answer, the place might have expired."""

VACATE_S: Final = 0.25
"""Seconds for which a caller that gives up tries to free its place."""

_DROPPED_BITS: Final = 6
_TIE_BITS: Final = 12
"""A waiter's number is a hybrid clock reading without its lowest bits, followed by random bits."""

ReadValue: TypeAlias = Callable[[bytes, float], Awaitable[bytes | None]]


class _Place(enum.Enum):
    """A waiter's position in the line."""

    UNKNOWN = enum.auto()
    """It has not joined the line, or the line is unavailable. It takes the lock if that is free."""
    BEHIND = enum.auto()
    FIRST = enum.auto()


def place_key(lock_key: bytes, bytes_max: int) -> bytes:
    """Return the key of a lock's first place. A long key is shortened with a digest."""
    room = bytes_max - len(PLACE_SUFFIX)
    if len(lock_key) <= room:
        return lock_key + PLACE_SUFFIX
    digest = xxhash.xxh3_64_hexdigest(lock_key).encode()
    text = lock_key[: room - len(digest)].decode(errors="ignore")  # avoid splitting a character
    return text.encode() + digest + PLACE_SUFFIX


def waiter_number(clock: int, held: bytes, tie: int) -> bytes:
    """Return a waiter's number, given the hybrid clock and the lease record that it found.

    The hybrid clock may stall after wall clocks are set back, and the lease's stamp is constant
    between writes. Their mean rises whenever either of them does.
    """
    reading = (clock + hlc_of(held)) // 2
    since = reading >> _DROPPED_BITS
    return lease_body((since << _TIE_BITS | tie) % (1 << LEASE_OWNER_BITS))


class LockLine:
    """One caller's state in a lock's line.

    Args:
        decide: runs an atomic operation, as `Calls` does.
        read: takes a key and a timeout, and returns the record, or None if it has no value.
        driver: provides the clock and randomness.
        key: the key of the first place.
    """

    def __init__(self, decide: Decide, read: ReadValue, driver: "Driver", key: bytes) -> None:
        self._decide = decide
        self._read = read
        self._driver = driver
        self._key = key
        self._number = b""
        """This waiter's number, or empty until it has found the lock taken."""
        self._drawn_at_clock = 0
        """The reading of the nodes' clock from which the number was drawn."""
        self._place = _Place.UNKNOWN
        self._joins_at = inf
        self._seen_place = b""
        self._seen_place_at = inf
        """The record of another waiter's first place, and when this waiter first saw it."""
        self.has_met_others = False
        """Whether this waiter has queued behind another. If so, more are likely to follow."""
        self._may_be_first = False
        """Whether the first place may hold this waiter's number."""
        self._marked = b""
        """The value of the last lease that this waiter has marked."""
        self._marked_at = -inf

    async def has_waiter(self, limit_s: float) -> bool:
        """Return whether a waiter holds the first place, or is likely to follow this caller.

        Raises:
            ClusterError: no answer arrived within the timeout.
        """
        return self.has_met_others or await self._read(self._key, limit_s) is not None

    async def try_take(self, lease: Lease, waiting: Waiting) -> bool:
        """Take the lock if it is this caller's turn, and return whether it is now held.

        Raises:
            ClusterError: see `Lease.try_take`.
        """
        # A queued waiter also tries the lock if it may already hold it, and before giving up.
        if self._place is _Place.UNKNOWN or lease.is_in_doubt or not waiting.left_s:
            if await lease.try_take():
                return True
            if not self._number and lease.other is not None:
                self._draw_number(lease.other)
            joins = self._is_out_of_patience and waiting.left_s
            if not joins and not is_reservation(lease.other):
                return False
        await self._advance()
        is_first = self._place is _Place.FIRST
        may_skip_line = not waiting.left_s and self._driver.core.time.is_in_doubt()
        if (is_first or may_skip_line) and await self._take_turn(lease):
            return True
        if (is_first or self._clock_stands_still) and self._is_unmarked(lease.other):
            await self._mark(lease)
        return False

    def next_pause_s(self) -> float | None:
        """Return the seconds until the first waiter's next attempt, or None for other callers."""
        if self._place is not _Place.FIRST:
            return None
        share = PAUSE_SHARE_IN_LINE if self.has_met_others else PAUSE_SHARE_ALONE
        since_mark_s = self._driver.now() - self._marked_at
        return min(PAUSE_MIN_S + share * since_mark_s, PAUSE_MAX_S)

    def leave_soon(self) -> None:
        """Free the first place in the background, so that the block need not wait."""
        if self._may_be_first:
            self._may_be_first = False
            with suppress(RuntimeError):  # no thread can be started: the place expires
                self._driver.start_soon(self._vacate)

    async def leave(self) -> None:
        """Free the first place, even if the caller is cancelled."""
        if self._may_be_first:
            self._may_be_first = False
            await self._driver.finish(self._vacate, VACATE_S)

    @property
    def _is_out_of_patience(self) -> bool:
        """Whether this caller found the lock taken at least `PATIENCE_S` ago."""
        return self._driver.now() >= self._joins_at

    @property
    def _clock_stands_still(self) -> bool:
        """Whether the nodes' clock has barely advanced although `PATIENCE_S` has passed."""
        advanced_ms = (self._driver.core.session.clock - self._drawn_at_clock) >> COUNTER_BITS
        return self._is_out_of_patience and advanced_ms < STANDS_STILL_MS

    def _draw_number(self, held: bytes) -> None:
        tie = self._driver.rng.getrandbits(_TIE_BITS)
        self._drawn_at_clock = self._driver.core.session.clock
        self._number = waiter_number(self._drawn_at_clock, held, tie)
        self._joins_at = self._driver.now() + PATIENCE_S

    async def _advance(self) -> None:
        """Take or renew the first place, unless an earlier waiter holds it.

        Raises:
            Overloaded: the nodes are overloaded, so the caller must back off.
        """
        expected = self._number if self._place is _Place.FIRST else b""
        self._place = _Place.UNKNOWN
        try:
            is_written, other = await self._write_place(expected)
            if other is not None and is_lease(other) and self._may_take_over(other):
                is_written, other = await self._write_place(body_of(other))
        except Overloaded:
            raise
        except ClusterError:  # the lock's key has other owners, so it may still be available
            return
        if is_written:
            self._place = _Place.FIRST
        elif other is not None and is_lease(other):
            self._place = _Place.BEHIND
            self.has_met_others = True

    def _may_take_over(self, place: bytes) -> bool:
        """Return whether the place is held by a later waiter, or was not renewed for `PLACE_S`."""
        now = self._driver.now()
        if place != self._seen_place:
            self._seen_place, self._seen_place_at = place, now
        return body_of(place) >= self._number or now >= self._seen_place_at + PLACE_S

    async def _write_place(self, expected: bytes) -> tuple[bool, bytes | None]:
        """Write this waiter's number if the place holds `expected`, or is free if that is empty.

        Returns:
            Whether it was written and, if not, the place's current record.
        """
        self._may_be_first = True
        stamp, other = await self._decide(
            self._key,
            AtomicKind.REPLACE if expected else AtomicKind.ADD,
            body=self._number,
            condition=expected,
            ttl=PLACE_S,
            timeout=ANSWER_S,
        )
        self._may_be_first = bool(stamp)
        return bool(stamp), None if stamp else other

    async def _take_turn(self, lease: Lease) -> bool:
        """Take the lock if it is reserved or free, and return whether it is now held."""
        if await lease.try_take(is_reserved=True):
            return True
        return lease.other is None and await lease.try_take()

    def _is_unmarked(self, held: bytes | None) -> bool:
        return held is not None and is_lease(held) and body_of(held) != self._marked

    async def _mark(self, lease: Lease) -> None:
        """Mark the lease, so that its holder knows that someone is waiting.

        Raises:
            Overloaded: the nodes are overloaded, so the caller must back off.
        """
        assert lease.other is not None, "another client has the lock"
        body = body_of(lease.other)
        try:
            await self._decide(
                lease.key, AtomicKind.UPDATE, body=body, condition=body, timeout=ANSWER_S
            )
        except Overloaded:
            raise
        except PASSING:  # the next attempt marks it
            return
        except ClusterError:  # retrying cannot help, and waiting works without the mark
            pass
        self._marked = body
        self._marked_at = self._driver.now()

    async def _vacate(self) -> None:
        with suppress(ClusterError):  # the place expires
            await self._decide(
                self._key, AtomicKind.DELETE, condition=self._number, timeout=VACATE_S
            )
