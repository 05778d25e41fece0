"""A lease: a key that one client holds, and that expires if its holder dies.

A client takes a lease by adding the key, with a TTL, if it is absent. The value is a random number
that identifies the holder and is needed to renew or release the lease. Each step can therefore be
retried after an unknown outcome: a client that finds its own number holds the lease (Gray and
Cheriton, "Leases", SOSP 1989).

The holder measures the TTL on its own clock, starting before it sends the request, and subtracts
the maximum clock offset between nodes. It thus stops using a lease before the lease expires on any
node. This does not protect a process that is paused and resumes late. For that case, the lease's
stamp serves as a fencing token (see `lock`).

A request that timed out can still take effect later, even after the release. A long lease is
therefore first added with a short TTL, and then *confirmed* by a renewal. Each renewal names the
stamp that it replaces, so a late request either fails or leaves a lease that soon expires.

Since renewals and releases are conditional on the stamp, the holder learns without an extra request
that a waiter has marked the lease (see `lock_line`). If a waiter is still there at the release, the
holder leaves a *reservation* for it: a short lease that no client holds.
"""

import os
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Final, TypeAlias

from cluster.client.entry import Stamp
from cluster.client.methods.lock_holder import ACQUISITION_END, HEAD, SIGNATURE, holder_text
from cluster.client.methods.retry_pauses import PASSING, PAUSE_MAX_S, AttemptDelays, Waiting
from cluster.client.values import TTL_S_MAX, has_stamp, ttl_to_ms
from cluster.core.messages.operations import PROTECTED, AtomicKind
from cluster.core.storage.record import (
    ENCODING_BYTES,
    LEASE_OWNER_BITS,
    body_of,
    lease_body,
    stamp_of,
)
from cluster.core.telemetry.calls import LOCK_HELD
from cluster.core.types import MS_PER_S
from cluster.errors import ClusterError, Contended, Effect, InvalidValue, Timeout

if TYPE_CHECKING:
    from cluster.client.drivers.base import Driver, OneShotEvent

LEASE_S_MIN: Final = 1.0
"""The minimum lease TTL. A shorter lease would expire during its renewal."""

CLOCKS_APART_S: Final = 0.5
"""The maximum offset between the nodes' wall clocks, with the default `--clock-offset-max`."""

UNCONFIRMED_S_MAX: Final = 10.0
PROVISIONAL_S: Final = 5.0
"""A lease longer than `UNCONFIRMED_S_MAX` is added for `PROVISIONAL_S` and then confirmed."""

RENEWALS: Final = 3
"""The number of renewals per TTL, if every attempt succeeds."""

RENEWAL_ANSWER_S: Final = 1.1
"""A renewal times out after half of the remaining lease, which leaves time to try another node. But
it waits at least this long, which is enough for the client to start avoiding a silent node. The
client's timeout and the end of the lease take precedence if they come first.
"""

RELEASE_SHARE: Final = 0.1
"""The maximum fraction of the TTL for which a holder waits for a release to be acknowledged."""

RELEASE_ANSWER_S: Final = 0.25
"""The timeout of the first release attempt, which doubles with each retry. It is short because a
node that has just exited never answers, whereas another node would answer at once.
"""

RELEASE_LATENCIES: Final = 4
"""The timeout of a release is at least this multiple of the last latency, so that slow nodes do not
receive each release several times.
"""

RESERVATION_S: Final = 1.0
"""The TTL of a reservation. The first waiter polls the lease at least twice in this time."""

RELEASE_S_MAX: Final = 60.0
"""The maximum time for which a background task keeps trying to release a lease. This limits the
number of such tasks during an outage. It does not apply to a `FixedLease` whose stamp is known.
"""

CALL_S_MIN: Final = 0.001
"""The minimum timeout of an operation, for a lease that is about to expire. Zero is invalid."""

_NO_BODY: Final = b""

_RESERVED: Final = lease_body(0)

_CLOSED: Final = "its client was closed"
_DELETED: Final = "somebody deleted it"
_OVER: Final = "it expired because this client stalled"

Decide: TypeAlias = Callable[..., Awaitable[tuple[bytes, bytes | None]]]
HasWaiter: TypeAlias = Callable[[float], Awaitable[bool]]
"""Returns whether another caller is waiting for the lease. The argument is a timeout."""


def is_reservation(record: bytes | None) -> bool:
    """Return whether a record reserves a released lease for its first waiter."""
    return record is not None and body_of(record) == _RESERVED


async def _wait(event: "OneShotEvent | None", limit_s: float) -> None:
    if event is not None:
        await event.wait(limit_s)


class Lease:
    """One client's attempt to hold a lease.

    Args:
        decide: runs an atomic operation, as `Calls` does.
        driver: provides the clock and randomness.
        key: the lease's key.
        ttl_s: seconds until the lease expires if it is not renewed.
        call_timeout_s: the timeout of each operation.
        body: the value, given only by `FixedLease`. It also disables the check of `ttl_s`.
        is_signed: whether the value names its holder; see `lock_holder`.

    Attributes:
        key: the lease's key.
        token: the stamp with which the lease was taken, or None until then.
        other: the record of the other holder that the last attempt found, if any.
        lost: why the lease ended before it was released, or empty if it did not.

    Raises:
        InvalidValue: the TTL is invalid.
    """

    def __init__(
        self,
        decide: Decide,
        driver: "Driver",
        key: bytes,
        ttl_s: float,
        call_timeout_s: float,
        body: bytes = b"",
        *,
        is_signed: bool = False,
    ) -> None:
        self.token: Stamp | None = None
        self.other: bytes | None = None
        self.lost = ""
        self._decide = decide
        self._driver = driver
        self._now = driver.now
        self.key: Final = key
        if not body and (not ttl_to_ms(ttl_s) or ttl_s < LEASE_S_MIN):
            raise InvalidValue(f"a lease must last at least {LEASE_S_MIN:g} s, not {ttl_s!r}")
        self._ttl_s = ttl_s
        self._first_ttl_s = ttl_s if ttl_s <= UNCONFIRMED_S_MAX else PROVISIONAL_S
        self._call_timeout_s = call_timeout_s
        self._body = body or lease_body(
            driver.rng.getrandbits(LEASE_OWNER_BITS) or 1
        )  # 0 denotes a reservation
        if is_signed:
            self._body = b"%b%b:%b" % (HEAD, self._body[ENCODING_BYTES:], driver.signature())
        self._process: Final = os.getpid()
        self._ends_at = -inf
        """When this client must stop using the lease, on the client's clock."""
        self._last_stamp = b""
        """The lease's last known stamp, or empty if this client has not seen one."""
        self._may_be_marked = False
        self._has_waiter: HasWaiter | None = None
        """If None, the release does not leave a reservation."""
        self._release_answer_s = RELEASE_ANSWER_S
        self._has_failed = False
        """Whether the last operation failed. A background release then spends retry budget."""
        self._latency_s = 0.0
        """How long the last operation took to succeed or fail."""
        self._may_be_renewed = False
        """Whether the last attempts to renew the lease may have succeeded without an answer."""
        self._in_doubt = False
        """Whether an attempt to take the lease may have succeeded without an answer."""
        self._taking_until = -inf
        """The deadline of such an attempt, if the caller was interrupted during it. The release
        waits until then. If the attempt succeeds even later, its lease expires unconfirmed.
        """
        self._is_over = False
        """Whether the holder no longer needs the lease."""
        self._is_released = False
        self._has_begun_release = False
        """Whether the release has started. A background task may still be working on it."""
        self._may_be_released = False
        """Whether an attempt to release the lease may have succeeded without an answer."""

    @property
    def body(self) -> bytes:
        """The value of the lease while this client holds it."""
        return self._body

    @property
    def is_held(self) -> bool:
        """Whether this process took the lease, and it has not ended since."""
        is_ended = self._is_over or self.lost or self.is_inherited
        return not is_ended and self._now() < self._ends_at

    @property
    def is_inherited(self) -> bool:
        """Whether this is a forked child's copy. Only the parent renews and releases the lease."""
        return os.getpid() != self._process

    @property
    def is_in_doubt(self) -> bool:
        """Whether an attempt to take the lease may have succeeded without an answer."""
        return self._in_doubt

    @property
    def _is_fresh(self) -> bool:
        """Whether the lease lasts until its next renewal."""
        return self._now() + self._ttl_s / RENEWALS < self._ends_at

    async def try_take(self, *, is_reserved: bool = False) -> bool:
        """Take the lease if it is free, and return whether this client now holds it.

        Args:
            is_reserved: take the lease only if it is reserved, rather than only if it is free.

        Raises:
            ClusterError: the outcome is unknown or came too late, or no node was reachable. Try
                again, or give up with `leave`. The error's `effect` also covers earlier attempts.
        """
        try:
            return await self._attempt(_RESERVED if is_reserved else b"")
        except ClusterError as error:
            if self._in_doubt:
                error.after(Effect.UNKNOWN)
            raise

    async def _attempt(self, replaced: bytes) -> bool:
        """Try once to take the lease, and return whether it is held.

        Args:
            replaced: the value to replace. If empty, the key must be absent.
        """
        if self.other is not None and self._body.startswith(HEAD):  # waiting is not holding
            self._body = SIGNATURE.sub(self._driver.signature(), self._body)
        asked_at = self._now()
        was_in_doubt, self._in_doubt = self._in_doubt, True
        self._taking_until = asked_at + self._call_timeout_s
        kind = AtomicKind.REPLACE if replaced else AtomicKind.ADD
        try:
            stamp, record = await self._ask(
                kind, body=self._body, condition=replaced or PROTECTED, ttl_s=self._first_ttl_s
            )
        except ClusterError as error:
            self._in_doubt = was_in_doubt or error.effect is not Effect.NONE
            self._taking_until = -inf
            raise
        self.other = None
        is_provisional = self._first_ttl_s < self._ttl_s
        if stamp:
            self._ends_at = -inf if is_provisional else self._end_of(asked_at)
        elif record is None or not self._is_own(record):
            self._in_doubt = False
            self.other = record
            return False
        else:  # an earlier attempt took it, at an unknown time
            self._note_change(record)
            stamp = stamp_of(record)
        self._last_stamp = stamp
        if not self._is_fresh and not await self._renew():
            self._in_doubt = False
            if not is_provisional:
                return False
            # The nodes are slow, or their clocks differ.
            self._first_ttl_s = min(2 * self._first_ttl_s, self._ttl_s, TTL_S_MAX)
            raise Timeout("the lock expired or was deleted before it was confirmed: try again")
        if not self._is_fresh:
            text = (
                f"the nodes take longer to respond than the lease of {self._ttl_s:g} s: use a "
                "longer lease"
            )
            raise Timeout(text)
        self.token = Stamp(stamp)
        self._in_doubt = False
        return True

    def timeout_error(self) -> Contended:
        """Return the error for a caller that gives up on a lock, with the last holder it saw."""
        wall_s = self._driver.core.time.wall_ms(self._now()) / MS_PER_S
        holder = holder_text(body_of(self.other) if self.other else b"", wall_s)
        return Contended(f"{LOCK_HELD}{holder}; try again, or increase `timeout`")

    def assume_marked(self) -> None:
        """Assume that a waiter has marked the lease, which saves the request to find out."""
        self._may_be_marked = True

    async def leave(self) -> None:
        """Release the lease if necessary, so that no client waits for an unused lease.

        This is needed if an attempt to take or renew the lease succeeded without an answer, or if a
        signal handler raised just before or after the block that holds the lease.
        """
        self._is_over = True
        if self.is_inherited:
            return
        if self._in_doubt:
            self._ends_at = self._now() + self._ttl_s
        elif self.token is None:
            return
        elif self.lost:
            # An unanswered renewal may have kept the lease alive on the nodes.
            if self._may_be_renewed and not self._has_begun_release:
                self._ends_at = self._now() + self._ttl_s
                self._release_later()
            return
        if not self._has_begun_release:
            await self._release()

    @asynccontextmanager
    async def held(self, on_loss: Callable[[], None], has_waiter: HasWaiter) -> AsyncIterator[None]:
        """Renew the lease while a block runs, and release it afterwards.

        Args:
            on_loss: called if the lease ends before the block does. `lost` then gives the reason.
            has_waiter: called during the release if the lease was marked.
        """
        self._has_waiter = has_waiter
        over = self._driver.new_event()
        try:
            try:
                self._driver.start_soon(self._keep, over, on_loss)
                yield
            finally:
                self._is_over = True
                over.set()
                if not (self.lost or self.is_inherited):
                    await self._release()
        finally:
            over.set()  # in case Ctrl-C interrupted the thread just before the first `set`

    @contextmanager
    def renewed_for(self, limit_s: float, take_after_s: float | None = None) -> Iterator[None]:
        """Renew the lease, if it is held, while a block runs, for at most `limit_s` seconds.

        This is for a block that does not rely on the lease, and continues without it. With
        `take_after_s`, the lease is first taken in the background if the block lasts that long.
        """
        over = self._driver.new_event()
        until = self._now() + limit_s

        async def renew() -> None:
            if take_after_s is None or await self._take_late(over, take_after_s, until):
                await self._renew_until(over, until)

        try:
            if self.is_held or take_after_s is not None:
                with suppress(RuntimeError):  # no thread can be started: the lease expires early
                    self._driver.start_soon(renew)
            yield
        finally:
            over.set()

    async def _take_late(self, over: "OneShotEvent", delay_s: float, until: float) -> bool:
        """Keep trying to take the lease while a block runs, and return whether it is held."""
        while self.token is None and not await over.wait(delay_s) and self._now() <= until:
            delay_s = PAUSE_MAX_S
            with suppress(ClusterError):  # without the lease, others may run their blocks too
                if await self.try_take() and over.is_set():  # the block ended in the meantime
                    await self._delete(self._call_timeout_s)
        return self.is_held

    async def _renew_until(self, over: "OneShotEvent", until: float) -> str:
        """Renew the lease periodically. Return why it was lost, or "" if it was not."""
        lost = ""
        while not lost and not await over.wait(self._ttl_s / RENEWALS) and self._now() <= until:
            lost = await self._renew_in_time(over)
        return lost

    async def _keep(self, over: "OneShotEvent", on_loss: Callable[[], None]) -> None:
        """Renew the lease regularly, until it is lost or its block has ended."""
        lost = ""
        try:
            lost = await self._renew_until(over, inf)
        finally:
            if not over.is_set():
                self.lost = lost or _CLOSED
                on_loss()

    async def _renew_in_time(self, over: "OneShotEvent") -> str:
        """Renew the lease, with retries. Return why it was lost, or "" if it was not."""
        delays = AttemptDelays(self._driver.rng)
        why = "this client stalled"
        while self._now() < self._ends_at:
            limit_s = max(RENEWAL_ANSWER_S, (self._ends_at - self._now()) / 2)
            try:
                renewed = await self._renew(limit_s)
            except ClusterError as error:
                why = str(error)
                delay_s = delays.after(error)
            else:
                return "" if renewed else _DELETED
            left_s = max(0.0, self._ends_at - self._now())
            # Shorten a long pause to leave time for one more attempt.
            if await over.wait(min(delay_s, max(left_s / 2, PAUSE_MAX_S), left_s)):
                return ""
        return f"it could not be renewed in time: {why}"

    async def _renew(self, limit_s: float = inf) -> bool:
        """Try once to renew the lease. Return False if this client no longer holds it."""
        asked_at = self._now()
        was_in_doubt = self._may_be_renewed
        self._may_be_renewed = True
        try:
            stamp = None
            while stamp is None:
                stamp = await self._write_if_unchanged(AtomicKind.REPLACE, self._body, limit_s)
        except ClusterError as error:
            self._may_be_renewed = was_in_doubt or error.effect is not Effect.NONE
            raise
        self._may_be_renewed = False
        if stamp:
            self._ends_at = self._end_of(asked_at)
        return bool(stamp)

    async def _write_if_unchanged(
        self, kind: AtomicKind, body: bytes, limit_s: float
    ) -> bytes | None:
        """Replace or delete the lease if its stamp is unchanged.

        Returns:
            The new stamp, empty bytes if the lease is gone, or None if its stamp has changed.
        """
        condition = has_stamp(self._last_stamp)
        stamp, record = await self._ask(kind, body=body, condition=condition, limit_s=limit_s)
        if not stamp and record is not None and self._is_own(record):
            assert has_stamp(stamp_of(record)) != condition, "otherwise the condition was met"
            self._note_change(record)
            return None
        self._last_stamp = stamp or self._last_stamp
        return stamp

    def _is_own(self, record: bytes) -> bool:
        """Return whether a record belongs to this lease."""
        return body_of(record)[:ACQUISITION_END] == self._body[:ACQUISITION_END]

    def _note_change(self, record: bytes) -> None:
        """Make the next write conditional on this newer record of the same lease."""
        self._last_stamp, self._may_be_marked = stamp_of(record), True
        self._body = body_of(record)

    async def _if_held(self, kind: AtomicKind, body: bytes, limit_s: float) -> bytes:
        """Replace or delete the lease. Return the new stamp, or empty bytes if it is gone."""
        while True:
            stamp, record = await self._ask(kind, body=body, condition=self._body, limit_s=limit_s)
            if stamp or record is None or not self._is_own(record):
                return stamp
            self._note_change(record)  # an extension has changed the value of a `FixedLease`

    async def _release(self) -> None:
        """Delete the lease if this client still holds it.

        The holder waits only briefly for the answer, and then a background task keeps trying. If no
        node is reachable, the lease expires.
        """
        if self._now() >= self._ends_at:
            self.lost = _OVER
            return
        limit_s = min(self._ttl_s * RELEASE_SHARE, self._call_timeout_s)
        if self._latency_s >= limit_s / 2:  # nodes would reject such a short deadline
            ended = self._release_later()
            await self._driver.finish(partial(_wait, ended, limit_s), limit_s)
            return
        try:
            await self._driver.finish(partial(self._try_delete, limit_s), limit_s)
        finally:
            self._may_be_released |= not self._is_released  # the attempt may have been cancelled
            self._release_later()

    def _release_later(self) -> "OneShotEvent | None":
        """Start a background release if needed, and return an event that signals its end."""
        self._has_begun_release = True
        if self._is_released or self._driver.is_closed:
            return None
        ended = self._driver.new_event()

        async def release() -> None:
            await self._delete_later()
            ended.set()

        try:
            self._driver.start_soon(release)
        except RuntimeError:  # out of threads, or the client is closing: let the lease expire
            return None
        return ended

    async def _try_delete(self, limit_s: float) -> None:
        with suppress(*PASSING):
            await self._delete(limit_s)

    def _release_deadline(self) -> float:
        """Return when the background task stops trying to release the lease."""
        return min(self._ends_at, self._now() + RELEASE_S_MAX)

    async def _delete_later(self) -> None:
        """Keep trying to delete the lease in the background until the release deadline."""
        until = self._release_deadline()
        if self._in_doubt:
            await self._driver.sleep(max(0.0, self._taking_until - self._now()))
        while not self._is_released and not self._driver.is_closed:
            left_s = until - self._now()
            if left_s <= 0:
                return
            try:
                await self._delete(min(left_s, RELEASE_S_MAX))
            except PASSING:  # the time is up, or no node can be reached for now
                await self._driver.sleep(PAUSE_MAX_S)
            except ClusterError:  # a permanent error, so retrying is useless
                return

    async def _delete(self, limit_s: float) -> None:
        """Delete the lease if this client still holds it, and retry after temporary errors.

        Raises:
            ClusterError: the outcome is still unknown at the time limit, or no node is reachable.
        """
        waiting = Waiting(self._driver, limit_s)
        while True:
            answer_s = max(self._release_answer_s, RELEASE_LATENCIES * self._latency_s)
            # Back off in advance, for the background task too if this attempt is cancelled.
            self._release_answer_s = min(2 * answer_s, self._call_timeout_s)
            try:
                stamp = await self._delete_or_reserve(answer_s, waiting)
            except PASSING as error:
                self._may_be_released |= error.effect is not Effect.NONE
                why = error
            else:
                may_yet_be_taken = self._in_doubt and self._now() < self._taking_until
                self._is_released = bool(stamp) or not may_yet_be_taken
                if not stamp and self.token is not None and not self._may_be_released:
                    self.lost = _DELETED
                return
            await waiting.pause(why)
            if not waiting.left_s:
                raise why

    async def _delete_or_reserve(self, answer_s: float, waiting: Waiting) -> bytes:
        """Delete the lease or leave a reservation. The result is that of `_if_held`."""
        stamp = None
        # While an attempt to take the lease is in doubt, its stamp may be unknown.
        if self._last_stamp and not (self._may_be_marked or self._in_doubt):
            limit_s = min(answer_s, waiting.left_s)
            stamp = await self._write_if_unchanged(AtomicKind.DELETE, _NO_BODY, limit_s)
        if stamp is None:
            stamp = await self._reserve(answer_s, waiting)
        if stamp is None:
            stamp = await self._if_held(AtomicKind.DELETE, _NO_BODY, min(answer_s, waiting.left_s))
        return stamp

    async def _reserve(self, answer_s: float, waiting: Waiting) -> bytes | None:
        """Leave a reservation and return as `_if_held` does, or return None if a delete is needed.

        This is tried only once, because it can fail where a delete works, as with a lagging disk.
        """
        has_waiter = self._has_waiter
        self._has_waiter = None
        try:
            limit_s = max(CALL_S_MIN, min(answer_s, waiting.left_s))
            if has_waiter is None or not await has_waiter(limit_s):
                return None
            return await self._if_held(AtomicKind.REPLACE, _RESERVED, min(answer_s, waiting.left_s))
        except PASSING:
            raise
        except ClusterError:  # a full node, for example, still accepts deletes
            return None

    def _end_of(self, asked_at: float) -> float:
        """Return when the holder must stop using a lease that was requested at `asked_at`."""
        return asked_at + self._ttl_s - CLOCKS_APART_S

    async def _ask(
        self,
        kind: AtomicKind,
        *,
        body: bytes = b"",
        condition: bytes = b"",
        ttl_s: float | None = None,
        limit_s: float = inf,
    ) -> tuple[bytes, bytes | None]:
        """Run an operation on the lease, and record its latency and whether it failed."""
        timeout_s = min(self._call_timeout_s, limit_s)
        if self.token is not None:
            timeout_s = min(timeout_s, self._ends_at - self._now())
        timeout_s = max(CALL_S_MIN, timeout_s)
        ttl_s = ttl_s or {self._body: self._ttl_s, _RESERVED: RESERVATION_S}.get(body)
        asked_at = self._now()
        try:
            outcome = await self._decide(
                self.key,
                kind,
                body=body,
                condition=condition,
                ttl=None if ttl_s == inf else ttl_s,
                timeout=timeout_s,
                is_retry=self._has_begun_release and self._has_failed,
            )
        except ClusterError:
            self._has_failed = True
            self._latency_s = self._now() - asked_at
            raise
        self._has_failed = False
        self._latency_s = self._now() - asked_at
        return outcome
