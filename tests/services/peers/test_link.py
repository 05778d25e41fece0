"""The link to a peer, on a simulated network."""

import random
from contextlib import asynccontextmanager

import attrs
import pytest
import trio

from actors import ActorSystem, ChildSpec, SupervisorSpec
from actors.testing import Probe, virtual
from cluster.core.identity.attempts import ATTEMPT_S
from cluster.core.messages.operations import Origin, ReplicaWrite, ReplicaWriteReply
from cluster.core.messages.ordered import OrderedPart
from cluster.core.messages.swim import Ping
from cluster.core.ring.cluster_ids import Introduction
from cluster.environment import SimulatedEnvironment
from cluster.errors import ConnectionLost
from cluster.net.dial_causes import DialCause
from cluster.net.handshake import accept_handshake
from cluster.net.simulation.connection import MemoryConnection
from cluster.net.simulation.network import MemoryNetwork, MemoryTransport
from cluster.services.messages.link import (
    CheckConnection,
    DialNow,
    LinkDown,
    LinkFails,
    LinkIsSelf,
    LinkUp,
    Outgoing,
)
from cluster.services.peers import outbox
from cluster.services.peers.link import (
    REDIAL_MAX_S,
    REDIAL_REFUSED_MAX_S,
    Link,
    LinkOptions,
    weigh,
)
from cluster.services.peers.traffic import Traffic
from cluster.wire.client_messages import FrameHeader, RingRequest
from cluster.wire.codec import Codec
from cluster.wire.formats.limits import FrameLimits
from cluster.wire.handshake import LocalNode, Reject, judge
from cluster.wire.messages import MembersUpdate
from tests.kit.story import story_of
from tests.services.context import context_of

LIMITS = FrameLimits(frame_bytes_max=4096)
PEER = "n2:1"


def local(node_id="n2", boot=7, cluster="test"):
    return LocalNode(
        cluster=cluster,
        node_id=node_id,
        boot=boot,
        virtual_nodes=256,
        replication_factor=3,
        value_max=1000,
        frame_max=4096,
        address=f"{node_id}:1",
    )


class World:
    """A link of n1, a probe instead of its peers, and the host n2 that it dials."""

    def __init__(self):
        clock = trio.lowlevel.current_clock()
        self.network = MemoryNetwork(clock, random.Random(1), latency_s=(0.001, 0.001))
        self.peers, self.log, self.events, self.frames = Probe(), [], [], []
        introducer = Probe(lambda _: Introduction())
        self.dials = 0
        self.outdated = []
        self.answer = judge
        self.there = self.network.transport("n2")
        environment = SimulatedEnvironment(1, self.network.transport("n1"), clock, 0)
        context = context_of(self.ref, environment, log=self.log, events=self.events)
        self.trace = context.trace
        self.traffic = Traffic(context.registry, "peer")
        options = LinkOptions(
            context,
            local("n1", 5).hello(),
            None,
            Codec("msgpack", LIMITS),
            self.traffic,
            lambda boot, reason: self.outdated.append((boot, reason)),
        )
        link = ChildSpec("link", lambda: Link(PEER, self.system.ref("notices"), options))
        root = SupervisorSpec("", (introducer.spec("peers"), self.peers.spec("notices"), link))
        self.system = ActorSystem("n1", root, rng=random.Random(2))
        self.link = self.system.ref("link")

    def ref(self, name):
        return self.system.ref(name)

    async def serve(self, connection):
        self.dials += 1
        _, _, codec = await accept_handshake(
            connection, lambda hello: self.answer(hello, local()), LIMITS
        )
        while True:
            self.frames.append(codec.decode(await connection.receive(), 0.0))

    def send(self, *messages, urgent=False, clock=1):
        self.link.tell(
            Outgoing(FrameHeader(clock=clock, epoch=1, digest=2), list(messages), urgent)
        )

    def told(self, kind):
        return [message for message in self.peers.messages if isinstance(message, kind)]


@asynccontextmanager
async def linked(*, listening=True, answer=judge):
    world = World()
    world.answer = answer
    async with trio.open_nursery() as nursery:
        if listening:
            await nursery.start(world.there.serve, PEER, world.serve)
        await nursery.start(world.system.run)
        yield world, nursery
        world.system.stop()
        nursery.cancel_scope.cancel()


def write(number, size=100):
    return ReplicaWrite(number, 1.0, [b"k"], [bytes(size)], [])


@virtual()
async def test_it_dials_greets_and_says_who_is_there():
    async with linked() as (world, _):
        up = await world.peers.wait_for(lambda m: isinstance(m, LinkUp))
        assert up == LinkUp(PEER, world.link, "n2", 7)


@pytest.mark.parametrize(
    ("messages", "at_once"),
    [
        ([write(1), ReplicaWriteReply(1, 5, [])], True),
        ([attrs.evolve(write(1), origin=Origin.WRITE_BACK)], True),
        ([attrs.evolve(write(1), origin=Origin.HINT)], False),
        ([attrs.evolve(write(1), origin=Origin.REPAIR)], False),
        ([Ping(1, 0, [])], False),
        ([write(1), RingRequest()], False),
    ],
)
@virtual()
async def test_only_requests_and_answers_skip_the_task_of_the_link(monkeypatch, messages, at_once):
    sent, send = [], MemoryConnection.send
    async with linked() as (world, _):
        await trio.sleep(0.1)
        monkeypatch.setattr(MemoryConnection, "send", lambda *args: sent.append(1) or send(*args))
        world.link.hand_over(Outgoing(FrameHeader(clock=1, epoch=1, digest=2), messages))
        assert world.traffic.frames_out.value == at_once
        for number in (2, 3):  # the first must not overtake, the second finds the link idle
            world.link.hand_over(Outgoing(FrameHeader(clock=1, epoch=1, digest=2), [write(number)]))
            await trio.sleep(0.1)
        assert len(sent) == (0 if at_once else 1), "frames that the task has sent"
        arrived = [each for frame in world.frames for each in frame.messages]
        assert [each.round_id for each in arrived[len(messages) :]] == [2, 3]


def part(number, size=100):
    return OrderedPart(16, number, 0, 1, bytes(size))


@virtual()
async def test_lone_parts_leave_at_once_and_are_counted():
    async with linked() as (world, _):
        await trio.sleep(0.1)
        for number in (1, 2):
            world.link.hand_over(part(number))
            assert world.traffic.frames_out.value == number
        await trio.sleep(0.1)
        assert [frame.messages for frame in world.frames] == [[part(1)], [part(2)]]
        assert world.traffic.bytes_out.value > 2 * weigh(part(1)) == 200


@pytest.mark.parametrize("hindrance", [None, "mail", "suspend", "squeeze", "crash"])
@virtual()
async def test_a_part_is_written_without_a_message_only_while_the_link_is_idle(hindrance):
    async with linked() as (world, _):
        await trio.sleep(0.1)
        [up] = world.told(LinkUp)
        if hindrance == "mail":
            world.send(write(1))
        elif hindrance == "crash":
            world.system.crash("link")
            await trio.sleep(5)
        elif hindrance:
            getattr(world.system, hindrance)("link")
        assert up.write_part(part(1)) is (hindrance is None)
        await trio.sleep(0.1)
        assert ([part(1)] in [frame.messages for frame in world.frames]) is (hindrance is None)


@virtual()
async def test_the_link_sends_the_rest_of_a_part_that_was_written_without_a_message(monkeypatch):
    flushes = []

    async def flush(_):
        flushes.append(1)
        monkeypatch.undo()

    async with linked() as (world, _):
        await trio.sleep(0.1)
        monkeypatch.setattr(MemoryConnection, "has_unsent", True)
        monkeypatch.setattr(MemoryConnection, "flush", flush)
        assert world.told(LinkUp)[0].write_part(part(1))
        await trio.sleep(0.1)
        assert flushes == [1]


@pytest.mark.parametrize("urgent", [False, True])
@pytest.mark.parametrize("way", ["tell", "hand_over"])
@virtual()
async def test_a_lone_part_overtakes_no_message(way, urgent):
    async with linked() as (world, _):
        await trio.sleep(0.1)
        send = getattr(world.link, way)
        send(Outgoing(FrameHeader(clock=1, epoch=1, digest=2), [RingRequest()], urgent))
        send(part(1))
        await trio.sleep(0.1)
        arrived = [each for frame in world.frames for each in frame.messages]
        assert arrived == [RingRequest(), part(1)]


@virtual()
async def test_a_lone_part_waits_for_room_in_the_connection(monkeypatch):
    async with linked() as (world, _):
        await trio.sleep(0.1)
        monkeypatch.setattr(MemoryConnection, "send_now", lambda *_: False)
        world.link.hand_over(part(1))
        monkeypatch.undo()
        world.link.hand_over(part(2))
        await trio.sleep(0.1)
        assert [each for frame in world.frames for each in frame.messages] == [part(1), part(2)]


@pytest.mark.parametrize(("listening", "size"), [(False, 100), (True, LIMITS.frame_bytes_max)])
@virtual()
async def test_a_lone_part_without_a_connection_or_over_the_limit_is_dropped(listening, size):
    async with linked(listening=listening) as (world, _):
        await trio.sleep(0.1)
        world.link.hand_over(part(1, size))
        await trio.sleep(0.1)
        assert (world.traffic.dropped.value, world.frames) == (1, [])


@virtual()
async def test_queued_messages_are_sent_in_one_frame_with_urgent_ones_first():
    async with linked() as (world, _):
        await world.peers.wait_count(1)
        world.send(write(1), write(2))
        world.send(write(3), clock=2)
        world.send(RingRequest(), urgent=True, clock=0)
        await trio.sleep(0.1)
        [frame] = world.frames
        assert frame.header == FrameHeader(clock=2, epoch=1, digest=2)
        assert frame.messages[0] == RingRequest()
        assert [each.round_id for each in frame.messages[1:]] == [1, 2, 3]


@virtual()
async def test_a_large_ordered_message_waits_only_once():
    """A copy of a message that still waits is dropped. Each has two parts with its checksum."""

    def send(checksum):
        parts = [OrderedPart(16, checksum, index, 2, b"part") for index in range(2)]
        world.link.tell(Outgoing(FrameHeader(clock=0, epoch=0, digest=0), parts, has_parts=True))

    async with linked() as (world, _):
        await world.peers.wait_count(1)
        for checksum in (1, 1, 2):
            send(checksum)
        await trio.sleep(0.1)
        send(1)  # the earlier copy has left, and may be lost
        await trio.sleep(0.1)
        sent = [each.checksum for frame in world.frames for each in frame.messages]
        assert sent == [1, 1, 2, 2, 1, 1]


@pytest.mark.slow
@virtual()
async def test_data_for_a_slow_peer_is_dropped_while_the_outbox_is_full(monkeypatch):
    monkeypatch.setattr(outbox, "SLICE_BYTES", 1000)
    monkeypatch.setattr(outbox, "BACKLOG_BYTES_MAX", 10_000)
    send = MemoryConnection.send

    async def send_slowly(connection, frame):
        await trio.sleep(1)
        await send(connection, frame)

    async with linked() as (world, _):
        await world.peers.wait_count(1)
        monkeypatch.setattr(MemoryConnection, "send", send_slowly)
        monkeypatch.setattr(MemoryConnection, "send_now", lambda *_: False)
        for number in range(200):  # four times as many as the peer takes
            world.send(write(number, 900))
            await trio.sleep(0.25)
        world.send(*[write(number, 900) for number in range(200, 205)])
        await trio.sleep(1)
        world.send(RingRequest(), urgent=True)
        await trio.sleep(25)
        world.send(write(999, 900))
        await trio.sleep(2)
        arrived = [each for frame in world.frames for each in frame.messages]
        assert RingRequest() in arrived
        assert arrived[-1].round_id == 999
        assert len(arrived) + world.traffic.overflowed.value == 207, "206 writes and the request"
        assert len(arrived) < 80


@virtual()
async def test_more_than_a_frame_holds_leaves_in_several_in_order():
    async with linked() as (world, _):
        await world.peers.wait_count(1)
        world.send(*[write(number, 1000) for number in range(10)])
        await trio.sleep(0.1)
        assert len(world.frames) == 4
        sent = [each.round_id for frame in world.frames for each in frame.messages]
        assert sent == list(range(10))


@virtual()
async def test_a_message_larger_than_a_frame_is_dropped_and_the_link_stays():
    async with linked() as (world, _):
        await world.peers.wait_count(1)
        world.send(write(1), write(2, 5000), write(3))
        await trio.sleep(0.1)
        assert [each.round_id for each in world.frames[0].messages] == [1, 3]
        assert world.traffic.dropped.value == 1
        [(level, text)] = world.log
        assert level == "error"
        assert "a ReplicaWrite for n2:1 is dropped" in text
        assert world.told(LinkDown) == []


@virtual()
async def test_without_a_connection_messages_are_dropped_and_counted():
    async with linked(listening=False) as (world, _):
        await trio.sleep(1)
        world.send(write(1), write(2))
        await trio.sleep(0.1)
        assert world.traffic.dropped.value == 2


@pytest.mark.slow
@virtual()
async def test_it_dials_until_somebody_is_there_at_most_so_often():
    async with linked(listening=False) as (world, nursery):
        await trio.sleep(60)
        [failing] = world.peers.messages
        assert isinstance(failing, LinkFails), "nothing was up, so nothing is down"
        assert failing.cause == "not_listening"
        [(level, text)] = world.log
        assert level == "warning", "once"
        assert f"no node answers at {PEER}: {failing.reason}" in text
        await nursery.start(world.there.serve, PEER, world.serve)
        await world.peers.wait_for(lambda m: isinstance(m, LinkUp), timeout_s=2 * REDIAL_MAX_S)


@pytest.mark.slow
@virtual()
async def test_the_end_of_the_connection_is_told_and_it_dials_again():
    async with linked() as (world, _):
        await world.peers.wait_count(1)
        world.network.kill("n2")
        down = await world.peers.wait_for(lambda m: isinstance(m, LinkDown))
        assert down.address == PEER
        assert "the other side is gone" in down.reason


@pytest.mark.slow
@virtual()
async def test_a_refusal_is_logged_once_however_often_it_is_repeated():
    def refuse(hello, mine):
        return Reject("not today")

    async with linked(answer=refuse) as (world, _):
        await trio.sleep(600)
        assert 1 < world.dials / (600 / REDIAL_REFUSED_MAX_S) < 3, "pauses are half the longest"
        [(level, text)] = world.log
        assert (level, "not today" in text) == ("warning", True)
        [failing] = world.peers.messages
        assert "not today" in failing.reason
        world.answer = judge
        world.link.tell_control(DialNow())
        await world.peers.wait_for(lambda m: isinstance(m, LinkUp), timeout_s=0.1)
        assert world.log[1:] == [("info", f"{PEER} answers, and accepts this node")]


@pytest.mark.slow
@virtual()
async def test_a_wrong_secret_does_not_use_up_the_attempts_of_its_address(monkeypatch):
    monkeypatch.setattr(Link, "_cause_of", lambda *_: DialCause.SECRET)
    async with linked(answer=lambda *_: Reject("unknown")) as (world, _):
        await trio.sleep(600)
        assert 10 < world.dials < 600 / ATTEMPT_S


@virtual()
async def test_a_node_that_turns_out_to_be_this_one_is_dialled_no_more():
    def myself(hello, mine):
        return Reject("that is me", myself=True)

    async with linked(answer=myself) as (world, _):
        assert await world.peers.wait_count(1) == [LinkIsSelf(PEER)]
        await trio.sleep(60)
        assert world.dials == 1


@virtual()
async def test_a_peer_that_knows_a_later_boot_of_this_node_is_told_of():
    def later(hello, mine):
        return judge(hello, mine, known_boot=hello.boot + 1)

    async with linked(answer=later) as (world, _):
        await trio.sleep(0.5)
        boot, reason = world.outdated[0]
        assert boot == 6, "one more than the boot of n1"
        assert "knows node n1 in boot 0000000000000006, later than its 0000000000000005" in reason
        assert world.told(LinkUp) == []


@virtual()
async def test_a_refusal_after_a_silence_and_its_end_are_in_log_events_and_story():
    async with linked(listening=False) as (world, nursery):
        await trio.sleep(10)
        world.answer = lambda *_: Reject("not today")
        await nursery.start(world.there.serve, PEER, world.serve)
        await trio.sleep(10)
        world.answer = judge
        await trio.sleep(REDIAL_REFUSED_MAX_S + 1)
        _, refused, accepted = (text for _, text in world.log)
        assert "not today" in refused
        assert world.events == [("link", "n1", refused), ("link", "n1", accepted)]
        assert [(each.code, *each.peers) for each in story_of(world.trace)] == [
            ("fails_the_handshake_with", PEER),
            ("completes_the_handshake_with", PEER),
        ]


@virtual()
async def test_link_down_is_not_lost_to_a_full_mailbox():
    async with linked() as (world, _):
        await world.peers.wait_count(1)
        world.system.suspend("notices")
        await trio.sleep(0.1)
        while world.system.ref("notices").tell("filler"):
            pass
        world.network.kill("n2")
        await trio.sleep(0.1)
        world.system.resume("notices")
        await world.peers.wait_for(lambda m: isinstance(m, LinkDown))


@virtual()
async def test_after_a_crash_it_says_that_it_was_down():
    async with linked() as (world, _):
        await world.peers.wait_count(1)
        world.system._cells["/n1/link"].current.crash(RuntimeError("planted"))
        await world.peers.wait_count(3)
        assert [type(each) for each in world.peers.messages] == [LinkUp, LinkDown, LinkUp]


@virtual()
async def test_a_dial_that_fails_in_any_way_is_repeated_and_told_once(monkeypatch):
    dial = MemoryTransport.dial

    def fails(self, address, *, timeout_s):
        if trio.current_time() < 60:
            raise RuntimeError("can't start new thread")
        return dial(self, address, timeout_s=timeout_s)

    monkeypatch.setattr(MemoryTransport, "dial", fails)
    async with linked() as (world, _):
        await trio.sleep(50)
        text = f"cannot connect to {PEER}: RuntimeError: can't start new thread"
        assert world.log == [("error", text)]
        assert world.events == [("link", "n1", text)]
        assert world.peers.messages == [LinkFails(PEER, text)]
        await trio.sleep(20)
        assert len(world.told(LinkUp)) == 1


@virtual()
async def test_a_frame_on_our_link_is_ignored_with_a_warning():
    async with linked() as (world, _):
        await world.peers.wait_count(1)
        [there] = world.there._ends.values()
        await there.send(
            Codec("msgpack").encode(FrameHeader(clock=0, epoch=0, digest=0), [RingRequest()], 0.0)
        )
        await trio.sleep(0.1)
        assert world.log == [("warning", "n2:1 sent a frame on our link: ignored")]
        world.send(write(1))
        await trio.sleep(0.1)
        assert len(world.frames) == 1


@virtual()
async def test_stopping_it_closes_the_connection():
    world = World()
    async with trio.open_nursery() as nursery:
        await nursery.start(world.there.serve, PEER, world.serve)
        async with trio.open_nursery() as inner:
            await inner.start(world.system.run)
            await world.peers.wait_count(1)
            [there] = world.there._ends.values()
            world.system.stop()
        with pytest.raises(ConnectionLost):
            await there.receive()
        nursery.cancel_scope.cancel()


def test_the_weight_of_a_message_is_that_of_its_records():
    header = FrameHeader(clock=0, epoch=0, digest=0)
    assert weigh(Outgoing(header, [write(1, 500), write(2, 20)])) == 520
    assert weigh(Outgoing(header, [MembersUpdate([])])) == 0
    assert weigh(object()) == 0


@pytest.mark.parametrize(("fault", "replaced"), [("blackhole", 1), ("clog", 0), ("cut", 0)])
@virtual()
async def test_a_connection_is_replaced_only_if_a_new_one_works_and_it_does_not(fault, replaced):
    async with linked() as (world, _):
        await trio.sleep(1)
        active = getattr(world.network.faults, fault)("n1", "n2")
        for _ in range(20):
            world.link.tell(CheckConnection())
            await trio.sleep(0.5)
        active.stop()
        await trio.sleep(5)
        assert world.traffic.replaced.value == len(world.told(LinkDown)) == replaced
        assert len(world.told(LinkUp)) == 1 + replaced
        assert world.dials <= 3


@virtual()
async def test_checks_of_a_working_connection_dial_nothing():
    async with linked() as (world, _):
        for _ in range(10):
            await trio.sleep(2)
            world.link.tell(CheckConnection())
        assert world.dials == 1
