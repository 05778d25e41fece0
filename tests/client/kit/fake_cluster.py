"""Fake nodes on a real or simulated network, and their clients."""

import random
from collections.abc import Awaitable, Callable, Iterable
from contextlib import ExitStack, asynccontextmanager
from functools import partial

import pytest
import trio

from actors.testing import run_virtual
from cluster.client import connect
from cluster.client.machine import probing
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import RingMember
from cluster.environment import RealEnvironment, SimulatedEnvironment
from cluster.net.simulation.network import MemoryNetwork
from cluster.net.websocket.transport import WebSocketTransport
from cluster.process.starting import kept_port
from tests.client.kit.fakes import WALL_MS, FakeNode, readings
from tests.client.kit.remote import WORLDS

TEST_TIMEOUT_S = 120.0
NODES = 3

PATIENCE_S = 20.0
"""The timeout of clients that use real sockets; the machine may be busy."""


class Town:
    """Fake nodes on a network, and what a client of them needs."""

    def __init__(self, kind: str, nursery: trio.Nursery, ports: ExitStack, certificates=None):
        self.kind = kind
        self.certificates = certificates
        self._nursery = nursery
        self._kept_ports = ports
        self._scopes: dict[str, trio.CancelScope] = {}
        self.nodes: list[FakeNode] = []
        self.addresses: list[str] = []
        if kind == "memory":
            clock = trio.lowlevel.current_clock()
            self.network = MemoryNetwork(clock, random.Random(3))
            self.environment = SimulatedEnvironment(
                5, self.network.transport("client"), clock, WALL_MS
            )
        else:
            self.environment = RealEnvironment(5, WebSocketTransport(trust=certificates))

    async def build(self, count: int = NODES, **options) -> "Town":
        shared = {"table": {}, "clock": readings(options.get("wall_ms", lambda: WALL_MS))}
        for number in range(1, count + 1):
            self.nodes.append(FakeNode(f"n{number}", 100 + number, **shared, **options))
            self.addresses.append(await self.serve(self.nodes[-1]))
        members = [
            RingMember(node.node_id, address)
            for node, address in zip(self.nodes, self.addresses, strict=True)
        ]
        for node in self.nodes:
            node.ring = RingView(1, tuple(members), 256, 3)
        return self

    async def serve(self, node: FakeNode, address: str | None = None) -> str:
        if self.kind == "memory":
            transport = self.network.transport(node.node_id)
            address = address or f"{node.node_id}:0"
        else:
            transport = WebSocketTransport(certificates=self.certificates)
            address = address or "127.0.0.1:0"
        return await self._nursery.start(self._serve, transport, node, address)

    async def _serve(self, transport, node, address, *, task_status) -> None:
        with trio.CancelScope() as self._scopes[node.node_id]:
            await transport.serve(address, node.serve, task_status=task_status)
        if self.kind != "memory":  # keep the port free until the node comes back
            bound = self.addresses[self.nodes.index(node)]
            self._kept_ports.enter_context(kept_port(bound))

    def stop(self, node: FakeNode) -> None:
        if self.kind == "memory":
            self.network.kill(node.node_id)
        self._scopes[node.node_id].cancel()

    def requests(self, kind) -> list:
        return [m for node in self.nodes for m in node.requests if isinstance(m, kind)]

    def client(self, name: str, **options):
        """Connect a client on a host of its own, with its own random generator."""
        clock = trio.lowlevel.current_clock()
        transport = self.network.transport(name)
        environment = SimulatedEnvironment(sum(name.encode()), transport, clock, WALL_MS)
        return connect(*self.addresses, environment=environment, **options)

    def connect(self, *seeds: str, timeout: float = PATIENCE_S, **options):
        seeds = seeds or tuple(self.addresses[:1])
        if self.kind in WORLDS:
            if self.certificates is not None:
                options = {"tls": self.certificates.files.ca} | options
            return WORLDS[self.kind](*seeds, timeout=timeout, **options)
        return connect(*seeds, environment=self.environment, timeout=timeout, **options)


@asynccontextmanager
async def town_of(kind: str, count: int = NODES, certificates=None, **options):
    with ExitStack() as ports, pytest.MonkeyPatch.context() as patched:
        if kind != "memory":  # else a busy machine could end connections, or make nodes seem far
            patched.setattr(probing, "CLOSE_AFTER_S", TEST_TIMEOUT_S)
            patched.setattr(probing, "NEAR_S", TEST_TIMEOUT_S)
        async with trio.open_nursery() as nursery:
            yield await Town(kind, nursery, ports, certificates).build(count, **options)
            nursery.cancel_scope.cancel()


def run_in(kind: str, check: Callable[[Town], Awaitable[None]], count: int, options: dict) -> None:
    async def run() -> None:
        with trio.fail_after(TEST_TIMEOUT_S):
            async with town_of(kind, count, **options) as town:
                await check(town)

    if kind == "memory":
        run_virtual(run)
    else:
        trio.run(run)


def in_both(count: int = NODES, *, worlds: Iterable[str] = (), **options):
    """Make a test run in virtual time on the simulated network, and over websockets.

    `worlds` are further kinds of clients, which use websockets.
    """

    def decorate(check):
        @pytest.mark.parametrize("kind", ["memory", "websocket", *worlds])
        def test(kind):
            run_in(kind, check, count, options)

        test.__name__ = check.__name__
        return test

    return decorate


LOOPS = ("asyncio", "uvloop")
"""Kinds of clients besides trio whose callers can be cancelled."""

everywhere = partial(in_both, worlds=("asyncio", "threads"))
"""As `in_both`, and with all other kinds of clients."""


def in_time(check):
    """Make a test run in virtual time, in which the nodes' clocks advance."""

    def test():
        run_in("memory", check, NODES, {"wall_ms": wall_ms_now})

    test.__name__ = check.__name__
    return test


def wall_ms_now() -> int:
    return WALL_MS + int(trio.current_time() * 1000)


def mute(_message) -> None:
    """A script that answers nothing."""
