"""Networks with the same interface: loopback websockets, plain and with faults, and simulated
ones.
"""

import functools
import random
import shutil
import tempfile
import weakref
from collections.abc import Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import trio

from actors.testing import run_virtual
from cluster.net.interface import ConnectionLimits, Transport
from cluster.net.simulation.fault_rules import FaultTable
from cluster.net.simulation.faulty_transport import FaultyTransport
from cluster.net.simulation.network import MemoryNetwork
from cluster.net.tls.certificates import Certificates
from cluster.net.websocket.transport import LinkTransport, WebSocketTransport
from docs.examples.plugins.unix_sockets import UnixSockets
from tests.kit.certificates import local_files
from tests.kit.transports import Wrapped

LIMITS = ConnectionLimits(
    frame_bytes_max=1024 * 1024, connections_max=8, handshakes_max=4, handshake_timeout_s=30.0
)
TEST_TIMEOUT_S = 60.0
DIAL_S = 30.0
"""Only a dial that hangs takes this long, even on a busy machine."""


class World:
    """The transports of a server and a client, and the errors that the server's handlers have
    raised.
    """

    server: Transport
    client: Transport
    bind: str
    nowhere: str
    unresolvable: str

    def __init__(self) -> None:
        self.errors: list[tuple[str, Exception]] = []

    def on_error(self, remote: str, error: Exception) -> None:
        self.errors.append((remote, error))

    async def next_error(self) -> Exception:
        """Return the next error of a handler; the other side may have heard of it before."""
        while not self.errors:  # noqa: ASYNC110 - it tells nobody
            await trio.sleep(0.005)
        return self.errors.pop()[1]

    def small_server(self, frame_bytes_max: int) -> None:
        raise NotImplementedError


class WebSocketWorld(World):
    certificates: Certificates | None = None
    streams = None

    def __init__(self) -> None:
        super().__init__()
        self.server = self.serving(LIMITS)
        self.client = WebSocketTransport(LIMITS, trust=self.certificates, streams=self.streams)
        self.bind = "127.0.0.1:0"
        self.nowhere = "127.0.0.1:1"
        self.unresolvable = "no-such-host.invalid:7946"

    def small_server(self, frame_bytes_max: int) -> None:
        self.server = self.serving(ConnectionLimits(frame_bytes_max=frame_bytes_max))

    def serving(self, limits: ConnectionLimits) -> WebSocketTransport:
        return WebSocketTransport(
            limits, on_error=self.on_error, certificates=self.certificates, streams=self.streams
        )


class LinkWorld(WebSocketWorld):
    """A world whose client is a node."""

    def __init__(self) -> None:
        super().__init__()
        self.client = LinkTransport(LIMITS, trust=self.certificates, streams=self.streams)


class EncryptedWorld(WebSocketWorld):
    """A world in which both sides have certificates."""

    def __init__(self) -> None:
        self.certificates = Certificates(local_files(), "required")
        super().__init__()


class EncryptedLinkWorld(EncryptedWorld, LinkWorld):
    """A world of two nodes with certificates."""


class PluggedWorld(WebSocketWorld):
    """A world with a transport from outside the package."""

    plugin = UnixSockets

    def __init__(self) -> None:
        self.folder = Path(tempfile.mkdtemp())
        weakref.finalize(self, shutil.rmtree, self.folder)
        self.streams = self.plugin(self.folder)
        super().__init__()
        self.unresolvable = "long-name." * 20 + "invalid:1"


class RelayedWorld(PluggedWorld, LinkWorld):
    """A world of two nodes whose streams are no sockets."""

    plugin = Wrapped


class EncryptedRelayedWorld(PluggedWorld, EncryptedWorld):
    """A world with TLS over such streams."""

    plugin = Wrapped


class FaultyWorld(WebSocketWorld):
    """A world whose client can have faults; at first `faults` is empty."""

    def __init__(self) -> None:
        super().__init__()
        self.faults = FaultTable()
        self.client = faulty(self.client, self.faults)


def faulty(inner: Transport, faults: FaultTable) -> FaultyTransport:
    """Put faults on the client's transport; they call the server "server"."""
    return FaultyTransport(
        inner, "client", faults, lambda _: "server", random.Random(1), limits=LIMITS
    )


class MemoryWorld(World):
    def __init__(self, seed: int = 1) -> None:
        super().__init__()
        self.network = MemoryNetwork(trio.lowlevel.current_clock(), random.Random(seed))
        self.server = self.network.transport("server", LIMITS, on_error=self.on_error)
        self.client = self.network.transport("client", LIMITS)
        self.bind = "server:0"
        self.nowhere = "server:9"
        self.unresolvable = "no-such-host:7946"

    def small_server(self, frame_bytes_max: int) -> None:
        self.network.kill("server")
        limits = ConnectionLimits(frame_bytes_max=frame_bytes_max)
        self.server = self.network.transport("server", limits, on_error=self.on_error)


KINDS = {
    "websocket": WebSocketWorld,
    "link": LinkWorld,
    "encrypted": EncryptedWorld,
    "encrypted link": EncryptedLinkWorld,
    "plugged": PluggedWorld,
    "relayed": RelayedWorld,
    "encrypted relayed": EncryptedRelayedWorld,
    "faulty": FaultyWorld,
    "memory": MemoryWorld,
}


def run_in(kind: str, check: Callable[..., Awaitable[None]], *args: object) -> None:
    """Run `check(world, *args)`: websockets in real time, the simulated network in virtual time."""

    async def run() -> None:
        with trio.fail_after(TEST_TIMEOUT_S):
            await check(KINDS[kind](), *args)

    if kind == "memory":
        run_virtual(run)
    else:
        trio.run(run)


async def start(nursery: trio.Nursery, world: World, handler: object) -> str:
    """Serve `handler` and return the bound address."""
    address: str = await nursery.start(functools.partial(world.server.serve, world.bind, handler))
    return address


@asynccontextmanager
async def serving(world: World, handler: object):
    """Serve `handler` for the length of a block, which gets the bound address."""
    async with trio.open_nursery() as nursery:
        yield await start(nursery, world, handler)
        nursery.cancel_scope.cancel()


@asynccontextmanager
async def connected(world: World, handler: object):
    """Serve `handler` for the length of a block, which gets the client's connection to it."""
    async with (
        serving(world, handler) as address,
        world.client.dial(address, timeout_s=DIAL_S) as connection,
    ):
        yield connection


async def echo(connection: object) -> None:
    while True:
        await connection.send(await connection.receive())


async def never(_connection: object) -> None:
    await trio.sleep_forever()


async def hold(world, address, task_status):
    async with world.client.dial(address, timeout_s=DIAL_S) as connection:
        task_status.started(connection)
        await trio.sleep_forever()
