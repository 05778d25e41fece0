"""Simulated processors: work takes virtual time, and connections take turns as in trio's loop."""

import random
from contextlib import AsyncExitStack, asynccontextmanager

import pytest
import trio

from actors.testing import virtual
from cluster.core.messages.operations import Delete, FailureCode, Refused, Settled, WriteReply
from cluster.net.simulation import processor as prices
from cluster.net.simulation.connection import READ_BYTES
from cluster.net.simulation.network import MemoryNetwork
from cluster.net.simulation.processor import Contents, Processor, contents_of
from cluster.wire.client_messages import FrameHeader, RingState
from cluster.wire.codec import Codec
from tests.net.worlds import echo

LATENCY_S = 0.001
TINY = Contents(messages=1, keys=0, size_bytes=1)


@asynccontextmanager
async def host(handler, *, connections=1, share=1.0):
    """Yield the processor of a host that serves with this handler, and connections to it."""
    clock = trio.lowlevel.current_clock()
    network = MemoryNetwork(clock, random.Random(1), latency_s=(LATENCY_S, LATENCY_S))
    server = network.transport("n1")
    client = network.transport("c1")

    async def serve(task_status):
        clock.follow(server.processor)
        await server.serve("n1:1", handler, task_status=task_status)

    async with trio.open_nursery() as nursery, AsyncExitStack() as stack:
        await nursery.start(serve)
        dials = [client.dial("n1:1", timeout_s=1) for _ in range(connections)]
        ends = [await stack.enter_async_context(dial) for dial in dials]
        server.processor.share = share
        yield server.processor, ends
        nursery.cancel_scope.cancel()


def reader(turns, *, takes_all):
    """Return a handler that appends the bytes of each turn to `turns`.

    A turn takes one frame, or with `takes_all` all frames that have arrived.
    """

    async def read(connection):
        while True:
            frames = [await connection.receive()]
            frames += iter(connection.take_arrived, None) if takes_all else ()
            turns.append(b"".join(frames))

    return read


@pytest.mark.parametrize("codec", ["msgpack", "json"])
def test_the_messages_and_keys_of_a_frame_are_counted(codec):
    messages = [Settled(1), RingState([1, 2, 3])]
    frame = Codec(codec).encode(FrameHeader(0, 0, 0), messages, 0.0)
    assert contents_of(frame) == Contents(messages=2, keys=3, size_bytes=len(frame))


@pytest.mark.parametrize("frame", [b"", b"[1,", b"\xc1", b"\x91\x01", b"\x81\x01\x01", b"[\xff"])
def test_other_bytes_count_as_one_message(frame):
    assert contents_of(frame) == Contents(messages=1, keys=0, size_bytes=len(frame))


def test_the_keys_of_a_request_cost_their_whole_price_unless_it_is_refused():
    """A refused key costs 0.2 instead of 4 microseconds, which saves 380 for 100 keys."""

    def counted(message):
        return contents_of(Codec("msgpack").encode(FrameHeader(0, 0, 0), [message], 0.0))

    def saved_us(reply):
        costs = prices.FrameCosts()
        request = counted(Delete(7, 2, 1.0, [b"key"] * 100))
        whole_s = prices.RECEIVING.seconds(request) + prices.SENDING.seconds(counted(reply))
        return 1e6 * (whole_s - costs.receiving_s(request) - costs.sending_s(counted(reply)))

    assert saved_us(WriteReply(7, b"", [], [], 3, 2)) == pytest.approx(0, abs=1e-6)
    assert saved_us(Refused(7, FailureCode.OVERLOADED, "")) == pytest.approx(380)


@virtual()
async def test_an_answer_leaves_when_its_work_has_ended():
    async with host(echo) as (_, [end]):
        began = trio.current_time()
        await end.send(b"a")
        await end.receive()
        frames_s = prices.RECEIVING.seconds(TINY) + prices.SENDING.seconds(TINY)
        work_s = prices.TURN_S + prices.READ_S + frames_s
        assert trio.current_time() - began == pytest.approx(2 * LATENCY_S + work_s)


@virtual()
async def test_without_a_share_work_takes_no_time():
    async with host(echo, share=None) as (processor, [end]):
        began = trio.current_time()
        await end.send(b"a")
        await end.receive()
        assert trio.current_time() - began == pytest.approx(2 * LATENCY_S)
        assert processor.worked_s == 0


@pytest.mark.parametrize("share", [1.0, 0.1, 0.01])
@virtual()
async def test_a_busy_host_works_for_its_share_of_the_time(share):
    async with host(echo, share=share) as (processor, [end]):
        began = trio.current_time()
        for _ in range(200):
            await end.send(b"a")
        for _ in range(200):
            await end.receive()
        assert processor.worked_s / (trio.current_time() - began) == pytest.approx(share, rel=0.1)


@virtual()
async def test_each_connection_gets_one_turn_in_a_pass():
    turns = []
    async with host(reader(turns, takes_all=False), connections=2) as (processor, [busy, calm]):
        processor.charge(0.1)
        for frame in b"a", b"b", b"c":
            await busy.send(frame)
        await calm.send(b"x")
        await trio.sleep(0.05)
        assert turns == [], "frames wait unread while the host is busy"
        await trio.sleep(0.1)
    assert ({*turns[:2]}, turns[2:]) == ({b"a", b"x"}, [b"b", b"c"])


@virtual()
async def test_a_read_takes_the_frames_that_have_waited_up_to_its_size():
    turns = []
    async with host(reader(turns, takes_all=True)) as (processor, [end]):
        processor.charge(0.1)
        for frame in b"a", b"b", bytes(READ_BYTES), b"c":
            await end.send(frame)
        await trio.sleep(1)
    assert turns == [b"ab" + bytes(READ_BYTES), b"c"]


@virtual()
async def test_later_frames_are_taken_only_after_another_read():
    seen = []

    async def read_late(connection):
        await connection.receive()
        await trio.sleep(1)
        seen.append(connection.take_arrived())
        seen.extend([connection.read_ahead(), connection.take_arrived(), connection.read_ahead()])

    async with host(read_late) as (_, [end]):
        await end.send(b"a")
        await trio.sleep(0.5)
        await end.send(b"b")
        await trio.sleep(1)
    assert seen == [None, True, b"b", False]


@virtual()
async def test_a_host_is_idle_only_after_all_turns_and_their_work():
    turns = []
    async with host(reader(turns, takes_all=False), share=0.01) as (processor, [end]):
        for _ in range(50):
            await end.send(b"a")
        await trio.sleep(2 * LATENCY_S)
        await processor.wait_until_idle()
        assert len(turns) == 50
        assert trio.current_time() >= processor.busy_until > 0.1


@virtual()
async def test_only_the_tasks_of_a_busy_host_are_ahead_and_their_timers_begin_there():
    """A second of work at half a core puts the host at 2 s, while the test is still at 0.5 s."""
    clock = trio.lowlevel.current_clock()
    processor = Processor(clock)
    processor.share = 0.5
    times = []

    async def work():
        clock.follow(processor)
        processor.charge(1.0)
        times.append(trio.current_time())
        await trio.sleep(1)
        times.append(trio.current_time())

    async with trio.open_nursery() as nursery:
        nursery.start_soon(work)
        await trio.sleep(0.5)
        times.append(trio.current_time())
    assert times == [2.0, 0.5, 3.0]
