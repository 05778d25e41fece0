"""A lease: a key that one client holds, and that expires if its holder ends.

A client takes a lease by adding the key if it is absent, with a time to live. The value is a random
number that only this client knows, and that is needed to renew or release the lease. So each step
can be repeated if its outcome is unknown: a client that finds its own number has the lease (Gray
and Cheriton, "Leases", SOSP 1989).

The holder counts the time on its own clock, from before it sent the request, and subtracts the
largest difference between the clocks of nodes. So it stops using a lease before the lease expires
at any node. This does not help if the process is paused and resumes late. For that the stamp of the
lease serves as a fencing token (see `lock`).

A request that has timed out can still take effect later, even after the release. So a long lease
is first added with a short time to live, and then *confirmed* by a renewal. Each renewal names the
stamp that it replaces. A late request therefore fails, or leaves a lease that soon expires.

A holder renews and releases its lease on the condition that its stamp is unchanged. So it learns
without a further request that a waiter has marked the lease (see `lock_line`). If a waiter is still
there at the end, the holder leaves a *reservation* for it: a short lease that no client holds.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Final, TypeAlias

from cluster.client.entry import Stamp
from cluster.client.methods.retry_pauses import PASSING, PAUSE_MAX_S, AttemptDelays, Waiting
from cluster.client.values import TTL_S_MAX, has_stamp, ttl_to_ms
from cluster.core.messages.operations import AtomicKind
from cluster.core.storage.record import LEASE_OWNER_BITS, body_of, lease_body, stamp_of
from cluster.errors import ClusterError, Effect, InvalidValue, Timeout

if TYPE_CHECKING:
    from cluster.client.drivers.base import Driver, OneShotEvent

LEASE_S_MIN: Final = 1.0
"""Shortest lease in seconds; shorter ones would expire while they are renewed."""

CLOCKS_APART_S: Final = 0.5
"""Largest difference of the nodes' wall clocks in seconds, by the default `--clock-offset-max`."""

UNCONFIRMED_S_MAX: Final = 10.0
PROVISIONAL_S: Final = 5.0
"""A lease that is longer than the first of these is added for the second, and then confirmed."""

RENEWALS: Final = 3
"""How often a lease is renewed within its time to live, if every attempt succeeds."""

RENEWAL_ANSWER_S: Final = 1.1
"""A renewal waits for its answer for half of the time that is left, so that another node can be
asked. But it waits at least this long: by then the client avoids a silent node."""

RELEASE_SHARE: Final = 0.1
"""Part of the time to live that a holder waits at most for the confirmation of a release."""

RELEASE_ANSWER_S: Final = 0.25
"""Seconds that the first attempt to release waits for an answer; each further one waits twice as
long.

A node that has exited meanwhile never answers, and another one answers at once.
"""

RELEASE_LATENCIES: Final = 4
"""The first attempt waits at least this many times as long as the last answer took, so that slow
nodes do not get each release several times."""

RESERVATION_S: Final = 1.0
"""Time to live of a reservation; the first waiter looks at the lease at least twice in it."""

RELEASE_S_MAX: Final = 60.0
"""Seconds for which a task of the client keeps trying to release a lease. This limits the number of
such tasks in an outage.
"""

CALL_S_MIN: Final = 0.001
"""Timeout in seconds of an operation on a lease that is about to expire: 0 is not allowed."""

_NO_BODY: Final = b""

_RESERVED: Final = lease_body(0)

_CLOSED: Final = "its client was closed"
_DELETED: Final = "somebody deleted it"
_OVER: Final = "it expired because this client stalled"

Decide: TypeAlias = Callable[..., Awaitable[tuple[bytes, bytes | None]]]
HasWaiter: TypeAlias = Callable[[float], Awaitable[bool]]
"""Tells within some seconds whether a caller waits for the lease."""


def is_reservation(record: bytes | None) -> bool:
    """Whether a record keeps a released lease for its first waiter."""
    return record is not None and body_of(record) == _RESERVED


async def _wait(event: "OneShotEvent | None", limit_s: float) -> None:
    if event is not None:
        await event.wait(limit_s)


class Lease:
    """One attempt of one client to hold a lease.

    Args:
        decide: runs an atomic operation, as `Calls` does.
        driver: provides the clock and the randomness.
        key: of the lease.
        ttl_s: seconds until the lease expires if it is not renewed.
        call_timeout_s: time limit of one operation in seconds.
        body: the value of a `FixedLease`, which has no limits on its time to live.

    Attributes:
        key: of the lease.
        token: the stamp with which the lease was taken; None before that.
        other: the record of the client that held the lease at the last attempt to take it; None:
            no other client did.
        lost: why the lease ended before it was released; empty: it did not.

    Raises:
        InvalidValue: the time to live is not allowed.
    """

    def __init__(
        self,
        decide: Decide,
        driver: "Driver",
        key: bytes,
        ttl_s: float,
        call_timeout_s: float,
        body: bytes = b"",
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
        )  # 0: reserved
        self._ends_at = -inf
        """Until when this client may use the lease, on the client's clock."""
        self._last_stamp = b""
        """The last stamp that this client has seen the lease with; empty: there was none."""
        self._may_be_marked = False
        self._has_waiter: HasWaiter | None = None
        """None if the release is to leave no reservation."""
        self._release_answer_s = RELEASE_ANSWER_S
        self._has_failed = False
        """Whether the last operation has failed. A task of the client then needs retry budget."""
        self._latency_s = 0.0
        """How long the last answer took; after a failure, how long it was awaited."""
        self._may_be_renewed = False
        """Whether the last attempts to renew the lease may have succeeded without an answer."""
        self._in_doubt = False
        """Whether an attempt to take the lease may have succeeded without an answer."""
        self._taking_until = -inf
        """The deadline of such an attempt, if the caller left during it. The release waits for
        it. If the attempt succeeds even later, its lease expires unconfirmed."""
        self._is_over = False
        """Whether the holder does not need the lease any more."""
        self._is_released = False
        self._has_begun_release = False
        """Whether the release was started; a task of the client may still be working on it."""
        self._may_be_released = False
        """Whether an attempt to release the lease may have succeeded without an answer."""

    @property
    def body(self) -> bytes:
        """The value of the lease while this client holds it."""
        return self._body

    @property
    def is_held(self) -> bool:
        """Whether the lease was taken and has not ended since."""
        return not self._is_over and not self.lost and self._now() < self._ends_at

    @property
    def is_in_doubt(self) -> bool:
        """Whether an attempt to take the lease may have succeeded without an answer."""
        return self._in_doubt

    @property
    def _is_fresh(self) -> bool:
        """Whether the lease lasts until its next renewal."""
        return self._now() + self._ttl_s / RENEWALS < self._ends_at

    async def try_take(self, *, is_reserved: bool = False) -> bool:
        """Take the lease if it is free; returns whether this client has it now.

        Args:
            is_reserved: take the lease if it is reserved, and not if it is free.

        Raises:
            ClusterError: the outcome is unknown, came too late, or no node could be reached. Try
                again, or give up with `leave`. Its effect includes that of earlier attempts.
        """
        try:
            return await self._attempt(_RESERVED if is_reserved else b"")
        except ClusterError as error:
            if self._in_doubt:
                error.after(Effect.UNKNOWN)
            raise

    async def _attempt(self, replaced: bytes) -> bool:
        """Try once to take the lease; returns whether it is held.

        Args:
            replaced: the condition on which it replaces another value; empty: the key is absent.
        """
        asked_at = self._now()
        was_in_doubt, self._in_doubt = self._in_doubt, True
        self._taking_until = asked_at + self._call_timeout_s
        kind = AtomicKind.REPLACE if replaced else AtomicKind.ADD
        try:
            stamp, record = await self._ask(
                kind, body=self._body, condition=replaced, ttl_s=self._first_ttl_s
            )
        except ClusterError as error:
            self._in_doubt = was_in_doubt or error.effect is not Effect.NONE
            self._taking_until = -inf
            raise
        self.other = None
        is_provisional = self._first_ttl_s < self._ttl_s
        if stamp:
            self._ends_at = -inf if is_provisional else self._end_of(asked_at)
        elif record is None or body_of(record) != self._body:
            self._in_doubt = False
            self.other = record
            return False
        else:  # an earlier attempt took it, at an unknown time
            stamp, self._may_be_marked = stamp_of(record), True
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

    def assume_marked(self) -> None:
        """Go on as if a waiter had marked the lease. This saves the request that would find out."""
        self._may_be_marked = True

    async def leave(self) -> None:
        """Release the lease unless that was done, so that no client waits for an unused lease.

        This is needed if an attempt to take or renew the lease succeeded without an answer, or if a
        signal handler raised just before or after the block that holds the lease.
        """
        self._is_over = True
        if self._in_doubt:
            self._ends_at = self._now() + self._ttl_s
        elif self.token is None:
            return
        elif self.lost:
            # An unanswered renewal may have kept the lease at the nodes.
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
            on_loss: called if the lease ends before the block does; `lost` then says why.
            has_waiter: asked at the release, if the lease was marked.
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
                if not self.lost:
                    await self._release()
        finally:
            over.set()  # Ctrl-C in a thread may have come just before the first call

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
        """Keep trying to take the lease while a block runs; return whether it is held."""
        while self.token is None and not await over.wait(delay_s) and self._now() <= until:
            delay_s = PAUSE_MAX_S
            with suppress(ClusterError):  # then others may run their blocks, too
                if await self.try_take() and over.is_set():  # `leave` may have come too early
                    await self._delete(self._call_timeout_s)
        return self.is_held

    async def _renew_until(self, over: "OneShotEvent", until: float) -> str:
        """Renew the lease regularly; returns why it is lost, or an empty text if it is not."""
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
        """Renew the lease; returns why it is lost, or an empty text if it is not."""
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
            # A long pause leaves time for one more attempt.
            if await over.wait(min(delay_s, max(left_s / 2, PAUSE_MAX_S), left_s)):
                return ""
        return f"it could not be renewed in time: {why}"

    async def _renew(self, limit_s: float = inf) -> bool:
        """Try once to renew the lease; returns False if this client no longer has it."""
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
        """Replace or delete the lease, if it is as this client has last seen it.

        Returns:
            The new stamp; empty bytes if the lease is gone; None if it has another stamp now.
        """
        condition = has_stamp(self._last_stamp)
        stamp, record = await self._ask(kind, body=body, condition=condition, limit_s=limit_s)
        if not stamp and record is not None and body_of(record) == self._body:
            assert has_stamp(stamp_of(record)) != condition, "otherwise the condition was met"
            self._last_stamp, self._may_be_marked = stamp_of(record), True
            return None
        self._last_stamp = stamp or self._last_stamp
        return stamp

    async def _if_held(self, kind: AtomicKind, body: bytes, limit_s: float) -> bytes:
        """Replace or delete the lease; returns the new stamp, or empty bytes if it is gone."""
        stamp, _ = await self._ask(kind, body=body, condition=self._body, limit_s=limit_s)
        return stamp

    async def _release(self) -> None:
        """Delete the lease if this client still has it.

        The holder waits only a moment for the answer. If there is none by then, a task of the
        client keeps trying. If no node can be reached at all, the lease expires.
        """
        if self._now() >= self._ends_at:
            self.lost = _OVER
            return  # it has expired
        limit_s = min(self._ttl_s * RELEASE_SHARE, self._call_timeout_s)
        if self._latency_s >= limit_s / 2:  # with so short a deadline, nodes would refuse it
            ended = self._release_later()
            await self._driver.finish(partial(_wait, ended, limit_s), limit_s)
            return
        try:
            await self._driver.finish(partial(self._try_delete, limit_s), limit_s)
        finally:
            self._may_be_released |= not self._is_released  # the attempt may have been cancelled
            self._release_later()

    def _release_later(self) -> "OneShotEvent | None":
        """Leave the release to a task of the client, unless it is done; returns the task's end."""
        self._has_begun_release = True
        if self._is_released or self._driver.is_closed:
            return None
        ended = self._driver.new_event()

        async def release() -> None:
            await self._delete_later()
            ended.set()

        try:
            self._driver.start_soon(release)
        except RuntimeError:  # no thread can be started, or the client is closing: it expires
            return None
        return ended

    async def _try_delete(self, limit_s: float) -> None:
        with suppress(*PASSING):
            await self._delete(limit_s)

    def _release_deadline(self) -> float:
        """Return when a task of the client stops trying to release the lease."""
        return min(self._ends_at, self._now() + RELEASE_S_MAX)

    async def _delete_later(self) -> None:
        """Keep trying to delete the lease until it expires; its holder does not wait for this."""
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
            except ClusterError:  # its holder got the same error
                return

    async def _delete(self, limit_s: float) -> None:
        """Delete the lease if this client still has it; retry while the outcome is unknown.

        Raises:
            ClusterError: the outcome is still unknown at the time limit, or no node can be reached.
        """
        waiting = Waiting(self._driver, limit_s)
        while True:
            answer_s = max(self._release_answer_s, RELEASE_LATENCIES * self._latency_s)
            # Also for the client's task, if this attempt is cancelled.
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
        """Delete the lease, or leave a reservation; returns as `_if_held`."""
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
        """Replace the lease by a reservation; returns as `_if_held`, or None to have it deleted.

        This is tried only once: it can fail where a delete works, as on a disk that is behind.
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
        except ClusterError:  # a full node, for one, still deletes
            return None

    def _end_of(self, asked_at: float) -> float:
        """Return until when a lease may be used, given when its write was sent."""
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
        """Run an operation on the lease, and note its latency and whether it has failed."""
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
