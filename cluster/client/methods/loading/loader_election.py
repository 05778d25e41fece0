"""Decides which process loads a missing value, while the others wait.

A caller first claims the key, which it must do anyway to store the value (`misses`). A new claim
makes other callers wait for `CLAIM_WAIT_S`. To keep them waiting longer, the claimer holds a lease
under a separate key.

The lease doubles the cost of a miss, so if the loader's last run was quick, the lease is taken only
once this run turns out to be slow. Other loaders take the lease first, because they may block the
event loop.

Example: A claims `price:7`, and B finds that claim. B polls the key and the lease. If A stores the
value, B returns it. If A fails and deletes its claim, B claims the key. If the lease appears, or A
has crashed and the claim times out, B loads as soon as it gets the lease.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from cluster.client.drivers.time_check import check_time
from cluster.client.methods.calls import cluster_time_s
from cluster.client.methods.lease import CLOCKS_APART_S, Lease
from cluster.client.methods.loading.load_request import LEASE_TTL_S, Loading
from cluster.client.methods.loading.misses import ABANDON_WAIT_S, Miss, begin_miss
from cluster.client.methods.loading.single_flight import Flight
from cluster.client.methods.loading.stored_values import StoredValue, StoredValues
from cluster.client.methods.loading.uncacheable import Unkept, read_note
from cluster.client.methods.retry_pauses import PASSING, Waiting
from cluster.client.values import expires_at
from cluster.core.storage.claims import CLAIM_MS, token_of
from cluster.core.storage.record import LOADING_SUFFIX, body_of, expiry_of, has_value
from cluster.core.types import KEY_BYTES_MAX, MS_PER_S
from cluster.errors import ClusterError, Contended

if TYPE_CHECKING:
    from cluster.client.methods.calls import Calls


VAIN_LOADS_MAX: Final = 2
"""A caller stops waiting after this many loaders have finished without storing a value."""

QUICK_LOAD_S: Final = 0.1
"""A loader counts as quick if it returns a storable value within this many seconds."""

CLAIM_WAIT_S: Final = 1.0 + CLOCKS_APART_S
"""How long a claimer has to store its value or take the lease, excluding network time."""

_STEPS_MAX: Final = 3
"""The maximum number of requests under a claim: joining a group deletes, claims and stores."""


class Turn:
    """One caller's wait for its turn to load a value.

    Attributes:
        lease: the value's lease, which this caller may or may not hold.
        lease_delay_s: how long the load may run before the lease is taken in the background, or
            None if that is not needed.
    """

    def __init__(
        self, calls: "Calls", stored: StoredValues, flight: Flight, waiting: Waiting
    ) -> None:
        self._calls: Final = calls
        self._driver: Final = calls._driver
        self._stored: Final = stored
        self._flight: Final = flight
        self._wanted: Final = flight.wanted
        self._waiting: Final = waiting
        self._own_claim: Miss | None = None
        self.lease: Final = lease_of(calls, flight.wanted)
        self.lease_delay_s: float | None = None

    async def wait(self, claim: Miss | None, *, is_quick: bool) -> Miss | StoredValue:
        """Wait for this caller's turn to load, or return the value that another caller loaded.

        Args:
            claim: a claim that this client has already made for the key, if any.
            is_quick: whether the loader's last run was quick.

        Raises:
            ClusterError: the cluster does not answer.
            Contended: other clients held the lease until the timeout.
        """
        self._own_claim = claim
        miss = claim if claim and self._is_new(claim) else await self._retry(self._claim)
        while await self._wait_for_claimer(miss):
            if hit := await self._read():
                return hit
            self._flight.vain_loads += 1
            miss = await self._retry(self._claim)
        if has_value(miss.record) and (hit := await self._read()):
            return hit
        if miss.has_claimed and is_quick:
            steps = _STEPS_MAX if self._wanted.needs_cluster else 1
            self.lease_delay_s = QUICK_LOAD_S + steps * miss.latency_s
            return miss
        if await self._try_lease():
            return miss if miss.has_claimed else await self._claim()
        while True:
            await self._waiting.pause(contended_error())
            if hit := await self._read():
                return hit
            if await self._try_lease():
                return await self._claim()

    async def end(self) -> None:
        """Release the lease, and delete this caller's recent claim if it went unused."""
        claim = self._own_claim
        is_unused = self._flight.outcome is None and self.lease.other is None
        try:
            if claim is not None and is_unused and self._is_new(claim):
                await self._driver.finish(claim.abandon, ABANDON_WAIT_S)
        finally:
            await self.lease.leave()

    @property
    def _has_waited_enough(self) -> bool:
        limit = VAIN_LOADS_MAX if self._waiting.left_s else 1
        return self._flight.vain_loads >= limit or self._stored.was_refused(self._wanted)

    def _is_new(self, claim: Miss) -> bool:
        return self._driver.now() < claim.seen_at + CLAIM_WAIT_S

    async def _claim(self) -> Miss:
        miss = await begin_miss(self._calls, self._wanted.encoded)
        if miss.has_claimed:
            self._own_claim = miss
        return miss

    async def _wait_for_claimer(self, miss: Miss) -> bool:
        """Wait while another caller has a new claim but no lease. Return True if the claim ends."""
        claim = miss.record
        if miss.has_claimed or has_value(claim) or self._has_waited_enough:
            return False
        await check_time(self._driver)
        # A claim from the future was made before the clocks were set back.
        age_s = abs(cluster_time_s(self._driver) - (expiry_of(claim) - CLAIM_MS) / MS_PER_S)
        until = self._driver.now() + CLAIM_WAIT_S + _STEPS_MAX * miss.latency_s - age_s
        keys = [self._wanted.encoded, self.lease.key]
        while self._driver.now() < until and self._waiting.left_s:
            record, lease = await self._calls._read_records(keys, None)
            if record is None or has_value(record) or token_of(record) != token_of(claim):
                return True
            if has_value(lease):
                self.lease.other = lease
                break
            with suppress(Contended):  # the claimer may be gone, so only a lease proves contention
                await self._waiting.pause(contended_error())
        return False

    async def _try_lease(self) -> bool:
        """Try to take the lease, and return whether to load now, with or without it."""
        awaited = self.lease.other
        is_taken = await self._retry(self.lease.try_take)
        if awaited is not None and await self._was_released(awaited, self.lease.other):
            self._flight.vain_loads += 1
            if await self._is_waiting_useless(body_of(awaited)):
                return True
        return is_taken or self._has_waited_enough

    async def _is_waiting_useless(self, holder: bytes) -> bool:
        """Return whether the finished loader's outcome shows that further waiting is useless."""
        why = await read_note(self._calls, self._wanted, holder)
        self._flight.has_no_copy = why is Unkept.NO_COPY
        return why is not None or await self._stored.is_unreadable(self._wanted)

    async def _was_released(self, awaited: bytes, present: bytes | None) -> bool:
        """Return whether the `awaited` lease was released early, given the `present` record."""
        if present is not None and body_of(present) == body_of(awaited):
            return False
        await check_time(self._driver)
        return cluster_time_s(self._driver) < (expires_at(awaited) or 0.0)

    async def _read(self) -> StoredValue | None:
        found = await self._stored.read(self._wanted)
        if isinstance(found, ClusterError):
            raise found
        return found

    async def _retry[R](self, step: Callable[[], Awaitable[R]]) -> R:
        """Retry temporary errors until the client's timeout, or the caller's if it is `strict`."""
        until = self._driver.now() + self._calls._timeout_s
        while True:
            try:
                return await step()
            except PASSING as error:
                is_late = self._driver.now() >= until or self._driver.core.all_away
                if is_late and not self._wanted.strict:
                    raise
                await self._waiting.pause(error)


def lease_of(calls: "Calls", wanted: Loading) -> Lease:
    """Create a value's lease. Long keys are truncated to fit the suffix, and may share a lease."""
    room = KEY_BYTES_MAX - len(calls._prefix) - len(LOADING_SUFFIX)
    key = wanted.encoded[:room] + LOADING_SUFFIX
    return Lease(calls._decide, calls._driver, key, LEASE_TTL_S, calls._timeout_s)


def contended_error() -> Contended:
    """Return the error for a caller whose timeout has expired."""
    return Contended(
        "another caller was still loading the value when the timeout expired: try again, or "
        "increase `timeout`"
    )
