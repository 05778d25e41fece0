"""A lease: a key that one client holds, and that expires if its holder ends.

A client takes a lease by adding the key if it is absent, with a time to live. The value is a random
number that only this client knows, and that is needed to renew or release the lease. So each step
can be repeated if its outcome is unknown: a client that finds its own number has the lease (Gray
and Cheriton, "Leases", SOSP 1989).

The holder counts the time on its own clock, from before it sent the request, and subtracts the
largest difference between the clocks of nodes. So it stops using a lease before the lease expires
at any node. This does not help if the process is paused and resumes late. For that the stamp of the
lease serves as a fencing token (see `lock`).
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from functools import partial
from math import inf
from typing import TYPE_CHECKING, Final, TypeAlias

from cluster.client.entry import Stamp
from cluster.client.methods.retry_pauses import PASSING, PAUSE_FIRST_S, PAUSE_MAX_S, Waiting
from cluster.client.values import ttl_to_ms
from cluster.core.backoff import RetryDelays
from cluster.core.messages.operations import AtomicKind
from cluster.core.storage.record import LEASE_OWNER_BITS, body_of, lease_body, stamp_of
from cluster.errors import ClusterError, Effect, InvalidValue, Timeout

if TYPE_CHECKING:
    from cluster.client.drivers.base import Driver, OneShotEvent

LEASE_S_MIN: Final = 1.0
"""Shortest lease in seconds; shorter ones would expire while they are renewed."""

CLOCKS_APART_S: Final = 0.5
"""Largest difference of the nodes' wall clocks in seconds, by the default `--clock-offset-max`."""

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

RELEASE_S_MAX: Final = 60.0
"""Seconds for which a task of the client keeps trying to release a lease. This limits the number of
such tasks in an outage.
"""

CALL_S_MIN: Final = 0.001
"""Timeout in seconds of an operation on a lease that is about to expire: 0 is not allowed."""

_CLOSED: Final = "its client was closed"
_DELETED: Final = "somebody deleted it"
_OVER: Final = "its time was over, as this client stood still"

Decide: TypeAlias = Callable[..., Awaitable[tuple[bytes, bytes | None]]]


class Lease:
    """One attempt of one client to hold a lease.

    Args:
        decide: runs an atomic operation, as `Calls` does.
        driver: provides the clock and the randomness.
        key: of the lease.
        ttl_s: seconds until the lease expires if it is not renewed.
        call_timeout_s: time limit of one operation in seconds.

    Attributes:
        token: the stamp with which the lease was taken; None before that.
        other: the record of the client that held the lease at the last attempt to take it; None:
            no other client did.
        lost: why the lease ended before it was released; empty: it did not.

    Raises:
        InvalidValue: the time to live is not allowed.
    """

    def __init__(
        self, decide: Decide, driver: "Driver", key: bytes, ttl_s: float, call_timeout_s: float
    ) -> None:
        self.token: Stamp | None = None
        self.other: bytes | None = None
        self.lost = ""
        self._decide = decide
        self._driver = driver
        self._now = driver.now
        self._key = key
        if not ttl_to_ms(ttl_s) or ttl_s < LEASE_S_MIN:
            raise InvalidValue(f"a lease lasts {LEASE_S_MIN:g} s at least, not {ttl_s!r}")
        self._ttl_s = ttl_s
        self._call_timeout_s = call_timeout_s
        self._body = lease_body(driver.rng.getrandbits(LEASE_OWNER_BITS))
        self._ends_at = -inf
        """Until when this client may use the lease, on the client's clock."""
        self._in_doubt = False
        """Whether an attempt to take the lease may have succeeded without an answer."""
        self._taking_until = -inf
        """Until when such an attempt may still succeed, if the caller left during it."""
        self._is_over = False
        """Whether the holder does not need the lease any more."""
        self._is_released = False
        self._is_left = False
        """Whether the release was started; a task of the client may still be working on it."""
        self._may_be_released = False
        """Whether an attempt to release the lease may have succeeded without an answer."""

    @property
    def is_held(self) -> bool:
        """Whether the lease was taken and has not ended since."""
        return not self._is_over and not self.lost and self._now() < self._ends_at

    @property
    def _is_fresh(self) -> bool:
        """Whether the lease lasts until its next renewal."""
        return self._now() + self._ttl_s / RENEWALS < self._ends_at

    async def try_take(self) -> bool:
        """Take the lease if it is free; returns whether this client has it now.

        Raises:
            ClusterError: the outcome is unknown, came too late, or no node could be reached. Try
                again, or give up with `leave`. Its effect includes that of earlier attempts.
        """
        try:
            return await self._attempt()
        except ClusterError as error:
            if self._in_doubt:
                error.after(Effect.UNKNOWN)
            raise

    async def _attempt(self) -> bool:
        asked_at = self._now()
        was_in_doubt, self._in_doubt = self._in_doubt, True
        self._taking_until = asked_at + self._call_timeout_s
        try:
            stamp, record = await self._ask(AtomicKind.ADD, body=self._body)
        except ClusterError as error:
            self._in_doubt = was_in_doubt or error.effect is not Effect.NONE
            self._taking_until = -inf
            raise
        self.other = None
        if stamp:
            self._ends_at = self._end_of(asked_at)
        elif record is None or body_of(record) != self._body:
            self._in_doubt = False
            self.other = record
            return False
        else:  # an earlier attempt took it, at an unknown time
            stamp = stamp_of(record)
        if not self._is_fresh and not await self._renew():
            self._in_doubt = False
            return False
        if not self._is_fresh:
            text = f"nodes answer later than a lease of {self._ttl_s:g} s lasts: let it last longer"
            raise Timeout(text)
        self.token = Stamp(stamp)
        self._in_doubt = False
        return True

    async def leave(self) -> None:
        """Release the lease unless that was done, so that no client waits for an unused lease.

        This is needed if an attempt to take the lease succeeded without an answer, or if a signal
        handler raised just before or after the block that holds the lease.
        """
        self._is_over = True
        if self._in_doubt:
            self._ends_at = self._now() + self._ttl_s
        elif self.token is None or self.lost:
            return
        if not self._is_left:
            await self._release()

    @asynccontextmanager
    async def held(self, on_loss: Callable[[], None]) -> AsyncIterator[None]:
        """Renew the lease while a block runs, and release it afterwards.

        Args:
            on_loss: called if the lease ends before the block does; `lost` then says why.
        """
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
    def renewed_for(self, limit_s: float) -> Iterator[None]:
        """Renew the lease, if it is held, while a block runs, for at most `limit_s` seconds.

        This is for a block that does not rely on the lease, and goes on without it.
        """
        over = self._driver.new_event()
        until = self._now() + limit_s

        async def renew() -> None:
            await self._renew_until(over, until)

        try:
            if self.is_held:
                with suppress(RuntimeError):  # no thread can be started: the lease expires early
                    self._driver.start_soon(renew)
            yield
        finally:
            over.set()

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
        backoff = RetryDelays(PAUSE_FIRST_S, PAUSE_MAX_S, self._driver.rng)
        why = "this client stood still"
        while self._now() < self._ends_at:
            limit_s = max(RENEWAL_ANSWER_S, (self._ends_at - self._now()) / 2)
            try:
                renewed = await self._renew(limit_s)
            except ClusterError as error:
                why = str(error)
            else:
                return "" if renewed else _DELETED
            left_s = max(0.0, self._ends_at - self._now())
            if await over.wait(min(backoff.next_delay(), left_s)):
                return ""
        return f"it could not be renewed in time: {why}"

    async def _renew(self, limit_s: float = inf) -> bool:
        asked_at = self._now()
        stamp, _ = await self._ask(
            AtomicKind.REPLACE, body=self._body, condition=self._body, limit_s=limit_s
        )
        if stamp:
            self._ends_at = self._end_of(asked_at)
        return bool(stamp)

    async def _release(self) -> None:
        """Delete the lease if this client still has it.

        The holder waits only a moment for the answer. If there is none by then, a task of the
        client keeps trying. If no node can be reached at all, the lease expires.
        """
        if self._now() >= self._ends_at:
            self.lost = _OVER
            return  # it has expired
        limit_s = min(self._ttl_s * RELEASE_SHARE, self._call_timeout_s)
        try:
            await self._driver.finish(partial(self._try_delete, limit_s), limit_s)
        finally:
            if not self._is_released and not self._driver.is_closed:
                self._may_be_released = True
                with suppress(RuntimeError):  # no thread can be started, or the client is closing
                    self._driver.start_soon(self._delete_later)
            self._is_left = True

    async def _try_delete(self, limit_s: float) -> None:
        with suppress(*PASSING):
            await self._delete(limit_s)

    async def _delete_later(self) -> None:
        """Keep trying to delete the lease until it expires; its holder does not wait for this."""
        until = min(self._ends_at, self._now() + RELEASE_S_MAX)
        if self._in_doubt:
            await self._driver.sleep(max(0.0, self._taking_until - self._now()))
        while not self._is_released and not self._driver.is_closed:
            left_s = until - self._now()
            if left_s <= 0:
                return
            try:
                await self._delete(left_s)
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
        answer_s = RELEASE_ANSWER_S
        while True:
            try:
                stamp, _ = await self._ask(
                    AtomicKind.DELETE,
                    condition=self._body,
                    limit_s=min(answer_s, waiting.left_s),
                )
            except PASSING as error:
                self._may_be_released |= error.effect is not Effect.NONE
                why = error
            else:
                is_late = self._in_doubt and self._now() < self._taking_until
                self._is_released = bool(stamp) or not is_late
                if not stamp and self.token is not None and not self._may_be_released:
                    self.lost = _DELETED
                return
            await waiting.pause(why)
            answer_s *= 2

    def _end_of(self, asked_at: float) -> float:
        return asked_at + self._ttl_s - CLOCKS_APART_S

    async def _ask(
        self, kind: AtomicKind, *, body: bytes = b"", condition: bytes = b"", limit_s: float = inf
    ) -> tuple[bytes, bytes | None]:
        timeout_s = min(self._call_timeout_s, limit_s)
        if self.token is not None:
            timeout_s = min(timeout_s, self._ends_at - self._now())
        timeout_s = max(CALL_S_MIN, timeout_s)
        ttl_s = self._ttl_s if body else None
        return await self._decide(
            self._key, kind, body=body, condition=condition, ttl=ttl_s, timeout=timeout_s
        )
