"""The writer of a client's connection: its output, number of frames, and own answers."""

import random
from contextlib import asynccontextmanager

import pytest
import trio

from actors import ActorSystem, ChildSpec, MailboxSpec, Restart, SupervisorSpec
from actors.testing import virtual
from cluster.core.messages.operations import (
    Failure,
    FailureCode,
    FailureDetail,
    ReadReply,
    Refused,
    TouchReply,
    WriteReply,
)
from cluster.core.scheduling.usage import InFlight, Quota, Usage
from cluster.core.telemetry.metrics import Registry
from cluster.environment import SimulatedEnvironment
from cluster.errors import (
    ConnectionLost,
    InternalError,
    InvalidKey,
    InvalidValue,
    Overloaded,
    Timeout,
    Unavailable,
)
from cluster.gateway.scheduling.buffer_limit import LEAST_S, KeptBytes
from cluster.gateway.websocket import client_writer as writer_module
from cluster.gateway.websocket.client_writer import (
    CONTROL_MAX,
    REPLIES_BYTES,
    ClientWriter,
    HangUp,
    SendRing,
    UnreadReplies,
    weigh,
)
from cluster.services.messages.front_door import CloseSlowClient, Replies
from cluster.services.peers.traffic import Traffic
from cluster.wire.client_messages import FrameHeader, RingState
from cluster.wire.codec import Codec
from cluster.wire.control import ControlReply, ControlRequest
from cluster.wire.formats.limits import FrameLimits

CODEC = Codec("msgpack", FrameLimits(frame_bytes_max=4096))
HEADER = FrameHeader(7, 1, 2)


class FakeConnection:
    """A connection that keeps all sent frames.

    While `taken` is not set, its client reads nothing.
    """

    remote = "client:1"
    has_unsent = False

    def __init__(self):
        self.frames = []
        self.lost = False
        self.closed = None
        self.taken = trio.Event()
        self.taken.set()

    def send_now(self, frame):
        takes = self.taken.is_set() and not self.lost
        if takes:
            self.frames.append(CODEC.decode(frame, 0.0))
        return takes

    async def send(self, frame):
        await trio.lowlevel.checkpoint()
        if self.lost:
            raise ConnectionLost("gone")
        await self.taken.wait()
        self.frames.append(CODEC.decode(frame, 0.0))

    async def flush(self):
        await trio.lowlevel.checkpoint()
        if self.lost:
            raise ConnectionLost("gone")

    async def aclose(self, reason="", code=1000):
        self.lost = True
        self.closed = (code, reason)


class World:
    """A writer with its connection. Control requests are answered only while `gate` is set."""

    def __init__(self):
        self.connection = FakeConnection()
        self.traffic = Traffic(Registry(), "client")
        self.gate = trio.Event()
        self.gate.set()
        self.asked, self.cut_off = [], []
        self.flight = InFlight(Usage(Quota()))
        self.kept, self.keep = [], self.keeping
        self.budget = KeptBytes(0, lambda: 600_000)
        unread = UnreadReplies(self.budget, "web")
        clock = trio.lowlevel.current_clock()
        environment = SimulatedEnvironment(1, None, clock, 0)
        spec = ChildSpec(
            "session",
            lambda: ClientWriter(
                self.connection,
                CODEC,
                environment,
                self.traffic,
                self.answer,
                on_cut_off=lambda remote, reason: self.cut_off.append((remote, reason)),
                flight=self.flight,
                keep=self.keep,
                unread=unread,
            ),
            restart=Restart.TEMPORARY,
            mailbox=MailboxSpec(weigh=unread.weigh),
        )
        self.system = ActorSystem("n1", SupervisorSpec("", (spec,)), rng=random.Random(1))
        self.client_writer = self.system.ref("session")

    @asynccontextmanager
    async def keeping(self, size_bytes):
        with trio.CancelScope() as scope:
            self.kept.append(size_bytes)
            try:
                yield scope
            finally:
                self.kept.remove(size_bytes)

    async def answer(self, topic, arguments, timeout_s):
        self.asked.append((topic, arguments, timeout_s))
        await self.gate.wait()
        error = ERRORS.get(topic)
        if error is not None:
            raise error
        return BODIES.get(topic, {"topic": topic})

    def ask(self, request_id, topic, **arguments):
        deadline = trio.current_time() + 2
        self.client_writer.tell(ControlRequest(request_id, deadline, topic, arguments))

    @property
    def messages(self):
        return [message for frame in self.connection.frames for message in frame.messages]


ERRORS = {
    "bad value": InvalidValue("no such topic"),
    "bad key": InvalidKey("no key"),
    "slow": Timeout("no answer"),
    "needed": Unavailable("n1 is needed"),
    "busy": Overloaded("full", 0.25),
    "broken": InternalError("crashed"),
}
BODIES = {"huge": ["x" * 5000], "strange": object()}


@asynccontextmanager
async def client_writer():
    world = World()
    async with trio.open_nursery() as nursery:
        await nursery.start(world.system.run)
        yield world
        world.system.stop()


def reply(request_id):
    return WriteReply(request_id, bytes(16), [], [], 3, 2)


@virtual()
async def test_replies_that_wait_leave_in_one_frame_with_the_last_header():
    async with client_writer() as world:
        world.client_writer.tell(Replies(FrameHeader(5, 1, 2), [reply(1), reply(2)]))
        world.client_writer.tell(Replies(HEADER, [reply(3)]))
        await trio.sleep(0.1)
        [frame] = world.connection.frames
        assert frame.header == HEADER
        assert frame.messages == [reply(1), reply(2), reply(3)]


@virtual()
async def test_more_than_a_frame_leaves_in_several_in_order():
    async with client_writer() as world:
        replies = [ReadReply(number, [bytes(1000)], [], 3, 2) for number in range(9)]
        world.client_writer.tell(Replies(HEADER, replies))
        await trio.sleep(0.1)
        assert len(world.connection.frames) == 3
        assert world.messages == replies


@virtual()
async def test_a_reply_that_no_frame_can_carry_is_refused_and_the_others_leave():
    async with client_writer() as world:
        read = ReadReply(2, [bytes(5000)], [], 3, 2)
        written = WriteReply(3, bytes(16), [(n, bytes(16)) for n in range(300)], [], 3, 2)
        world.client_writer.tell(Replies(HEADER, [reply(1), read, written, reply(4)]))
        await trio.sleep(0.1)
        first, second, third, last = world.messages
        assert (first, last) == (reply(1), reply(4))
        assert (second.request_id, second.code) == (2, FailureCode.OVERLOADED)
        assert (third.request_id, third.code) == (3, FailureCode.INTERNAL), "it may be executed"


@virtual()
async def test_control_requests_are_answered_beside_the_data():
    async with client_writer() as world:
        world.gate = trio.Event()
        world.ask(1, "status", key="k")
        world.client_writer.tell(Replies(HEADER, [reply(2)]))
        await trio.sleep(0.5)
        assert world.messages == [reply(2)]
        world.gate.set()
        await trio.sleep(0.1)
        assert world.messages[1:] == [ControlReply(1, {"topic": "status"})]
        [(topic, arguments, timeout_s)] = world.asked
        assert (topic, arguments) == ("status", {"key": "k"})
        assert timeout_s == pytest.approx(2)


@virtual()
@pytest.mark.parametrize(
    ("topic", "code"),
    [
        ("bad value", FailureCode.INVALID),
        ("bad key", FailureCode.INVALID),
        ("slow", FailureCode.TIMEOUT),
        ("needed", FailureCode.UNAVAILABLE),
        ("broken", FailureCode.INTERNAL),
    ],
)
async def test_a_question_that_fails_is_refused_by_its_kind(topic, code):
    async with client_writer() as world:
        world.ask(1, topic)
        await trio.sleep(0.1)
        assert world.messages == [Refused(1, code, str(ERRORS[topic]), 0, FailureDetail.OTHER)]


@virtual()
async def test_overload_inside_the_node_is_told_as_overload():
    async with client_writer() as world:
        world.ask(1, "busy")
        await trio.sleep(0.1)
        [answer] = world.messages
        assert answer == Refused(1, FailureCode.OVERLOADED, "full", 250)


@virtual()
@pytest.mark.parametrize("topic", ["huge", "strange"])
async def test_an_answer_that_cannot_be_carried_is_refused(topic):
    async with client_writer() as world:
        world.ask(1, topic)
        world.ask(2, "status")
        await trio.sleep(0.1)
        answered, refused = sorted(world.messages, key=lambda each: -each.request_id)
        assert (refused.request_id, refused.code) == (1, FailureCode.INTERNAL)
        assert answered == ControlReply(2, {"topic": "status"})


@virtual()
async def test_only_so_many_questions_are_worked_on_at_a_time():
    async with client_writer() as world:
        world.gate = trio.Event()
        for number in range(CONTROL_MAX + 2):
            world.ask(number, "status")
        await trio.sleep(0.1)
        assert [each.request_id for each in world.messages] == [CONTROL_MAX, CONTROL_MAX + 1]
        assert {each.code for each in world.messages} == {FailureCode.OVERLOADED}
        world.gate.set()
        await trio.sleep(0.1)
        assert len(world.messages) == CONTROL_MAX + 2
        world.ask(99, "status")
        await trio.sleep(0.1)
        assert world.messages[-1] == ControlReply(99, {"topic": "status"})


@virtual()
async def test_it_tells_the_ring_when_told_to():
    async with client_writer() as world:
        world.client_writer.tell(SendRing(HEADER, RingState(["a ring"])))
        await trio.sleep(0.1)
        assert world.messages == [RingState(["a ring"])]
        assert world.connection.frames[0].header == HEADER


@virtual()
async def test_replies_for_a_lost_connection_are_counted_as_dropped():
    async with client_writer() as world:
        world.connection.lost = True
        world.client_writer.tell(Replies(HEADER, [reply(1), reply(2)]))
        await trio.sleep(0.1)
        assert world.traffic.dropped.value == 2


@virtual()
async def test_it_ends_when_the_connection_has_ended():
    async with client_writer() as world:
        world.client_writer.tell(Replies(HEADER, [reply(1)]))
        await trio.sleep(0.1)
        world.client_writer.tell_control(HangUp())
        await trio.sleep(0.1)
        assert not world.client_writer.tell(Replies(HEADER, [reply(2)]))
        assert world.messages == [reply(1)]


@virtual()
async def test_a_client_that_lets_too_much_wait_is_cut_off_once_and_told_why():
    async with client_writer() as world:
        world.client_writer.tell(Replies(HEADER, [reply(1)]))
        world.client_writer.tell_control(CloseSlowClient())
        world.client_writer.tell_control(CloseSlowClient())
        await trio.sleep(0.1)
        code, reason = world.connection.closed
        assert (code, reason) == (1008, world.cut_off[0][1])
        assert world.cut_off == [("client:1", reason)]
        assert "reads too slowly" in reason
        assert world.messages == []
        assert not world.client_writer.tell(Replies(HEADER, [reply(2)]))


LARGE = 2_000


def value(request_id):
    return ReadReply(request_id, [bytes(LARGE)], [], 3, 2)


@virtual()
async def test_large_replies_are_encoded_when_the_client_has_taken_those_before(monkeypatch):
    monkeypatch.setattr(writer_module, "LARGE_BYTES", LARGE - 1)
    monkeypatch.setattr(writer_module, "SLICE_BYTES", LARGE)
    async with client_writer() as world:
        world.connection.taken = trio.Event()
        world.client_writer.tell(Replies(HEADER, [value(number) for number in range(3)]))
        world.client_writer.tell(Replies(HEADER, [reply(3)]))
        await trio.sleep(0.1)
        assert world.kept == [LARGE], "one at a time"
        assert world.flight.is_full, "further requests have to wait"
        world.connection.taken.set()
        await trio.sleep(0.1)
        assert [each.request_id for each in world.messages] == [0, 1, 2, 3]
        assert (world.kept, world.flight.is_full) == ([], False)


@virtual()
async def test_a_large_reply_leaves_at_once_and_counts_only_while_it_is_not_taken(monkeypatch):
    monkeypatch.setattr(writer_module, "LARGE_BYTES", LARGE - 1)
    async with client_writer() as world:
        await trio.sleep(0.1)
        world.client_writer.hand_over(Replies(HEADER, [value(0)]))
        assert (len(world.messages), world.budget.size, world.flight.is_full) == (1, 0, False)
        world.connection.taken = trio.Event()
        world.client_writer.hand_over(Replies(HEADER, [value(1)]))
        assert (world.budget.size, world.flight.is_full) == (LARGE, True)
        world.client_writer.hand_over(Replies(HEADER, [value(2)]))
        await trio.sleep(0.1)
        assert (world.kept, world.budget.size) == ([LARGE], 2 * LARGE)
        world.connection.taken.set()
        await trio.sleep(0.1)
        assert [each.request_id for each in world.messages] == [0, 1, 2]
        assert (world.kept, world.budget.size, world.flight.is_full) == ([], 0, False)


@virtual()
async def test_a_client_is_read_again_if_its_large_reply_leaves_at_the_second_attempt(monkeypatch):
    monkeypatch.setattr(writer_module, "LARGE_BYTES", LARGE - 1)
    async with client_writer() as world:
        await trio.sleep(0.1)
        world.connection.taken = trio.Event()
        world.client_writer.hand_over(Replies(HEADER, [value(0)]))
        world.connection.taken.set()
        await trio.sleep(0.1)
        assert (len(world.messages), world.budget.size, world.flight.is_full) == (1, 0, False)


@virtual()
async def test_a_large_reply_asks_for_room_when_others_hold_much(monkeypatch):
    monkeypatch.setattr(writer_module, "LARGE_BYTES", LARGE - 1)
    async with client_writer() as world:
        UnreadReplies(world.budget, "other").reservation.add(400_000)
        await trio.sleep(0.1)
        world.client_writer.hand_over(Replies(HEADER, [value(0)]))
        assert world.messages == []
        await trio.sleep(0.1)
        assert world.messages == [value(0)]


@virtual()
async def test_queued_replies_are_dropped_when_the_connection_is_lost(monkeypatch):
    monkeypatch.setattr(writer_module, "LARGE_BYTES", LARGE - 1)
    monkeypatch.setattr(writer_module, "SLICE_BYTES", LARGE)
    async with client_writer() as world:
        world.connection.taken = trio.Event()
        world.client_writer.tell(Replies(HEADER, [value(number) for number in range(3)]))
        await trio.sleep(0.1)
        world.connection.lost = True
        world.connection.taken.set()
        await trio.sleep(0.1)
        assert (len(world.messages), world.kept, world.flight.is_behind) == (1, [], False)


def test_the_weight_of_replies_is_what_they_hold():
    """Records count with their length, a stamp with 16 bytes, and a failure with 200."""
    failure = Failure(0, FailureCode.TIMEOUT, "late")
    assert weigh(Replies(HEADER, [ReadReply(1, [bytes(500), None, bytes(20)], [], 3, 2)])) == 520
    assert weigh(Replies(HEADER, [reply(1), Refused(2, FailureCode.TIMEOUT, "late")])) == 0
    assert weigh(Replies(HEADER, [TouchReply(1, [bytes(16)] * 9, [], 3, 2)])) == 9 * 16
    restamped = WriteReply(1, bytes(16), [(0, bytes(16))] * 5, [failure] * 3, 3, 2)
    assert weigh(Replies(HEADER, [restamped])) == 5 * 16 + 3 * 200
    assert weigh(HangUp()) == 0


@virtual()
async def test_values_that_can_be_read_again_are_refused_when_clients_have_no_room():
    """`weigh` charges replies to the budget, and returns what is left to count in the mailbox.

    Two large values fit, and the third becomes a refusal. Small ones are kept beyond the budget.
    Later another tenant takes the room.
    """
    kept, size_bytes = KeptBytes(0, lambda: 250_000), 100_000
    unread = UnreadReplies(kept, "web")
    reads = [Replies(HEADER, [ReadReply(1, [bytes(size_bytes)], [], 3, 2)]) for _ in range(4)]
    small = Replies(HEADER, [ReadReply(2, [bytes(10)] * (size_bytes // 10), [], 3, 2)])
    assert all(unread.weigh(read) < 1000 for read in reads[:3]), "the mailbox stays open"
    assert [read.size_bytes == size_bytes for read in reads[:3]] == [True, True, False]
    assert [each.code for each in reads[2].replies] == [FailureCode.OVERLOADED]
    assert (unread.weigh(small), kept.size) == (0, 3 * size_bytes)
    await trio.sleep(LEAST_S)
    assert UnreadReplies(kept, "other").weigh(reads[3]) == 0
    assert (unread.is_dropped, kept.size) == (True, size_bytes)


@virtual()
async def test_a_client_is_cut_off_if_too_many_replies_wait_that_it_cannot_ask_for_again():
    kept = KeptBytes(0)
    unread = UnreadReplies(kept, "web")
    unread.reservation.add(REPLIES_BYTES)
    assert unread.weigh(Replies(HEADER, [ReadReply(2, [bytes(10)] * 10_000, [], 3, 2)])) == 100_000
    assert (unread.is_dropped, kept.size) == (True, 0)


@virtual()
async def test_replies_count_until_they_are_written_and_their_loss_cuts_the_client_off():
    large = Replies(HEADER, [ReadReply(1, [bytes(200_000)], [], 3, 2)] * 2)
    async with client_writer() as world:
        world.client_writer.tell(large)
        assert world.budget.size == 400_000
        await trio.sleep(0.1)
        assert (len(world.messages), world.budget.size) == (2, 0)
        world.connection.taken = trio.Event()
        world.client_writer.tell(large)
        await trio.sleep(LEAST_S)
        assert UnreadReplies(world.budget, "other").reservation.grow(300_000)
        world.connection.taken.set()
        await trio.sleep(0.1)
        assert [reason for _, reason in world.cut_off] == [writer_module.CUT_OFF]
