"""A steady load that survives failures: operations begin on time, and each outcome is kept.

`workload` measures the speed of a healthy cluster; this measures what clients see of one with
faults. Operations begin at a fixed rate whether or not earlier ones have ended (an open loop), so
that a cluster that hangs cannot hide it by getting fewer requests. Writes and reads alternate, all
at QUORUM.

Every write of a key has a higher number than the ones before. So a read is stale if it answers a
lower number than a write that was acknowledged before the read began, and so is a copy that lacks
such a write. A write whose outcome is unknown is the exception: it may take effect at any later
time, over others.
"""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Final

import attrs
import trio

from cluster.bench.load.counts import percentile
from cluster.client import Cache
from cluster.errors import ClusterError, Overloaded, Unavailable

RATE_DEFAULT: Final = 200.0
TIMEOUT_S_DEFAULT: Final = 2.0
KEYS_DEFAULT: Final = 1_000
"""At the default rate each key is written every 10 s, so its writes never overlap."""
VALUE_BYTES: Final = 100
IN_FLIGHT_MAX: Final = 2_000
"""Most operations in flight; further ones count as failed and are not sent.

With a timeout of 2 s, this takes 1,000 operations a second.
"""
MS_PER_S: Final = 1_000
NOT_DONE: Final = (Overloaded, Unavailable)
"""Errors that guarantee that the operation had no effect."""
P95: Final = 0.95


@attrs.frozen
class Done:
    """One operation.

    Attributes:
        began_s: when it was due, on trio's clock.
        took_s: seconds until its answer.
        failure: the client's error; empty: it succeeded.
    """

    began_s: float
    took_s: float
    failure: str = ""

    @property
    def ended_s(self) -> float:
        """When it was answered."""
        return self.began_s + self.took_s


class SteadyLoad:
    """Operations at a fixed rate, on keys that nothing else uses.

    Attributes:
        done: every operation that has ended, in the order of their ends.
        acked: number of the highest acknowledged write of each key.
        unknown: numbers of the writes of each key whose outcome is unknown.
        stale: descriptions of stale reads.
    """

    def __init__(
        self,
        cache: Cache,
        *,
        rate: float = RATE_DEFAULT,
        keys: int = KEYS_DEFAULT,
        prefix: str = "steady",
        timeout_s: float = TIMEOUT_S_DEFAULT,
    ) -> None:
        """Prepare the load; nothing is sent yet.

        Args:
            cache: performs the operations, at its own consistency.
            rate: operations per second.
            keys: how many keys are used, in turn.
            prefix: beginning of their names.
            timeout_s: timeout of each operation.
        """
        assert rate > 0
        assert keys > 0
        self.done: Final[list[Done]] = []
        self.acked: Final[dict[str, int]] = {}
        self.unknown: Final[dict[str, set[int]]] = {}
        self.stale: Final[list[str]] = []
        self._cache: Final = cache
        self._period_s: Final = 1 / rate
        self._names: Final = [f"{prefix}-{number}" for number in range(keys)]
        self._timeout_s: Final = timeout_s
        self._turn = 0
        self._in_flight = 0

    async def fill(self) -> None:
        """Write every key once.

        Raises:
            BatchError: a key was not written.
        """
        items = {name: value_of(0) for name in self._names}
        await self._cache.set_many(items)
        self.acked.update(dict.fromkeys(items, 0))

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        """Run the load during the block; operations under way at its end are completed."""
        stop = trio.Event()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._run, nursery, stop)
            try:
                yield
            finally:
                stop.set()

    def between(self, begin_s: float, end_s: float) -> list[Done]:
        """Return the ended operations that were due in this period."""
        return [each for each in self.done if begin_s <= each.began_s < end_s]

    async def _run(self, nursery: trio.Nursery, stop: trio.Event) -> None:
        due_s = trio.current_time()
        while not stop.is_set():
            self._turn += 1
            if self._in_flight < IN_FLIGHT_MAX:
                nursery.start_soon(self._operate, self._turn, due_s)
            else:
                self.done.append(Done(due_s, 0.0, f"{IN_FLIGHT_MAX} operations wait already"))
            due_s += self._period_s
            await trio.sleep_until(due_s)

    async def _operate(self, turn: int, due_s: float) -> None:
        number, is_read = divmod(turn, 2)
        # Reads use the keys that were written half a cycle ago.
        index = number + len(self._names) // 2 if is_read else number
        name = self._names[index % len(self._names)]
        self._in_flight += 1
        failure = ""
        try:
            await (self._read(name) if is_read else self._write(name, number))
        except ClusterError as error:
            failure = f"{type(error).__name__}: {error}"
        finally:
            self._in_flight -= 1
        self.done.append(Done(due_s, trio.current_time() - due_s, failure))

    async def _write(self, name: str, number: int) -> None:
        try:
            await self._cache.set(name, value_of(number), ttl=None, timeout=self._timeout_s)
        except NOT_DONE:
            raise
        except ClusterError:
            self.unknown.setdefault(name, set()).add(number)
            raise
        self.acked[name] = max(self.acked.get(name, 0), number)

    async def _read(self, name: str) -> None:
        wanted = self.acked.get(name)
        value = await self._cache.get(name, timeout=self._timeout_s)
        if wanted is not None and self.is_older(name, value, wanted):
            found = "nothing" if value is None else f"write {number_of(value)}"
            self.stale.append(f"{name}: read {found} after write {wanted} was acknowledged")

    def is_older(self, name: str, value: bytes | None, number: int) -> bool:
        """Whether a key cannot have this value any more once that write was acknowledged."""
        if value is None:
            return True
        held = number_of(value)
        return held < number and held not in self.unknown.get(name, ())


def value_of(number: int) -> bytes:
    """Return the value of a write: its number, and padding."""
    return b"%d" % number + b" " * (VALUE_BYTES - len(str(number)))


def number_of(value: bytes) -> int:
    """Return the number of the write that a value comes from."""
    return int(value)


def failures(done: list[Done]) -> list[Done]:
    """Return the operations that failed."""
    return [each for each in done if each.failure]


def p95_ms(done: list[Done]) -> float:
    """Return the 95th percentile of the latencies in milliseconds, including failed operations.

    Args:
        done: at least one operation.
    """
    return percentile(sorted(each.took_s for each in done), P95) * MS_PER_S
