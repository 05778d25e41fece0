"""Access to clocks, randomness and the network, for both real and simulated nodes.

Code that needs the time, random numbers or a connection receives an `Environment` instead of asking
the system. The same code therefore runs in production and in deterministic simulation, with a
virtual clock and a single seed. Random numbers come from named streams, each derived from the seed
and its name, so an extra draw from one stream does not affect the others. Lint rules forbid direct
access to clocks and entropy elsewhere.
"""

import hashlib
import os
import random
import sys
import time
from collections.abc import Awaitable, Callable, Iterable
from functools import cache, partial
from typing import Final, Protocol

import trio

from cluster.core.telemetry.calls import Call
from cluster.net.interface import Transport
from cluster.unix import IS_UNIX

__all__ = ["random_stream"]

_SEED_BYTES: Final = 8

_ELAPSED_CLOCK: Final[int] = getattr(time, "CLOCK_BOOTTIME", getattr(time, "CLOCK_MONOTONIC", 0))
"""The Unix clock that counts suspensions. On macOS, `CLOCK_MONOTONIC` does."""

BUGGIFY_RATE: Final = 0.25
"""Default probability that an enabled buggify site fires."""


class Clock(Protocol):
    """A monotonic clock, such as `actors.testing.VirtualClock`."""

    def current_time(self) -> float:
        """Return the seconds since an arbitrary starting point."""


class HostProcessor(Clock, Protocol):
    """The CPU of a simulated host, implemented in `cluster.net.simulation.processor`."""

    async def wait_until_idle(self) -> None:
        """Wait until the CPU has no other work."""


class Environment(Protocol):
    """The clocks, randomness and network of a node or client."""

    @property
    def transport(self) -> Transport:
        """The network."""

    @property
    def is_buggified(self) -> bool:
        """Whether `buggify` can return True. Hot paths check this first to avoid the call."""

    @property
    def checks_invariants(self) -> bool:
        """Whether to check invariants that are too expensive to check in production."""

    def now(self) -> float:
        """Return the monotonic time in seconds. All deadlines use this clock."""

    def wall_ms(self) -> int:
        """Return the wall clock in milliseconds since the epoch; it may jump."""

    async def wait_until_idle(self) -> None:
        """Wait until the node is idle: no task is runnable and no input is pending."""

    def random(self, name: str) -> random.Random:
        """Return a new generator for a named stream. The same name yields the same sequence."""

    def entropy(self, size: int) -> bytes:
        """Return unpredictable bytes, for secrets and authentication."""

    def buggify(self, site: str, rate: float = BUGGIFY_RATE) -> bool:
        """Return whether the code at `site` should do something unusual that the protocol allows.

        Always False in production; in simulation, see `BuggifySites`.
        """


class BuggifySites:
    """Injects unusual but legal behaviour ("buggify") to drive a simulation into rare states.

    A site is a named place in the product code that can, for example, close a connection, report
    overload or resend immediately. The enabled sites are chosen at the start of a run, and each
    fires according to its own random stream. All nodes of a simulation share one instance, which is
    not thread-safe.

    Attributes:
        fired: how many times each site has fired.
    """

    def __init__(self, seed: int, sites: Iterable[str]) -> None:
        self.fired: Final[dict[str, int]] = {}
        self._streams = {site: random_stream(seed, f"mischief/{site}") for site in sites}

    def happens(self, site: str, rate: float) -> bool:
        """Return whether the site fires this time."""
        stream = self._streams.get(site)
        if stream is None or stream.random() >= rate:
            return False
        self.fired[site] = self.fired.get(site, 0) + 1
        return True

    def stop(self) -> None:
        """Disable all sites."""
        self._streams = {}

    def stop_site(self, site: str) -> None:
        """Disable one site."""
        self._streams.pop(site, None)


class _BaseEnvironment:
    """The common part of real and simulated environments.

    Attributes:
        seed: seed of all random streams.
        transport: the network.
        skew_ms: added to the wall clock; may be changed at any time.
        on_call: if set, completed client calls are passed to it instead of being reported to nodes.
    """

    checks_invariants = False

    def __init__(
        self,
        seed: int,
        transport: Transport,
        skew_ms: int = 0,
        buggify_sites: BuggifySites | None = None,
    ) -> None:
        self.seed: Final = seed
        self.transport: Final = transport
        self.skew_ms = skew_ms
        self.on_call: Callable[[Call], None] | None = None
        self.is_buggified: Final = buggify_sites is not None
        self._buggify_sites: Final = buggify_sites

    def random(self, name: str) -> random.Random:
        """Return a new generator for the stream `name`."""
        return random_stream(self.seed, name)

    def buggify(self, site: str, rate: float = BUGGIFY_RATE) -> bool:
        """Return whether the site fires this time. Always False without `BuggifySites`."""
        return self._buggify_sites is not None and self._buggify_sites.happens(site, rate)


class MachineClock(trio.abc.Clock):
    """A monotonic trio clock that keeps counting while the machine is suspended.

    Clients and other nodes keep running meanwhile, so their deadlines and leases expire. It has no
    Python wrapper, because a node reads the time about 15 times per request.
    """

    current_time = staticmethod(
        partial(time.clock_gettime, _ELAPSED_CLOCK) if IS_UNIX else time.perf_counter
    )

    def start_clock(self) -> None:
        """Do nothing: the system clock is already running."""

    def deadline_to_sleep_time(self, deadline: float) -> float:
        """Return the seconds until a deadline."""
        return deadline - self.current_time()


def _wall_clock() -> Callable[[], int]:
    """Return a nanosecond wall clock. On Unix, it bypasses freezegun and time-machine."""
    machine = sys.modules.get("time_machine")
    if not IS_UNIX or (machine is None and "freezegun" not in sys.modules):
        return time.time_ns
    real = machine.escape_hatch.time if machine and machine.escape_hatch.is_travelling() else time
    elapsed_ns = partial(time.clock_gettime_ns, _ELAPSED_CLOCK)
    start_ns: int = real.clock_gettime_ns(time.CLOCK_REALTIME) - elapsed_ns()
    return lambda: start_ns + elapsed_ns()


class RealEnvironment(_BaseEnvironment):
    """The production environment: system clocks, and a random seed unless one is given.

    Args:
        seed: seed of all random streams, or None to get one from the operating system.
        transport: the network.
        now: the clock of the trio run.
    """

    def __init__(
        self,
        seed: int | None,
        transport: Transport,
        now: Callable[[], float] = trio.current_time,
    ) -> None:
        drawn = int.from_bytes(os.urandom(_SEED_BYTES), "big") if seed is None else seed
        super().__init__(drawn, transport)
        self.now: Final = now
        self._wall_ns: Final = _wall_clock()

    entropy = staticmethod(os.urandom)
    """Entropy is never derived from the seed, because that would make secrets predictable."""

    def wall_ms(self) -> int:
        """Return the machine's wall clock, plus skew."""
        return self._wall_ns() // 1_000_000 + self.skew_ms

    async def wait_until_idle(self) -> None:
        """Wait until no task is runnable and no connection has pending input."""
        await idle_waiter()()


@cache
def idle_waiter() -> Callable[[], Awaitable[None]]:
    """Import `wait_all_tasks_blocked` lazily, since clients never need it."""
    # `trio.testing` imports pytest if it is installed, which would stall the node for 0.2 s.
    sys.modules.setdefault("pytest", None)  # type: ignore[arg-type]  # None makes an import fail
    try:
        from trio.testing import wait_all_tasks_blocked  # noqa: PLC0415 - see above
    finally:
        if sys.modules.get("pytest") is None:
            del sys.modules["pytest"]
    return wait_all_tasks_blocked


class SimulatedEnvironment(_BaseEnvironment):
    """The environment of one simulated node: virtual time, seeded randomness and clock skew."""

    def __init__(
        self,
        seed: int,
        transport: Transport,
        clock: Clock,
        wall_start_ms: int,
        skew_ms: int = 0,
        buggify_sites: BuggifySites | None = None,
        processor: HostProcessor | None = None,
        *,
        checks_invariants: bool = True,
    ) -> None:
        super().__init__(seed, transport, skew_ms, buggify_sites)
        self.checks_invariants = checks_invariants
        self.now: Final = (processor or clock).current_time
        self._processor: Final = processor
        self._clock: Final = clock
        self._wall_start_ms: Final = wall_start_ms
        self.entropy: Final = self.random("entropy").randbytes

    def with_new_seed(self) -> "SimulatedEnvironment":
        """Return an environment for the same host, with a different seed on each call."""
        seed = int.from_bytes(self.entropy(_SEED_BYTES), "big")
        host = self.transport, self._clock, self._wall_start_ms, self.skew_ms
        return SimulatedEnvironment(
            seed,
            *host,
            self._buggify_sites,
            self._processor,
            checks_invariants=self.checks_invariants,
        )

    def wall_ms(self) -> int:
        """Return the wall clock at virtual time 0, plus virtual time, plus skew."""
        return self._wall_start_ms + int(self.now() * 1000) + self.skew_ms

    async def wait_until_idle(self) -> None:
        """Wait until the simulated CPU is idle, or just yield if no CPU is simulated."""
        if self._processor is None:
            await trio.lowlevel.checkpoint()
        else:
            await self._processor.wait_until_idle()


def random_stream(seed: int, name: str) -> random.Random:
    """Return a generator that depends only on `seed` and `name`, not on the process or machine."""
    digest = hashlib.blake2b(f"{seed}/{name}".encode(), digest_size=_SEED_BYTES).digest()
    return random.Random(int.from_bytes(digest, "big"))  # noqa: S311 - reproducible on purpose
