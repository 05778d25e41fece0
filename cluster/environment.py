"""The only access to clocks, randomness and the network, for a process or a simulated node.

Code that needs time, random numbers or a connection is given an `Environment`. So the same code
runs in production and, under a virtual clock and from one seed, in simulation. No other module
reads a clock or entropy. Random numbers come in named streams, each a function of seed and name, so
that one more draw in one place changes no other stream.
"""

import hashlib
import os
import random
import sys
import time
from collections.abc import Awaitable, Callable, Iterable
from functools import cache, partial
from types import BuiltinFunctionType
from typing import Final, Protocol

import trio

from cluster.core.telemetry.calls import Call
from cluster.net.interface import Transport
from cluster.unix import IS_UNIX

__all__ = ["random_stream"]

_SEED_BYTES: Final = 8

BUGGIFY_RATE: Final = 0.25
"""Probability that an enabled site misbehaves, unless the site sets its own."""


class Clock(Protocol):
    """A clock in seconds; `actors.testing.VirtualClock` is one."""

    def current_time(self) -> float:
        """The time, from an arbitrary start; it never goes back."""


class HostProcessor(Clock, Protocol):
    """The processor of a simulated host; `cluster.net.simulation.processor` has it."""

    async def wait_until_idle(self) -> None:
        """Wait until it has nothing else to do."""


class Environment(Protocol):
    """The clocks, randomness and network of a node or client."""

    @property
    def transport(self) -> Transport:
        """The network."""

    @property
    def is_buggified(self) -> bool:
        """Whether `buggify` can ever be true; code that runs for every frame checks this first."""

    @property
    def checks_invariants(self) -> bool:
        """Whether to assert invariants whose check costs too much for a real node."""

    def now(self) -> float:
        """Return seconds on a clock that never goes back; all deadlines use it."""

    def wall_ms(self) -> int:
        """Return the wall clock in milliseconds since the epoch; it may jump."""

    async def wait_until_idle(self) -> None:
        """Wait until the node has nothing else to do: no task can run, and nothing has arrived."""

    def random(self, name: str) -> random.Random:
        """Return a new generator of a named stream; the same name repeats the same stream."""

    def entropy(self, size: int) -> bytes:
        """Return unpredictable bytes, for secrets and proofs of them."""

    def buggify(self, site: str, rate: float = BUGGIFY_RATE) -> bool:
        """Whether to misbehave at this place, in a way that the protocol allows.

        Always False in production; in simulation, see `BuggifySites`.
        """


class BuggifySites:
    """Unusual but legal behaviour in simulation ("buggify"), which drives it into rare states.

    A site is a place in the product, named by a text, that may do something unusual which the
    protocol allows: close a connection, refuse for overload, resend at once. The sites of a run are
    chosen when it begins; each of them then misbehaves at random, from a random stream of its own.
    One object serves all nodes of a simulation, so it must be used in one thread only.

    Attributes:
        fired: how often each site has misbehaved.
    """

    def __init__(self, seed: int, sites: Iterable[str]) -> None:
        self.fired: Final[dict[str, int]] = {}
        self._streams = {site: random_stream(seed, f"mischief/{site}") for site in sites}

    def happens(self, site: str, rate: float) -> bool:
        """Whether the site misbehaves this time."""
        stream = self._streams.get(site)
        if stream is None or stream.random() >= rate:
            return False
        self.fired[site] = self.fired.get(site, 0) + 1
        return True

    def stop(self) -> None:
        """Stop all misbehaviour from now on."""
        self._streams = {}

    def stop_site(self, site: str) -> None:
        """Let one site behave from now on."""
        self._streams.pop(site, None)


class _Seeded:
    """The common part of real and simulated environments.

    Attributes:
        seed: seed of all random streams.
        transport: the network.
        skew_ms: added to the wall clock; may be changed at any time.
        on_call: takes every call of a client that has ended, in place of reports to nodes.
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
        """Return a new generator of the stream `name`."""
        return random_stream(self.seed, name)

    def buggify(self, site: str, rate: float = BUGGIFY_RATE) -> bool:
        """Whether this site misbehaves now; never without `BuggifySites`."""
        return self._buggify_sites is not None and self._buggify_sites.happens(site, rate)


class MachineClock(trio.abc.Clock):
    """The clock of a node's trio run: the machine's own clock, without any Python code around it.

    A node reads the time some 15 times for each request.
    """

    current_time = staticmethod(
        time.perf_counter
        if not IS_UNIX or isinstance(time.perf_counter, BuiltinFunctionType)
        else partial(time.clock_gettime, time.CLOCK_MONOTONIC)  # a test has frozen the other one
    )

    def start_clock(self) -> None:
        """Do nothing: the machine's clock already runs."""

    def deadline_to_sleep_time(self, deadline: float) -> float:
        """Return the seconds until a deadline."""
        return deadline - self.current_time()


def _wall_clock() -> Callable[[], int]:
    """Return the machine's wall clock in nanoseconds, on Unix even if tests freeze or move it."""
    machine = sys.modules.get("time_machine")
    if not IS_UNIX or (machine is None and "freezegun" not in sys.modules):
        return time.time_ns
    real = machine.escape_hatch.time if machine and machine.escape_hatch.is_travelling() else time
    elapsed_ns = partial(time.clock_gettime_ns, time.CLOCK_MONOTONIC)
    start_ns: int = real.clock_gettime_ns(time.CLOCK_REALTIME) - elapsed_ns()
    return lambda: start_ns + elapsed_ns()


class RealEnvironment(_Seeded):
    """The machine's clocks, and random numbers from the operating system unless a seed is given.

    Args:
        seed: seed of all random streams; None: a new one.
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
    """It comes from the operating system even if a seed is given: numbers from a seed can be
    guessed."""

    def wall_ms(self) -> int:
        """Return the machine's wall clock, plus skew."""
        return self._wall_ns() // 1_000_000 + self.skew_ms

    async def wait_until_idle(self) -> None:
        """Wait until no task can run, and no connection has received anything."""
        await _idle_waiter()()


@cache
def _idle_waiter() -> Callable[[], Awaitable[None]]:
    """Import trio's function that waits for an idle loop. Only busy nodes need it."""
    # `trio.testing` loads pytest if it can, which would stop the node for 0.2 s.
    sys.modules.setdefault("pytest", None)  # type: ignore[arg-type]  # None makes an import fail
    try:
        from trio.testing import wait_all_tasks_blocked  # noqa: PLC0415 - see above
    finally:
        if sys.modules.get("pytest") is None:
            del sys.modules["pytest"]
    return wait_all_tasks_blocked


class SimulatedEnvironment(_Seeded):
    """A virtual clock and a seed; each simulated node has its own, with its own clock error."""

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
        """Return an environment on the same host, whose random streams are others at each call."""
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
        """Wait for the host's processor. Without one, work takes no time: let other tasks run."""
        if self._processor is None:
            await trio.lowlevel.checkpoint()
        else:
            await self._processor.wait_until_idle()


def random_stream(seed: int, name: str) -> random.Random:
    """Return the generator for a seed and name: the same in every process and on every machine."""
    digest = hashlib.blake2b(f"{seed}/{name}".encode(), digest_size=_SEED_BYTES).digest()
    return random.Random(int.from_bytes(digest, "big"))  # noqa: S311 - reproducible on purpose
