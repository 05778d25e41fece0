"""A node without a cluster: fake actors that answer the gateway from plain data."""

import random
from contextlib import asynccontextmanager

import attrs
import trio

from actors import ActorSystem, Behaviour, ChildSpec, SupervisorSpec
from cluster.config import Config
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import RingMember
from cluster.core.storage.scanning import largest, scan
from cluster.core.storage.table import RecordTable
from cluster.core.telemetry.events import EventLog
from cluster.core.telemetry.hot_keys import HotKey
from cluster.core.telemetry.slow_requests import SlowRequest
from cluster.environment import SimulatedEnvironment
from cluster.gateway.access.identity_file import Identities
from cluster.management.control.api import ControlApi
from cluster.redis.messages import GetQueues, ListDatabases
from cluster.services.messages.front_door import (
    ConnectedClient,
    GetClientAddresses,
    GetClients,
    GetHotKeys,
)
from cluster.services.messages.hint_queue import GetHints, HintStatus, WaitDrained
from cluster.services.messages.peers import GetUnreachable, MembersChanged, MemberStatus
from cluster.services.messages.replicator import (
    Eviction,
    EvictionPage,
    FindLargeKeys,
    GetDigests,
    GetEvictions,
    GetRecord,
    GetRecovery,
    GetReplicatorStatistics,
    GetSlowRequests,
    LargeKeys,
    RecordPage,
    RecoveryStatus,
    ScanKeys,
)
from cluster.services.messages.republish import Republish
from cluster.services.messages.ring_keeper import GetRing, RingStatus
from cluster.services.node_context import NodeContext
from tests.core.anti_entropy.digests import fold
from tests.services.context import OPTIONAL, context_of, gatekeeper_of

WALL_MS = 1_700_000_000_000


def slow_request(key, took_s):
    return SlowRequest(
        took_s=took_s,
        at_ms=WALL_MS,
        op="get",
        level="QUORUM",
        outcome="ok",
        chain=0x1F,
        keys=(key,),
        key_count=1,
    )


@attrs.define
class World:
    """The answers of the fake actors; tests change them."""

    ring: RingStatus
    members: tuple
    table: RecordTable
    wall_ms: int = WALL_MS
    mute: bool = False
    broken: bool = False
    slice_s: float = 0.0
    """How long the replicator takes for each slice of a search for large keys."""
    silent: tuple = ()
    recovery: RecoveryStatus = attrs.field(factory=lambda: RecoveryStatus(0, 256, {}))
    waited_for: list = attrs.field(factory=list)
    drained: trio.Event = attrs.field(factory=trio.Event)


class RingKeeper(Behaviour):
    def __init__(self, world):
        self.world = world

    def receive(self, ctx, message):
        assert isinstance(message, GetRing)
        if self.world.mute:
            ctx.take_reply()
        elif self.world.broken:
            raise RuntimeError("planted")
        else:
            ctx.reply(self.world.ring)


class Peers(Behaviour):
    def __init__(self, world):
        self.world = world

    def receive(self, ctx, message):
        if isinstance(message, Republish):
            message.to.tell_control(MembersChanged(self.world.members, ()))
            return
        ctx.reply(self.world.silent if isinstance(message, GetUnreachable) else self.world.members)


class Ordered(Behaviour):
    """No ordered database has been used."""

    def receive(self, ctx, message):
        assert isinstance(message, ListDatabases | GetQueues)
        ctx.reply({} if isinstance(message, ListDatabases) else [])


class Replicator(Behaviour):
    def __init__(self, world):
        self.world = world

    def receive(self, ctx, message):
        table = self.world.table
        match message:
            case GetRecord():
                ctx.reply(table.get(message.key))
            case ScanKeys():
                try:
                    page = scan(table, message.cursor, message.limit, message.prefix, message.part)
                except ValueError as error:
                    ctx.fail(error)
                else:
                    ctx.reply(RecordPage(page.keys, page.cursor))
            case GetDigests():
                fold(table)
                digests = table.digests
                if message.partition is None:
                    ctx.reply([digests.root(each) for each in range(table.partitions)])
                else:
                    rows = [digests.leaves(message.partition, each) for each in range(16)]
                    ctx.reply([leaf for row in rows for leaf in row])
            case GetEvictions():
                ctx.reply(
                    EvictionPage([Eviction(key, bytes(16), 1.0) for key in (b"own:k", b"k")], 2)
                )
            case GetRecovery():
                ctx.reply(self.world.recovery)
            case GetReplicatorStatistics():
                held = attrs.asdict(table.statistics())
                counts = {f"records_{name}": count for name, count in held.items()}
                counts |= {"records_held_bytes": 7 + 128 * len(table), "records_marker_bytes": 0}
                counts |= {
                    "records_protected_bytes": 0,
                    "row_bytes_max": 0,
                    "is_limited_by_disk": 0,
                }
                counts["protected_bytes_max"] = 0
                ctx.reply({**counts, "records": len(table), "records_bytes": 7, "requests": 3})
            case GetSlowRequests():
                ctx.reply([slow_request(b"own:k", 0.2), slow_request(b"k", 0.1)])
            case FindLargeKeys():
                self.find_large(ctx, message)

    def find_large(self, ctx, message):
        limits = message.limit, self.world.wall_ms, message.over
        found = largest(self.world.table, message.partition, *limits)
        ctx.start_task(self.answer_later, ctx.take_reply(), LargeKeys(*found), name="large")

    async def answer_later(self, reply, found):
        await trio.sleep(self.world.slice_s)
        reply.send(found)


class FrontDoor(Behaviour):
    def receive(self, ctx, message):
        match message:
            case GetHotKeys():
                ctx.reply([HotKey(b"own:k", 5.0, 1.0), HotKey(b"\xff", 2.0, 0.0)])
            case GetClientAddresses():
                ctx.reply({})
            case GetClients():
                ctx.reply([ConnectedClient("10.0.0.7:4711", "web", 61.25, 2)])


class HintQueue(Behaviour):
    def __init__(self, world):
        self.world = world

    def receive(self, ctx, message):
        match message:
            case GetHints():
                ctx.reply(HintStatus(3, 700, 1.5, {"n2": 1, "n3": 2}))
            case WaitDrained():
                self.world.waited_for.append(message.node_id)
                ctx.reply(None)


class FakeEnvironment(SimulatedEnvironment):
    """An environment whose wall clock the test sets."""

    def __init__(self, world):
        super().__init__(1, None, trio.lowlevel.current_clock(), 0)
        self.world = world

    def wall_ms(self):
        return self.world.wall_ms


@attrs.frozen
class FakeNode:
    world: World
    system: ActorSystem
    control: ControlApi
    context: NodeContext
    config: Config

    @property
    def registry(self):
        return self.context.registry


def ring_view(*ids, epoch=1):
    members = tuple(RingMember(each, f"{each}.example:7946") for each in ids)
    return RingView(epoch=epoch, members=members, virtual_nodes=256, replication_factor=3)


def member(node_id, state="alive", boot=5):
    return MemberStatus(node_id, f"{node_id}.example:7946", state, boot, "", 1.0, 0)


@asynccontextmanager
async def fake_node(children=lambda _: (), identities=None, **options):
    """Run a fake node n1.

    `children` returns the specs of further actors; its argument is a list that will hold the node.
    """
    world = World(
        ring=RingStatus(view=ring_view("n1", "n2", "n3"), expected=3, known=3, conflict=""),
        members=(member("n1"), member("n2"), member("n3", "unreachable")),
        table=RecordTable(256),
    )
    config = Config(node_id="n1", virtual_nodes=256, request_timeout_s=30.0, **options)
    specs = [
        ChildSpec("ring_keeper", lambda: RingKeeper(world)),
        ChildSpec("peers", lambda: Peers(world)),
        ChildSpec("replicator", lambda: Replicator(world)),
        ChildSpec("hint_queue", lambda: HintQueue(world)),
        ChildSpec("front_door", FrontDoor),
        ChildSpec("ordered", Ordered),
    ]
    made = []
    root = SupervisorSpec("", (*specs, *children(made)))
    system = ActorSystem("n1", root, rng=random.Random(1))
    names = {spec.name for spec in root.children}
    absent = [name for name in OPTIONAL if name not in names]
    context = context_of(system.ref, FakeEnvironment(world), absent=absent)
    control = ControlApi(
        context,
        config,
        system,
        EventLog(),
        end=world.drained.set,
        access_control=gatekeeper_of(context, identities or Identities()),
        http_address="127.0.0.1:8946",
    )
    node = FakeNode(world, system, control, context, config)
    made.append(node)
    async with trio.open_nursery() as nursery:
        await nursery.start(system.run)
        yield node
        system.stop()
