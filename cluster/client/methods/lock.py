"""Cluster-wide locks with fencing tokens.

    async with cache.lock("invoices", ttl=10) as lock:
        ledger.append(invoice, token=lock.token)

A lock is a lease (`lease`): the client renews it until the block ends, and it expires if the client
dies. A lock therefore never outlives its holder for long, but it does not prove exclusive access: a
process that was paused for longer than the TTL still believes that it holds the lock until it
checks the clock.

The protected resource has to cooperate. Each holder gets a higher token than all earlier holders,
so the resource can remember the highest token that it has seen and reject lower ones (Kleppmann,
"How to do distributed locking", 2016). Jepsen's reports on etcd 3.4.3 and Hazelcast 3.8.3 show what
happens without such tokens.

Callers that find the lock taken wait in a queue (`lock_line`).
"""

from collections.abc import AsyncIterator, Callable
from contextlib import (
    AbstractAsyncContextManager,
    AsyncContextDecorator,
    asynccontextmanager,
)
from types import TracebackType
from typing import TYPE_CHECKING, Final, NoReturn

import attrs

from cluster.client.entry import Stamp
from cluster.client.methods.calls import one_call
from cluster.client.methods.lease import Lease
from cluster.client.methods.lock_line import LockLine
from cluster.client.methods.retry_pauses import PASSING, Waiting
from cluster.client.near.fresh_reads import FreshReads
from cluster.client.values import Key
from cluster.errors import ClusterError, Contended, LockLost, WrongContext

if TYPE_CHECKING:
    from cluster.client.drivers.base import Driver


@attrs.frozen
class Lock:
    """A lock acquired by this client.

    Attributes:
        name: the lock's name.
        token: a fencing token, higher than those of all earlier holders. Tokens sort the same as
            bytes and as strings.
    """

    name: Key
    token: Stamp
    _lease: Lease | None = attrs.field(default=None, eq=False, repr=False)

    @property
    def is_held(self) -> bool:
        """Whether the lock is still held, as far as this client knows."""
        return self._lease is None or self._lease.is_held


class LockBlock(AbstractAsyncContextManager[Lock], AsyncContextDecorator):
    """The `async with` block of a lock, which can be entered once.

    Args:
        hold: creates the underlying context manager; see `hold`.
    """

    def __init__(self, hold: Callable[[], AbstractAsyncContextManager[Lock]]) -> None:
        self._hold = hold
        self.held: Final = hold()
        self._is_entered = False

    def __bool__(self) -> NoReturn:
        raise TypeError(
            "`cache.lock(...)` has no truth value, because it has not acquired the lock yet: enter "
            "it as a `with` or `async with` block, and catch `Contended`"
        )

    def begin(self) -> AbstractAsyncContextManager[Lock]:
        """Mark the block as entered, and return the underlying context manager.

        Raises:
            WrongContext: it was entered before, perhaps by another thread that still holds it.
        """
        if self._is_entered:
            raise WrongContext(
                "a lock object can be used only once: call `cache.lock(...)` again for each block"
            )
        self._is_entered = True
        return self.held

    async def __aenter__(self) -> Lock:
        return await self.begin().__aenter__()

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> bool | None:
        return await self.held.__aexit__(kind, error, trace)

    def _recreate_cm(self) -> "LockBlock":
        """Return a block for one call of a decorated function."""
        return LockBlock(self._hold)


@asynccontextmanager
async def hold(
    name: Key,
    lease: Lease,
    line: LockLine,
    new_waiting: Callable[[], Waiting],
    driver: "Driver",
) -> AsyncIterator[Lock]:
    """Hold a lease as a lock while a block runs; see `Cache.lock`."""
    try:
        with one_call(driver, "lock"):
            await _take(lease, line, new_waiting())
        line.leave_soon()
        if line.has_met_others:
            lease.assume_marked()
        assert lease.token is not None, "it was taken"
        with driver.new_block() as block, FreshReads():
            async with lease.held(on_loss=block.cancel, has_waiter=line.has_waiter):
                yield Lock(name, lease.token, lease)
    finally:
        try:
            await lease.leave()
        finally:
            await line.leave()
    if lease.lost:
        raise LockLost(
            f"a lock was lost before its block ended: {lease.lost}; another client may have "
            "acquired it, so check what the block has done before you retry"
        )


async def _take(lease: Lease, line: LockLine, waiting: Waiting) -> None:
    """Keep trying to take a lock. At the timeout, `waiting` raises the last error."""
    while True:
        try:
            if await line.try_take(lease, waiting):
                return
            why: ClusterError = lease.timeout_error()
        except PASSING as error:
            why = error
        await waiting.pause(why, line.next_pause_s() if isinstance(why, Contended) else None)
