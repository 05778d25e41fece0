"""Loads missing and stale values, normally with one caller in the cluster at a time.

Three rules decide what a caller gets:

1. A loaded value is stored only if its key was not written or deleted since the miss (`misses`).
2. It is stored or shared only if its copy has the same value and type (`load_codec`).
3. A caller shares the outcome of another caller's loader only if that loader began after the call.
   An earlier one may have read data that was changed and invalidated since.

Everything else only saves work, by preventing all callers of a popular value from loading it at
once (a cache stampede). One caller per process makes an attempt, called a *flight*
(`single_flight`), and one of those callers runs its loader (`loader_election`). The others wait,
within these limits:

* After `Loading.renewed_s`, the flight ends and the lease is left to expire, even if the loader
  hangs. One more caller then loads, and the first loader to finish stores its value.
* A caller that has waited for two loaders that stored nothing loads without the lease. This avoids
  queueing for a failing source, or for a key that is constantly invalidated.
* A caller waits for only one loader if the result is uncacheable (`uncacheable`), or if the caller
  cannot decode the stored value.
* If the cluster does not answer, the loader is called directly.

A value that may be served stale is stored for longer than it is fresh, measured by the nodes'
clock. A background task reloads it (`refreshes`).
"""

from typing import TYPE_CHECKING, Any, Final

import attrs

from cluster.client._interruption import is_of_signal_handler
from cluster.client.drivers.time_check import check_time
from cluster.client.machine.call_log import waiting_for
from cluster.client.machine.statistics import LoadStatistics
from cluster.client.methods.calls import one_call
from cluster.client.methods.error_log import warn
from cluster.client.methods.lease import Lease
from cluster.client.methods.loading.groups import Groups
from cluster.client.methods.loading.load_request import Loading
from cluster.client.methods.loading.loader_election import (
    QUICK_LOAD_S,
    Turn,
    contended_error,
    lease_of,
)
from cluster.client.methods.loading.misses import Miss, begin_miss
from cluster.client.methods.loading.refreshes import Refreshes
from cluster.client.methods.loading.single_flight import Failed, Flight, Loaded, SingleFlight
from cluster.client.methods.loading.stored_values import StoredValue, StoredValues, remember
from cluster.client.methods.loading.uncacheable import Unkept, leave_note
from cluster.client.methods.retry_pauses import PASSING, Waiting
from cluster.client.near.fresh_reads import FreshReads
from cluster.client.near.outcomes import MISSED
from cluster.client.values import record_of
from cluster.core.storage.record import has_value
from cluster.errors import ClusterError, StoreFull

if TYPE_CHECKING:
    from cluster.client.methods.data import DataCache

_BEARABLE: Final = (*PASSING, StoreFull)
"""Errors after which a value is loaded without the cluster."""


class Loads:
    """Loads missing and stale values for the callers of one cache."""

    def __init__(self, calls: "DataCache", statistics: LoadStatistics) -> None:
        self._calls: Final = calls
        self._driver: Final = calls._driver
        self._statistics: Final = statistics
        self._stored: Final = StoredValues(calls, statistics)
        self._groups: Final = Groups(calls, self._stored, self.get)
        self._flights: Final = SingleFlight(self._driver)
        self._refreshes: Final = Refreshes(self._driver.start_soon, self._driver.now, self._reload)
        self._quick: Final = set[str]()
        """The names of loaders whose last run took at most `QUICK_LOAD_S`."""

    async def get(self, wanted: Loading) -> Any:
        """Return the value, loaded if necessary; see `Cache.get_or_load`."""
        held = await (self._groups if wanted.group else self._stored).read_nearby(wanted)
        if held is not MISSED:
            return held
        ticket = self._flights.draw_ticket()
        waiting = Waiting(self._driver, wanted.wait_s)
        with one_call(self._driver, "get_or_load"):
            wanted, found = await self._read_first(wanted)
            if not isinstance(found, StoredValue):
                return await self._get_missing(wanted, ticket, found, waiting)
            if found.is_fresh:
                return found.value
            return await self._refresh(wanted, found.value)

    async def _read_first(
        self, wanted: Loading
    ) -> tuple[Loading, StoredValue | ClusterError | None]:
        """Check the group and read the value. Also return the request to use from now on."""
        if wanted.group is None:
            return wanted, None if wanted.expects_miss else await self._stored.read(wanted)
        try:
            return await self._groups.read(wanted)
        except _BEARABLE as error:
            return attrs.evolve(wanted, group_fault=error), error

    # ---------------------------------------------------------------- missing values

    async def _get_missing(
        self, wanted: Loading, ticket: int, fault: ClusterError | None, waiting: Waiting
    ) -> Any:
        """Start a flight for a missing value, or wait for another caller's in this process."""
        mine = Flight(wanted, self._driver.new_event())
        try:  # Ctrl-C may interrupt a thread as soon as the flight is registered
            while (flight := self._flights.take(mine)) is not mine:
                if hit := await self._wait_for_flight(wanted, flight, waiting):
                    return hit.value
                outcome = flight.outcome
                if flight.ticket > ticket:  # its loader began after this call: rule 3
                    if isinstance(outcome, Failed) and flight.vain_loads:
                        raise outcome.error.with_traceback(outcome.trace)
                    if isinstance(outcome, Loaded) and (
                        copy := await self._copy_of(wanted, outcome)
                    ):
                        return copy.value
                found = await self._stored.read(wanted)
                if isinstance(found, StoredValue):
                    return found.value
                fault = found
                if outcome is not None:
                    mine.vain_loads += 1
                if self._must_load_alone(mine, flight, waiting):
                    return (await self._call(mine)).value
            if fault is not None:
                return await self._load_without_cluster(mine, fault)
            return await self._load_in_turn(mine, waiting)
        finally:
            self._flights.end(mine)

    async def _copy_of(self, wanted: Loading, loaded: Loaded) -> StoredValue | None:
        """Decode the value of another caller's loader, so that no two callers share an object."""
        if loaded.body is None or wanted.strict:
            return None
        unstamped = attrs.evolve(wanted, joined_at=b"")
        return await self._stored.hit_in(unstamped, record_of(loaded.body))

    async def _wait_for_flight(
        self, wanted: Loading, flight: Flight, waiting: Waiting
    ) -> StoredValue | None:
        """Wait for another caller's flight. Return the value if someone stores it meanwhile."""
        while not await self._flights.wait_for(flight, waiting.left_s) and waiting.left_s:
            found = await self._stored.read(wanted)
            if isinstance(found, StoredValue):
                return found
        return None

    def _must_load_alone(self, mine: Flight, awaited: Flight, waiting: Waiting) -> bool:
        """Return whether waiting for another flight is pointless after the `awaited` one.

        Raises:
            Contended: the caller's timeout has expired, and no loader has finished meanwhile.
        """
        if waiting.left_s:
            return awaited.has_no_copy
        if mine.vain_loads or awaited.vain_loads:
            return True
        raise contended_error()

    async def _load_in_turn(self, flight: Flight, waiting: Waiting) -> Any:
        """Wait for another process that is loading the value, or load it."""
        turn = Turn(self._calls, self._stored, flight, waiting)
        try:
            try:
                claim = self._groups.claims.pop(flight.wanted.encoded, None)
                found = await turn.wait(claim, is_quick=flight.wanted.name in self._quick)
            except _BEARABLE as error:
                fault = error
            else:
                if isinstance(found, StoredValue):
                    return found.value
                if flight.has_no_copy:  # local waiters cannot share the result, so release them
                    self._flights.end(flight)
                return await self._load(flight, turn.lease, found, turn.lease_delay_s)
        finally:
            await turn.end()
        return await self._load_without_cluster(flight, fault)

    # ---------------------------------------------------------------- stale values

    async def _refresh(self, wanted: Loading, old: Any) -> Any:
        """Request a reload, and return the old value unless a new one arrives quickly."""
        if wanted.encoded in self._flights:
            return old
        flight = Flight(wanted.in_background(), self._driver.new_event())
        try:
            is_asked = self._refreshes.ask(flight)
        except RuntimeError as error:  # no more threads can be started, or the client is closing
            self._count_failed_refresh(error)
            return old
        if not is_asked or not wanted.refresh_wait_s:
            return old
        await flight.over.wait(wanted.refresh_wait_s)
        outcome = flight.outcome
        if isinstance(outcome, Failed) and wanted.strict:
            raise outcome.error.with_traceback(outcome.trace)
        return outcome.value if isinstance(outcome, Loaded) else old

    async def _reload(self, flight: Flight) -> None:
        """Reload a value in the background, unless another caller is already loading it."""
        try:
            if self._flights.take(flight) is flight:
                await self._reload_with_lease(flight)
        except Exception as error:  # noqa: BLE001 - the loader's own, nearly always
            flight.outcome = Failed(error, error.__traceback__)
            self._statistics.failed_refreshes += 1
            warn("a value could not be reloaded, so the stale value is served", error)
        finally:
            self._flights.end(flight)

    async def _reload_with_lease(self, flight: Flight) -> None:
        lease = lease_of(self._calls, flight.wanted)
        try:
            if not await lease.try_take():
                return
            miss = await begin_miss(self._calls, flight.wanted.encoded)
        except _BEARABLE as error:
            self._count_failed_refresh(error)
        else:
            await self._load(flight, lease, miss)
        finally:
            await lease.leave()

    def _count_failed_refresh(self, why: Exception) -> None:
        self._statistics.failed_refreshes += 1
        self._statistics.last_fault = str(why)

    # ---------------------------------------------------------------- the loader

    async def _load(
        self, flight: Flight, lease: Lease, miss: Miss, lease_delay_s: float | None = None
    ) -> Any:
        """Call the loader and store its value, unless the key has a fresh one by now."""
        wanted = flight.wanted
        if has_value(miss.record):
            await check_time(self._driver)
        hit = await self._stored.hit_in(wanted, miss.record)
        if hit is not None and hit.is_fresh:  # another caller has just loaded it
            flight.is_stored = True
            return hit.value
        with lease.renewed_for(wanted.renewed_s, take_after_s=lease_delay_s):
            try:
                loaded = await self._call(flight)
            except Exception as error:
                has_successor = self._driver.now() >= flight.overdue_at  # it reuses our claim
                if not has_successor and not is_of_signal_handler(error):
                    await miss.abandon()
                raise
            if loaded.body is None or loaded.is_skipped:
                await miss.abandon(deletes_old=loaded.is_skipped)
            else:
                flight.is_stored = await self._stored.store(wanted, miss, loaded.body)
            if lease.is_held and (loaded.is_skipped or self._stored.was_refused(wanted)):
                why = Unkept.NO_COPY if flight.has_no_copy else Unkept.REFUSED
                await leave_note(self._calls, wanted, lease.body, why)
        return loaded.value

    async def _load_without_cluster(self, flight: Flight, fault: ClusterError) -> Any:
        if flight.wanted.needs_cluster:
            raise fault
        self._stored.bear(flight.wanted, fault)
        loaded = await self._call(flight)
        self._statistics.without_cluster += 1
        return loaded.value

    async def _call(self, flight: Flight) -> Loaded:
        """Call the loader, and record its outcome in the flight."""
        wanted = flight.wanted
        self._flights.begin_loader(flight)
        began_at = self._driver.now()
        try:
            with waiting_for("loader"), FreshReads():
                value = await wanted.load()
            is_skipped = wanted.store_if is not None and not wanted.store_if(value)
        except Exception as error:
            if not is_of_signal_handler(error):
                flight.outcome = Failed(error, error.__traceback__)
            self._quick.discard(wanted.name)
            raise
        loaded = Loaded(value, self._stored.body_of(wanted, value, is_skipped), is_skipped)
        flight.outcome = loaded
        flight.has_no_copy = loaded.body is None
        # A group join runs under the name of the member's loader, so it must not update `_quick`.
        if not wanted.needs_cluster:
            if loaded.body is None or self._driver.now() - began_at > QUICK_LOAD_S:
                self._quick.discard(wanted.name)
            else:
                remember(self._quick, wanted.name)
        return loaded
