"""Loads missing values, by one client of the cluster at a time.

Otherwise all callers of a popular value would load it at once when it expires (a "cache stampede").
Here a caller that misses the value takes a lease (`lease`) under a key next to it, and loads. The
others wait until the value is stored, or get the old one. If the loading process ends, another
caller takes the lease. Of the callers in one process only one at a time asks the cluster.

While the source of the values fails, no caller should wait for one attempt after the other. So the
callers of a process that have waited for a failed attempt share the next one, and its exception. A
loader whose value is not stored writes a note next to the lease. After that each of the other
processes that have waited for it makes an attempt of its own.

The cluster only saves calls of the loader. If the cluster does not answer, cannot store the value
or has one that cannot be decoded, the loader is still called, once for all callers of a process
that wait at that moment, and they get its value.

A value that may be served stale is stored for longer than it is fresh. A task of the client
(`refreshes`) reloads it. The caller waits for this only a moment, and gets the old value if the
reload fails or takes longer. The clock of the nodes, which comes with every answer, decides whether
a value is fresh, and not the clock of this machine.

The value is an ordinary one: all other methods can read, write and delete it, and it may be
evicted. It is read and written at QUORUM, so that the next holder of the lease sees the value of
the previous one. A client that loses its lease while it loads returns the value without storing it.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import cached_property
from types import TracebackType
from typing import TYPE_CHECKING, Any, Final

import attrs

from cluster.client.entry import Consistency, Entry
from cluster.client.machine.call_log import waiting_for
from cluster.client.machine.statistics import LoadStatistics
from cluster.client.methods.calls import cluster_time_s, one_call
from cluster.client.methods.data import DataCache
from cluster.client.methods.lease import Lease
from cluster.client.methods.loading.load_request import Loading
from cluster.client.methods.retry_pauses import PASSING, Waiting
from cluster.client.near.outcomes import ABSENT, MISSED
from cluster.core.values import KEY_BYTES_MAX
from cluster.errors import ClusterError, Contended, InvalidValue, StoreFull, Timeout

if TYPE_CHECKING:
    from cluster.client.drivers.base import Driver, OneShotEvent
    from cluster.client.methods.loading.refreshes import Refreshes

LOADING_SUFFIX: Final = b":load"
"""Added to the key of a value to make the key of its lease."""
VAIN_SUFFIX: Final = b":load:vain"
"""Added to the key of a value to make the key of the note that a loader brought no stored value."""

VAIN_S: Final = 10.0
"""Seconds until the note expires: all waiting processes look at the lease far more often."""
VAIN_ANSWER_S: Final = 0.25
"""Seconds that the caller of a loader waits for the note to be written."""

MUTE_READ_S: Final = 0.1
"""Seconds that a caller waits for the cluster while it is known not to answer."""
PROBE_PAUSE_S: Final = 5.0
"""Seconds until the next caller waits for its whole timeout: the cluster may only have become
slow.
"""

_NO_LEASE: Final = (*PASSING, StoreFull)
"""Errors after which a value is loaded without a lease."""


@attrs.define(eq=False)
class _Turn:
    """One caller's turn to get a missing value, for all callers of this process."""

    over: "OneShotEvent"
    is_second: bool = False
    """Whether the caller has waited for an attempt of another client before."""
    is_last: bool = False
    """Whether the caller has seen another attempt fail, so that it waits for no further ones."""
    loaded: tuple[Any] | None = None
    """The value that the loader returned, in a tuple; None: it has returned nothing yet."""
    is_kept: bool = False
    """Whether the cluster has the value."""
    failure: Exception | None = None
    """The exception that the loader raised; None: it raised none."""
    _trace: TracebackType | None = None

    def fail(self, error: Exception) -> None:
        """Note the exception that the loader raised."""
        self.failure, self._trace = error, error.__traceback__

    def raise_failure(self) -> None:
        """Raise the loader's exception, if there is one, with its original traceback."""
        if self.failure is not None:
            raise self.failure.with_traceback(self._trace)


class Loads:
    """Loads missing and stale values for the callers of one cache.

    Args:
        cache: reads and writes the values.
        driver: provides the clocks.
        new_lease: makes a lease from its key.
        nearby: reads from the near cache, as `Calls` does.
        copy: copies a value, so that callers do not share one object.
        call_timeout_s: seconds that the cluster may take for one answer.
        prefix: of the cache's keys.
    """

    def __init__(
        self,
        cache: DataCache,
        driver: "Driver",
        new_lease: Callable[[bytes], Lease],
        nearby: Callable[..., Awaitable[Any]],
        copy: Callable[[Any], Any],
        call_timeout_s: float,
        prefix: bytes,
    ) -> None:
        self.statistics = LoadStatistics()
        self._cache = cache
        self._driver = driver
        self._new_lease = new_lease
        self._nearby = nearby
        self._copy = copy
        self._call_timeout_s = call_timeout_s
        self._prefix = prefix
        self._is_mute = False
        """Whether the cluster did not answer the last caller that waited for its whole timeout."""
        self._probe_at = 0.0
        """While the cluster does not answer: when a caller waits for its whole timeout again."""
        self._turns: dict[bytes, _Turn] = {}
        """The turn under way for each key that a caller of this process is getting."""

    async def get(self, wanted: Loading, timeout_s: float) -> Any:
        """Return the value, loaded if necessary; see `Cache.get_or_load`."""
        held = await self._nearby(self._prefix + wanted.encoded, fresh_s=wanted.stale_s)
        if held is not MISSED and held is not ABSENT:
            return held
        waiting = Waiting(self._driver, timeout_s)
        with one_call(self._driver, "get_or_load"):
            entry, fault = await self._read_first(wanted, min(self._call_timeout_s, timeout_s))
            if entry is None:
                return await self._get_missing(wanted, fault, waiting)
            if self._is_fresh(wanted, entry):
                return entry.value
            return await self._refresh(wanted, entry)

    # ---------------------------------------------------------------- there is no value

    async def _get_missing(
        self, wanted: Loading, fault: ClusterError | None, waiting: Waiting
    ) -> Any:
        """Wait for another caller of this process that is getting the value, or get it."""
        key = wanted.encoded
        mine = _Turn(self._driver.new_event())
        has_waited = False
        try:  # Ctrl-C in a thread may come as soon as the turn is ours
            while (turn := self._turns.setdefault(key, mine)) is not mine:  # one step for threads
                with waiting_for("loader"):
                    is_over = await turn.over.wait(waiting.left_s)
                if not is_over:
                    raise _others_load()
                if has_waited or turn.is_second:
                    turn.raise_failure()
                has_waited = True
                mine.is_last = turn.failure is not None
                loaded = None if wanted.strict else turn.loaded
                if loaded is not None and not turn.is_kept:
                    return self._copy(loaded[0])
                entry, fault = await self._try_read(wanted)
                if entry is not None:
                    return entry.value
                if loaded is not None and fault is not None:
                    return self._copy(loaded[0])
            return await self._look_after(wanted, mine, fault, waiting)
        finally:
            self._end(key, mine)

    def _end(self, key: bytes, turn: _Turn) -> None:
        """End a turn, and wake the callers that wait for it."""
        if self._turns.get(key) is turn:
            del self._turns[key]
        turn.over.set()

    async def _look_after(
        self, wanted: Loading, turn: _Turn, fault: ClusterError | None, waiting: Waiting
    ) -> Any:
        """Get a missing value, for all callers of this process."""
        if fault is None:
            lease = self._new_lease(self._beside(wanted, LOADING_SUFFIX))
            try:
                entry = await self._take(lease, wanted, turn, waiting)
            except _NO_LEASE as error:
                fault = self._bearable(wanted, error)
            else:
                if entry is not None:
                    return entry.value
                if lease.is_held:
                    return await self._load(wanted, turn, lease)
                return await self._call(wanted, turn)
            finally:
                await lease.leave()
        value = await self._call(wanted, turn)
        self.statistics.without_cluster += 1
        self.statistics.last_fault = str(fault)
        return value

    async def _take(
        self, lease: Lease, wanted: Loading, turn: _Turn, waiting: Waiting
    ) -> Entry | None:
        """Take the lease, or return the value that another caller has loaded meanwhile.

        If another client's loader brought no stored value and the next client is already loading,
        this returns None without the lease. Then this process makes an attempt of its own.

        Raises:
            ClusterError: the cluster does not answer.
            Contended: other clients held the lease until the time limit.
        """
        patient_until = self._driver.now() + self._call_timeout_s
        awaited = b""
        while True:
            try:
                if await lease.try_take():
                    return None
                if turn.is_last:
                    return None
                if awaited and lease.other != awaited and await self._was_vain(wanted, awaited):
                    return None
                awaited, turn.is_second = lease.other, True
                why: ClusterError = _others_load()
                patient_until = self._driver.now() + self._call_timeout_s
            except PASSING as error:
                is_late = self._driver.now() >= patient_until or self._driver.core.all_away
                if is_late and not wanted.strict:
                    raise
                why = error
            await waiting.pause(why)
            entry = await self._read(wanted)
            if entry is not None and self._is_fresh(wanted, entry):
                return entry

    async def _load(self, wanted: Loading, turn: _Turn, lease: Lease) -> Any:
        """Load the value and store it, while holding the lease."""
        async with lease.held(on_loss=_go_on, may_lapse=True):
            entry, _ = await self._try_read(wanted)  # another caller may have just loaded it
            if entry is not None and self._is_fresh(wanted, entry):
                turn.loaded, turn.is_kept = (entry.value,), True
                return entry.value
            try:
                value = await self._call(wanted, turn)
            except Exception:
                if turn.failure is not None:
                    await self._note_vain(wanted, lease)
                raise
            if lease.is_held:
                try:
                    await self._cache.set(
                        wanted.key, value, wanted.stored_s, consistency=Consistency.QUORUM
                    )
                    turn.is_kept = True
                except ClusterError as error:
                    self.statistics.last_fault = str(self._bearable(wanted, error))
                    self.statistics.not_stored += 1
                    if not isinstance(error, PASSING):
                        await self._note_vain(wanted, lease)
            return value

    async def _call(self, wanted: Loading, turn: _Turn) -> Any:
        """Call the loader, for all callers of this process."""
        try:
            with waiting_for("loader"):
                value = await wanted.load()
        except Exception as error:
            from cluster.client._interruption import is_of_signal_handler  # noqa: PLC0415 - seldom needed

            if not is_of_signal_handler(error):
                turn.fail(error)
            raise
        turn.loaded = (value,)
        return value

    async def _note_vain(self, wanted: Loading, lease: Lease) -> None:
        """Write a note for other processes that this attempt brought no stored value."""
        with suppress(ClusterError):  # then they keep waiting for the lease
            await self._cache.set(
                self._beside(wanted, VAIN_SUFFIX), lease.number, VAIN_S,
                consistency=Consistency.QUORUM, timeout=min(VAIN_ANSWER_S, self._call_timeout_s),
            )  # fmt: skip

    async def _was_vain(self, wanted: Loading, number: bytes) -> bool:
        """Whether another client has noted that its attempt brought no stored value."""
        entry = await self._cache.get_entry(
            self._beside(wanted, VAIN_SUFFIX), consistency=Consistency.QUORUM
        )
        return entry is not None and entry.value == number

    # ---------------------------------------------------------------- there is an old one

    @cached_property
    def _refreshes(self) -> "Refreshes":
        from cluster.client.methods.loading.refreshes import Refreshes  # noqa: PLC0415 - most clients do without

        return Refreshes(self._driver.start_soon, self._driver.now, self._load_anew)

    async def _refresh(self, wanted: Loading, entry: Entry) -> Any:
        """Reload a stale value unless that is under way; returns the old one if it takes long."""
        if wanted.encoded in self._turns:
            return entry.value
        turn = _Turn(self._driver.new_event())
        try:
            is_asked = self._refreshes.ask(wanted, turn)
        except RuntimeError as error:  # no more threads can be started, or the client is closing
            self._not_refreshed(error)
            return entry.value
        if is_asked and wanted.refresh_wait_s:
            await turn.over.wait(wanted.refresh_wait_s)
        if wanted.strict:
            turn.raise_failure()
        return entry.value if turn.loaded is None else turn.loaded[0]

    async def _load_anew(self, wanted: Loading, turn: _Turn) -> bool:
        """Reload a value in a task of the client, unless another caller does; whether it is new.

        Raises no `Exception`.
        """
        try:
            if self._turns.setdefault(wanted.encoded, turn) is turn:
                lease = self._new_lease(self._beside(wanted, LOADING_SUFFIX))
                try:
                    if await self._takes(lease):
                        await self._load(wanted, turn, lease)
                finally:
                    await lease.leave()
        except Exception as error:  # noqa: BLE001 - the loader's own, nearly always
            from cluster.client.methods.error_log import warn  # noqa: PLC0415 - as above

            turn.fail(error)
            self.statistics.failed_refreshes += 1
            warn("a value could not be loaded anew, and the old one is served", error)
        finally:
            self._end(wanted.encoded, turn)
        return turn.is_kept

    async def _takes(self, lease: Lease) -> bool:
        """Try once to take a lease; returns whether this client has it."""
        try:
            return await lease.try_take()
        except _NO_LEASE as error:
            self._not_refreshed(error)
            return False

    def _not_refreshed(self, why: Exception) -> None:
        self.statistics.failed_refreshes += 1
        self.statistics.last_fault = str(why)

    # ---------------------------------------------------------------- the cluster

    async def _read_first(
        self, wanted: Loading, timeout_s: float
    ) -> tuple[Entry | None, ClusterError | None]:
        """Read a key as the first step of a call.

        While the cluster does not answer, only one caller every few seconds waits for its whole
        timeout.
        """
        now = self._driver.now()
        is_spared = self._is_mute and now < self._probe_at and not wanted.strict
        if is_spared:
            timeout_s = min(timeout_s, MUTE_READ_S)
        elif self._is_mute:
            self._probe_at = now + timeout_s + PROBE_PAUSE_S
        entry, fault = await self._try_read(wanted, timeout_s)
        if not isinstance(fault, Timeout):
            self._is_mute = False
        elif not is_spared:
            self._is_mute, self._probe_at = True, self._driver.now() + PROBE_PAUSE_S
        return entry, fault

    async def _try_read(
        self, wanted: Loading, timeout_s: float | None = None
    ) -> tuple[Entry | None, ClusterError | None]:
        """Return the stored value, if any, and the error if the cluster does not answer."""
        try:
            return await self._read(wanted, timeout_s), None
        except PASSING as error:
            return None, self._bearable(wanted, error)

    async def _read(self, wanted: Loading, timeout_s: float | None = None) -> Entry | None:
        try:
            return await self._cache.get_entry(
                wanted.encoded, consistency=Consistency.QUORUM, timeout=timeout_s
            )
        except InvalidValue as error:  # perhaps stored by another release of the program
            self.statistics.last_fault = str(self._bearable(wanted, error))
            self.statistics.unreadable += 1
            return None

    def _bearable(self, wanted: Loading, fault: ClusterError) -> ClusterError:
        """Return an error of the cluster that the caller need not know, or raise it.

        It is raised if the caller wants it (`strict`), or if the client is closed.
        """
        if wanted.strict or self._driver.is_closed:
            raise fault
        return fault

    def _is_fresh(self, wanted: Loading, entry: Entry) -> bool:
        return wanted.is_fresh(entry, cluster_time_s(self._driver))

    def _beside(self, wanted: Loading, suffix: bytes) -> bytes:
        """Make a key next to that of a value.

        Keys that are too long for the suffix are cut, and may share a lease. Then their values are
        loaded one after the other.
        """
        return wanted.encoded[: KEY_BYTES_MAX - len(self._prefix) - len(suffix)] + suffix


def _others_load() -> Contended:
    return Contended(
        "the value was being loaded by another caller all the time; wait longer (timeout) or try "
        "again"
    )


def _go_on() -> None:
    """Ignore the loss of a lease while its holder loads: the caller can still use the value."""
