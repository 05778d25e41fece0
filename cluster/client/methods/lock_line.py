"""The line of callers that wait for a lock: the one that has waited longest is next.

Nodes know nothing of it, and a lock without waiters costs nothing more. Exclusion and tokens rest
on the lease alone, so a failure here can only change the order.

1. A waiter draws a number from the time at which it first found the lock taken.
2. A second key holds the number of the *first* waiter, for `PLACE_S` unless it is renewed. A waiter
   with a lower number takes that place over. The others look at the place, and not at the lock.
3. The first waiter marks the holder's lease: it writes it again, with the same value and expiry.
4. The holder notices the new stamp. It does not delete its lease then, but replaces it by a
   reservation, which only the first waiter takes over (see `lease`).

After wall clocks were set back, the nodes' hybrid clock stands still. A waiter that sees this marks
the lease even if it is not the first. The lease's new stamp gives later waiters higher numbers.

Clients up to release 0.3.0 ignore both the place and the mark, and wait for a reservation to end.
"""

import enum
from collections.abc import Awaitable, Callable
from contextlib import suppress
from math import inf
from typing import TYPE_CHECKING, Final, TypeAlias

import xxhash

from cluster.client.methods.lease import Decide, Lease, is_reservation
from cluster.client.methods.retry_pauses import PASSING, Waiting
from cluster.core.messages.operations import AtomicKind
from cluster.core.storage.clock import hlc_of
from cluster.core.storage.record import LEASE_OWNER_BITS, body_of, is_lease, lease_body
from cluster.core.values import COUNTER_BITS
from cluster.errors import ClusterError, Overloaded

if TYPE_CHECKING:
    from cluster.client.drivers.base import Driver

PLACE_SUFFIX: Final = b":next:lock"
"""Added to a lock's key to make that of its first place. Exports leave it out like a lock."""

PATIENCE_S: Final = 0.1
"""Seconds that a caller waits before it joins the line. Most waits are over by then."""

STANDS_STILL_MS: Final = 50
"""The nodes' clock stands still if it has advanced by less than this during `PATIENCE_S`."""

PLACE_S: Final = 2.0
"""Time to live of the first place: so long a waiter that has crashed can hold up the others."""

RENEW_AFTER_S: Final = 0.75
ANSWER_S: Final = 1.0
"""Time limit of an operation on the line; with a later answer, the place could be over."""

VACATE_S: Final = 0.25
"""Seconds for which a caller that gives up tries to free its place."""

_DROPPED_BITS: Final = 6
_TIE_BITS: Final = 12
"""A number is a reading of the nodes' hybrid clock without its lowest bits, followed by random
ones."""

ReadValue: TypeAlias = Callable[[bytes, float], Awaitable[bytes | None]]


class _Place(enum.Enum):
    """Where a waiter stands."""

    UNKNOWN = enum.auto()
    """It has not joined the line, or the line does not work. It takes the lock if that is free."""
    BEHIND = enum.auto()
    FIRST = enum.auto()


def place_key(lock_key: bytes, bytes_max: int) -> bytes:
    """Return the key of a lock's first place; a digest replaces the end of one that is too long."""
    room = bytes_max - len(PLACE_SUFFIX)
    if len(lock_key) <= room:
        return lock_key + PLACE_SUFFIX
    digest = xxhash.xxh3_64_hexdigest(lock_key).encode()
    text = lock_key[: room - len(digest)].decode(errors="ignore")  # no half of a character
    return text.encode() + digest + PLACE_SUFFIX


def waiter_number(clock: int, held: bytes, tie: int) -> bytes:
    """Return the number of a waiter that has found the lease `held` at this reading of the clock.

    The hybrid clock may stand still after wall clocks were set back, and the stamp of a lease does
    between its writes. Their mean rises whenever one of them does.
    """
    reading = (clock + hlc_of(held)) // 2
    since = reading >> _DROPPED_BITS
    return lease_body((since << _TIE_BITS | tie) % (1 << LEASE_OWNER_BITS))


class LockLine:
    """One caller's part in the line of a lock.

    Args:
        decide: runs an atomic operation, as `Calls` does.
        read: returns the record of a key within some seconds; None if it has no value.
        driver: provides the clock and the randomness.
        key: of the first place.
    """

    def __init__(self, decide: Decide, read: ReadValue, driver: "Driver", key: bytes) -> None:
        self._decide = decide
        self._read = read
        self._driver = driver
        self._key = key
        self._number = b""
        """The value of this waiter's place; empty until it has found the lock taken."""
        self._drawn_at_clock = 0
        """The reading of the nodes' clock from which the number was drawn."""
        self._place = _Place.UNKNOWN
        self._joins_at = inf
        self._renews_at = -inf
        self._may_be_first = False
        """Whether the first place may hold this waiter's number."""
        self._marked = b""
        """The value of the last lease that this waiter has marked."""

    async def has_waiter(self, limit_s: float) -> bool:
        """Whether a waiter has the first place.

        Raises:
            ClusterError: no answer came within the time limit.
        """
        return await self._read(self._key, limit_s) is not None

    async def try_take(self, lease: Lease, waiting: Waiting) -> bool:
        """Take the lock if it is this caller's turn; returns whether it has the lock now.

        Raises:
            ClusterError: as `Lease.try_take`.
        """
        # A caller looks at the lock if it may have it already, and before it gives up.
        must_look = lease.is_in_doubt or not waiting.left_s
        advances = not must_look and self._is_due
        if advances:
            await self._advance(waiting)
        if self._place is _Place.BEHIND and not must_look:
            if self._clock_stands_still and self._is_unmarked(lease.other):
                await self._mark(lease, waiting)
            return False
        if await lease.try_take():
            return True
        if not self._number and lease.other is not None:
            self._draw_number(lease.other)
        is_reserved = is_reservation(lease.other)
        marks = self._place is _Place.FIRST and waiting.left_s and self._is_unmarked(lease.other)
        if (is_reserved or marks) and not advances:
            await self._advance(waiting)  # an earlier waiter may have taken the place meanwhile
        if self._place is not _Place.FIRST:
            return False
        if is_reserved:
            return await lease.try_take(is_reserved=True)
        if marks:
            await self._mark(lease, waiting)
        return False

    def leave_soon(self) -> None:
        """Free the first place in a task of the client, so that the block need not wait."""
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
    def _is_due(self) -> bool:
        """Whether it is time to ask for the first place, or to renew it."""
        due_at = self._renews_at if self._place is _Place.FIRST else self._joins_at
        return self._place is _Place.BEHIND or self._driver.now() >= due_at

    @property
    def _clock_stands_still(self) -> bool:
        """Whether the nodes' clock has hardly moved, although this waiter has joined the line."""
        advanced_ms = (self._driver.core.session.clock - self._drawn_at_clock) >> COUNTER_BITS
        return self._driver.now() >= self._joins_at and advanced_ms < STANDS_STILL_MS

    def _draw_number(self, held: bytes) -> None:
        tie = self._driver.rng.getrandbits(_TIE_BITS)
        self._drawn_at_clock = self._driver.core.session.clock
        self._number = waiter_number(self._drawn_at_clock, held, tie)
        self._joins_at = self._driver.now() + PATIENCE_S

    async def _advance(self, waiting: Waiting) -> None:
        """Take or renew the first place, unless an earlier waiter has it.

        Raises:
            Overloaded: this is no time for further requests.
        """
        expected = self._number if self._place is _Place.FIRST else b""
        self._place = _Place.UNKNOWN
        self._renews_at = self._driver.now() + RENEW_AFTER_S
        try:
            is_written, other = await self._write_place(expected)
            if other is not None and is_lease(other) and body_of(other) >= self._number:
                is_written, other = await self._write_place(body_of(other))
        except Overloaded:
            raise
        except ClusterError:  # the lock has other owners, and its own attempt shows its errors
            return
        if is_written:
            self._place = _Place.FIRST
        elif other is not None and is_lease(other):
            self._place = _Place.BEHIND
            waiting.slow_down()

    async def _write_place(self, expected: bytes) -> tuple[bool, bytes | None]:
        """Write this waiter's number in place of another one, or with empty bytes of none.

        Returns:
            Whether it was written, and otherwise the record that the place has.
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

    def _is_unmarked(self, held: bytes | None) -> bool:
        return held is not None and is_lease(held) and body_of(held) != self._marked

    async def _mark(self, lease: Lease, waiting: Waiting) -> None:
        """Let the holder know that the lock is wanted, and make the next pauses short.

        The lock will be unused from its release until this waiter's next attempt.

        Raises:
            Overloaded: this is no time for further requests.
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
        except ClusterError:  # nodes up to release 0.2.0 cannot keep an expiry
            self._marked = body
            return
        self._marked = body
        waiting.restart()

    async def _vacate(self) -> None:
        with suppress(ClusterError):  # the place expires
            await self._decide(
                self._key, AtomicKind.DELETE, condition=self._number, timeout=VACATE_S
            )
