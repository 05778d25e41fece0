"""A front door on a simulated network, with probes instead of the actors behind it."""

import random
from contextlib import asynccontextmanager
from functools import partial

import attrs
import trio

from actors import ActorSystem, ChildSpec, MailboxSpec, Overflow, SupervisorSpec
from actors.testing import Probe
from cluster.core.membership.peer_directory import MemberEntry
from cluster.core.messages.operations import (
    ReplicaRead,
    ReplicaWrite,
    Write,
)
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import RingMember
from cluster.environment import SimulatedEnvironment
from cluster.gateway.access.identity_file import Identities
from cluster.gateway.request_gate import RequestGate
from cluster.gateway.websocket.front_door import FrontDoor, FrontDoorOptions
from cluster.net.handshake import dial_handshake
from cluster.net.simulation.network import MemoryNetwork
from cluster.wire.client_messages import FrameHeader
from cluster.wire.codec import Codec
from cluster.wire.formats.limits import FrameLimits
from cluster.wire.handshake import LocalNode, client_hello
from tests.services.context import context_of, gatekeeper_of

NOBODY = FrameHeader(0, 0, 0)
CODEC = Codec("msgpack")
CLIENTS_MAX = 3
ENTRY = MemberEntry("n2", "peer:1", 5, "", 1.0)


def local(address, node_id="n1", boot=1):
    return LocalNode(
        cluster="test",
        node_id=node_id,
        boot=boot,
        virtual_nodes=256,
        replication_factor=3,
        value_max=1000,
        frame_max=1 << 16,
        address=address,
    )


def ring(epoch=1):
    return RingView(epoch, tuple(RingMember(f"n{i}", f"h{i}:1") for i in (1, 2, 3)), 256, 3)


class World:
    """A front door between a network and probes."""

    def __init__(self, identities=None):
        clock = trio.lowlevel.current_clock()
        self.network = MemoryNetwork(clock, random.Random(1), latency_s=(0.001, 0.001))
        self.replicator, self.peers, self.ring_keeper, self.link = (Probe() for _ in range(4))
        self.ordered = Probe()
        self.log = []
        self.stuck = None
        self.bound = []
        environment = SimulatedEnvironment(
            1, self.network.transport("n1"), clock, 1_700_000_000_000
        )
        context = context_of(self.ref, environment, log=self.log, boot=local("").boot)
        self.registry = context.registry
        access_control = gatekeeper_of(context, identities or Identities())
        options = partial(
            FrontDoorOptions,
            bind=lambda: self.bound[-1] if self.bound else "n1:7946",
            local=local,
            limits=FrameLimits(frame_bytes_max=1 << 16),
            access_control=access_control,
            answer=self.answer,
            on_bound=self.bound.append,
            clients_max=CLIENTS_MAX,
        )
        narrow = MailboxSpec(capacity=2, overflow=Overflow.REJECT)
        children = (
            self.ring_keeper.spec("ring_keeper"),
            self.peers.spec("peers"),
            self.link.spec("link"),
            self.ordered.spec("ordered"),
            self.replicator.spec("replicator", narrow),
            ChildSpec("front_door", lambda: FrontDoor(context, options(gate=self.gate))),
        )
        root = SupervisorSpec("", children)
        self.system = ActorSystem("n1", root, rng=random.Random(2))
        self.door = self.system.ref("front_door")
        self.gate = RequestGate(context, access_control.turns)

    def ref(self, name):
        return self.system.ref(name)

    async def answer(self, _principal, topic, arguments, _timeout_s):
        if self.stuck is not None:
            await self.stuck.wait()
        return {"topic": topic, **arguments}

    @asynccontextmanager
    async def dial(self, host, hello, credential=None):
        transport = self.network.transport(host)
        async with transport.dial("n1:7946", timeout_s=1) as connection:
            yield Caller(connection, await dial_handshake(connection, hello, CODEC, 5, credential))
        self.network.kill(host)

    def gauge(self, kind):
        family = next(f for f in self.registry.families() if f.name.endswith("_connections"))
        return family.series[(kind,)].value

    def counter(self, name, *labels):
        families = {each.name: each for each in self.registry.families()}
        return families[f"hypercache_dist_{name}_total"].labels(*labels).value

    def told(self, probe, kind):
        return [message for message in probe.messages if isinstance(message, kind)]


@attrs.frozen
class Caller:
    connection: object
    welcome: object

    async def send(self, *messages, header=NOBODY):
        await self.connection.send(CODEC.encode(header, messages, trio.current_time()))

    def arrive(self, *messages, header=NOBODY):
        """Let a frame arrive at the node at once, before any of its tasks runs."""
        frame = CODEC.encode(header, messages, trio.current_time())
        self.connection.booked(frame)
        self.connection.peer.deliver(frame)

    async def receive(self):
        return CODEC.decode(await self.connection.receive(), trio.current_time()).messages


@asynccontextmanager
async def front_door(identities=None):
    world = World(identities)
    async with trio.open_nursery() as nursery:
        await nursery.start(world.system.run)
        await trio.sleep(0.1)
        yield world
        world.system.stop()


def client(world, session=70, host="client"):
    return world.dial(host, client_hello(session))


def peer(world, boot=5, host="peer"):
    return world.dial(host, local("peer:1", "n2", boot).hello())


def write(request_id, key=b"k"):
    return Write(request_id, 2, trio.current_time() + 1, [key], [b"\x01v"])


def replica_write(round_id):
    return ReplicaWrite(round_id, trio.current_time() + 1, [b"k"], [bytes(17)], [])


def replica_read(round_id):
    return ReplicaRead(round_id, trio.current_time() + 1, [b"k"], [], [])
