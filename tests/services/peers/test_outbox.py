"""The outbox: an urgent message waits for one slice, not for the whole queue."""

import pytest
import trio.testing

from cluster.core.messages.operations import ReplicaWrite
from cluster.core.messages.swim import Ping
from cluster.core.telemetry.metrics import Registry
from cluster.errors import ConnectionLost
from cluster.services.peers.outbox import SLICE_BYTES, Outbox
from cluster.services.peers.traffic import Traffic
from cluster.wire.client_messages import FrameHeader
from cluster.wire.codec import Codec

HEADER = FrameHeader(clock=0, epoch=1, digest=2)
CODEC = Codec()


class Wire:
    """A connection that keeps the sent frames, and that a test can end."""

    has_unsent = False

    def __init__(self, frames_max=100):
        self.frames = []
        self.epochs = []
        self.clocks = []
        self._frames_max = frames_max

    def send_now(self, _):
        return False

    async def send(self, frame):
        if len(self.frames) == self._frames_max:
            raise ConnectionLost("over")
        decoded = CODEC.decode(frame, 0.0)
        self.frames.append([type(m).__name__ for m in decoded.messages])
        self.epochs.append(decoded.header.epoch)
        self.clocks.append(decoded.header.clock)


def outbox():
    traffic = Traffic(Registry(), "peer")
    return Outbox(CODEC, traffic, lambda *_: None), traffic


def write(size):
    return ReplicaWrite(1, 9.0, [b"k"], [bytes(size)], [])


def put_writes(box, count, size):
    box.put(HEADER, [write(size) for _ in range(count)], 0.0)


def test_a_frame_right_after_another_one_waits_only_if_more_may_follow():
    class Quick:
        has_unsent, sent = False, 0

        def send_now(self, _):
            self.sent += 1
            return True

    box, wire = outbox()[0], Quick()
    put_writes(box, count=1, size=10)
    assert box.write_now(wire)
    put_writes(box, count=1, size=10)
    assert not box.write_now(wire)
    assert box.write_now(wire, gathers=False)
    assert wire.sent == 2


async def test_frames_that_the_connection_takes_at_once_cost_no_turn_of_the_event_loop():
    class Roomy:
        has_unsent, sent = False, 0

        def send_now(self, _):
            self.sent += 1
            return True

    (box, traffic), wire = outbox(), Roomy()
    put_writes(box, count=2, size=SLICE_BYTES)
    assert not box.write_now(wire)
    with trio.testing.assert_no_checkpoints():
        await box.write(wire, one_by_one=True)
    assert wire.sent == traffic.frames_out.value == 2


async def test_the_rest_of_a_frame_is_sent_before_the_next_one():
    class Narrow:
        has_unsent, frames = False, 0

        def send_now(self, _):
            assert not self.has_unsent
            self.has_unsent = True
            return True

        async def flush(self):
            self.has_unsent, self.frames = False, self.frames + 1

    box, wire = outbox()[0], Narrow()
    put_writes(box, count=2, size=10)
    await box.write(wire, one_by_one=True)
    assert (wire.frames, wire.has_unsent) == (2, False)


async def test_an_urgent_message_is_sent_with_the_next_slice():
    box, traffic = outbox()
    wire = Wire()
    put_writes(box, count=8, size=SLICE_BYTES // 2 - 1000)
    await box.write_slice(wire)
    box.put(HEADER, [Ping(1, 0, [])], 0.0, urgent=True, heartbeat=True)
    while box:
        await box.write_slice(wire)
    assert wire.frames[0] == ["ReplicaWrite"] * 2
    assert wire.frames[1][0] == "Ping"
    assert sum(map(len, wire.frames)) == 9
    assert traffic.heartbeats.value == 0


async def test_a_message_larger_than_a_slice_leaves_alone():
    box, _ = outbox()
    wire = Wire()
    put_writes(box, count=2, size=2 * SLICE_BYTES)
    await box.write_slice(wire)
    assert wire.frames == [["ReplicaWrite"]]
    await box.write_slice(wire)
    assert not box


@pytest.mark.parametrize("slices", [1, 2])
async def test_messages_cut_off_by_a_lost_connection_are_counted_as_dropped(slices):
    box, traffic = outbox()
    wire = Wire(frames_max=slices - 1)
    put_writes(box, count=4, size=SLICE_BYTES - 1000)
    for _ in range(slices):
        await box.write_slice(wire)
    box.clear()
    assert traffic.dropped.value == 4 - (slices - 1)


async def test_frames_of_heartbeats_alone_are_counted_apart():
    box, traffic = outbox()
    wire = Wire()
    box.put(HEADER, [Ping(1, 0, [])], 0.0, urgent=True, heartbeat=True)
    await box.write_slice(wire)
    put_writes(box, count=1, size=10)
    box.put(HEADER, [Ping(1, 0, [])], 0.0, urgent=True, heartbeat=True)
    await box.write_slice(wire)
    assert [len(frame) for frame in wire.frames] == [1, 2]
    assert traffic.heartbeats.value == 1


async def test_messages_of_different_ring_epochs_are_sent_in_separate_frames():
    box, traffic = outbox()
    wire = Wire()
    for epoch in (1, 1, 2, 3, 3):
        box.put(FrameHeader(clock=9, epoch=epoch, digest=100 + epoch), [write(10)], 0.0)
    assert not box.write_now(wire), "it takes several frames"
    await box.write_slice(wire)
    assert wire.epochs == [1, 2, 3]
    assert [len(frame) for frame in wire.frames] == [2, 1, 2]
    assert not box
    box.put(FrameHeader(clock=9, epoch=3, digest=103), [write(10)], 0.0)
    box.put(FrameHeader(clock=9, epoch=4, digest=104), [write(10)], 0.0)
    box.clear()
    assert traffic.dropped.value == 2
    assert not box


async def test_a_later_ring_is_named_though_nobody_has_read_the_clock_since():
    box, _ = outbox()
    wire = Wire()
    box.put(FrameHeader(clock=9, epoch=0, digest=0), [write(10)], 0.0)
    box.put(FrameHeader(clock=0, epoch=1, digest=101), [write(10)], 0.0)
    await box.write_slice(wire)
    assert wire.epochs == [0, 1]
    assert wire.clocks == [9, 9]
    box.put(FrameHeader(clock=0, epoch=0, digest=0), [write(10)], 0.0)
    await box.write_slice(wire)
    assert wire.epochs[2:] == [1], "an actor that does not know the ring yet takes nothing back"
