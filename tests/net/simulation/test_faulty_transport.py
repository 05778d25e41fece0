"""Faults of dialled connections, as real nodes have them, here on the simulated network."""

import random
from contextlib import asynccontextmanager

import pytest
import trio

from actors.testing import virtual
from cluster.errors import ConnectionLost
from cluster.net.simulation.connection import WINDOW_BYTES
from cluster.net.simulation.fault_rules import FaultTable
from cluster.net.simulation.faulty_transport import FaultyTransport
from tests.net.simulation.test_frame_delivery import SLACK_S, frames, numbered
from tests.net.simulation.test_network import Sink
from tests.net.worlds import LIMITS, MemoryWorld, echo, never, serving


class FaultyWorld(MemoryWorld):
    """A network without faults, on which the client's transport has faults."""

    def __init__(self):
        super().__init__()
        self.faults = FaultTable()
        self.names = {}
        self.plain = self.client
        self.client = FaultyTransport(
            self.plain,
            "c1",
            self.faults,
            lambda address: self.names.get(address, address),
            random.Random(1),
            limits=LIMITS,
        )


@asynccontextmanager
async def serving_as_n1(world, handler):
    async with serving(world, handler) as address:
        world.names[address] = "n1"
        yield address


@asynccontextmanager
async def connected_to_n1(world, handler):
    async with (
        serving_as_n1(world, handler) as address,
        world.client.dial(address, timeout_s=5) as connection,
    ):
        yield connection


@virtual()
async def test_frames_are_lost_in_either_direction():
    world = FaultyWorld()
    async with connected_to_n1(world, echo) as connection:
        for ways in (("c1", "n1"), ("n1", "c1")):
            fault = world.faults.drop(*ways, 1.0)
            await connection.send(b"lost")
            await trio.sleep(1)
            fault.stop()
            await connection.send(b"answered")
            assert await connection.receive() == b"answered"
    assert world.faults.counters["lost"] == 2
    assert world.network.frames_carried == 6, "three round trips; one echo is dropped on arrival"


@virtual()
async def test_rules_may_name_the_address_also_before_the_name_is_known():
    world = FaultyWorld()
    async with serving(world, echo) as address:
        by_name = world.faults.drop("c1", "n1", 1.0)
        async with world.client.dial(address, timeout_s=5) as connection:
            await connection.send(b"not yet known")
            assert await connection.receive() == b"not yet known"
            world.names[address] = "n1"
            await connection.send(b"lost")
            await trio.sleep(1)
            by_name.stop()
            world.faults.drop("c1", address, 1.0)
            await connection.send(b"lost too")
            await trio.sleep(1)
            assert world.faults.counters["lost"] == 2


@virtual()
async def test_a_cut_fails_dials_by_their_time_limit():
    world = FaultyWorld()
    async with serving_as_n1(world, Sink()) as address:
        for ways in (("c1", "n1"), ("n1", "c1")):
            fault = world.faults.cut(*ways)
            began = trio.current_time()
            with pytest.raises(ConnectionLost, match=f"{address}: no answer within 2 s"):
                async with world.client.dial(address, timeout_s=2):
                    raise AssertionError("connected through a cut")
            assert trio.current_time() - began == pytest.approx(2, abs=SLACK_S)
            fault.stop()
        await trio.sleep(1)
        assert world.server._open == 0, "the one that got there was given up"


@virtual()
async def test_delays_hold_for_dials_and_frames():
    world, sink = FaultyWorld(), Sink()
    async with serving_as_n1(world, sink) as address:
        world.faults.delay("c1", "n1", 0.2, 0.3)
        world.faults.delay("n1", "c1", 0.5, 0.5)
        began = trio.current_time()
        async with world.client.dial(address, timeout_s=5) as connection:
            assert 0.7 <= trio.current_time() - began <= 0.8 + SLACK_S
            sent_at = trio.current_time()
            await numbered(connection)
            await trio.sleep(1)
    assert frames(sink) == [bytes([n]) for n in range(100)]
    assert all(0.2 <= at - sent_at <= 0.3 + SLACK_S for at, _ in sink.frames)


@virtual()
async def test_duplicates_reordering_and_damage():
    world, sink = FaultyWorld(), Sink()
    async with connected_to_n1(world, sink) as connection:
        world.faults.duplicate("c1", "n1", 0.2)
        world.faults.reorder("c1", "n1", 0.2, 0.5)
        world.faults.corrupt("c1", "n1", 0.2)
        await numbered(connection)
        await trio.sleep(1)
    counters = world.faults.counters
    assert min(counters[word] for word in ("duplicated", "reordered", "corrupted")) > 5
    assert len(sink.frames) == 100 + counters["duplicated"]
    whole = [frame for frame in frames(sink) if len(frame) == 1]
    assert whole != sorted(whole)


@virtual()
async def test_a_clog_holds_and_its_end_lets_go_in_order():
    world = FaultyWorld()
    async with connected_to_n1(world, echo) as connection:
        clog = world.faults.clog("n1", "c1")
        await numbered(connection, 10)
        with trio.move_on_after(60) as scope:
            await connection.receive()
        assert scope.cancelled_caught
        clog.stop()
        assert [await connection.receive() for _ in range(10)] == [bytes([n]) for n in range(10)]


@virtual()
async def test_a_slow_link_takes_its_time():
    world, sink = FaultyWorld(), Sink()
    async with connected_to_n1(world, sink) as connection:
        world.faults.slow_link("c1", "n1", 1000)
        sent_at = trio.current_time()
        for _ in range(4):
            await connection.send(bytes(500))
        await trio.sleep(3)
        assert [at - sent_at for at, _ in sink.frames] == pytest.approx(
            [0.5, 1.0, 1.5, 2.0], abs=SLACK_S
        )


@virtual()
async def test_a_full_window_holds_senders_back_and_then_ends_the_connection():
    world = FaultyWorld()
    async with connected_to_n1(world, never) as connection:
        world.faults.clog("c1", "n1")
        sent = 0
        while connection.send_now(bytes(64 * 1024)):
            sent += 1
        assert sent * 64 * 1024 <= WINDOW_BYTES
        assert not connection.has_unsent
        began = trio.current_time()
        with pytest.raises(ConnectionLost, match="accepted no bytes for 5 s"):
            await connection.send(b"one too many")
        assert trio.current_time() - began == pytest.approx(5)
        assert not connection.send_now(b"")


@virtual()
async def test_a_receiver_that_does_not_read_blocks_the_sender():
    world = FaultyWorld()
    sent = []

    async def flood(connection):
        while True:
            await connection.send(bytes(64 * 1024))
            sent.append(1)

    async with connected_to_n1(world, flood) as connection:
        await trio.sleep(2)
        assert len(sent) * 64 * 1024 < 4 * WINDOW_BYTES
        assert len(await connection.receive()) == 64 * 1024


@virtual()
async def test_a_host_that_ends_behind_a_cut_is_noticed_by_the_next_frame_after_it():
    world = FaultyWorld()
    async with connected_to_n1(world, never) as connection:
        world.faults.partition("c1", "n1")
        world.network.kill("server")
        with trio.move_on_after(50) as scope:
            await connection.receive()
        assert scope.cancelled_caught, "half open: nothing tells the client"
        await connection.send(b"lost")
        world.faults.clear()
        await connection.send(b"anybody there?")
        with pytest.raises(ConnectionLost, match="gone"):
            await connection.receive()
        with pytest.raises(ConnectionLost, match="gone"):
            await connection.send(b"more")


@virtual()
async def test_the_end_comes_after_the_frames_before_it():
    world = FaultyWorld()

    async def send_two_and_close(connection):
        await connection.send(b"one")
        await connection.send(b"two")

    async with serving_as_n1(world, send_two_and_close) as address:
        world.faults.delay("n1", "c1", 1, 1)
        async with world.client.dial(address, timeout_s=5) as connection:
            assert await connection.receive() == b"one"
            await trio.sleep(5)
            assert await connection.receive() == b"two"
            with pytest.raises(ConnectionLost, match="closed by the other side"):
                await connection.receive()


@virtual()
async def test_closing_waits_a_little_for_what_is_under_way():
    world, sink = FaultyWorld(), Sink()
    async with serving_as_n1(world, sink) as address:
        world.faults.delay("c1", "n1", 0.1, 0.1)
        async with world.client.dial(address, timeout_s=5) as connection:
            await connection.send(b"in time")
        fault = world.faults.delay("c1", "n1", 2, 2)
        async with world.client.dial(address, timeout_s=5) as connection:
            await connection.send(b"too late")
            began = trio.current_time()
            with trio.CancelScope() as scope:
                scope.cancel()
                await connection.aclose("bye")
            assert trio.current_time() - began < 1
            with pytest.raises(ConnectionLost, match="bye"):
                await connection.receive()
        fault.stop()
        await trio.sleep(5)
    assert frames(sink) == [b"in time"]
    assert len(sink.reasons) == 2


@virtual()
async def test_errors_and_cancellation_come_through_unchanged_with_frames_under_way():
    world = FaultyWorld()
    async with serving_as_n1(world, never) as address:
        world.faults.delay("c1", "n1", 0.3, 0.4)
        with pytest.raises(KeyError, match="mine"):
            await fail_with_frames_under_way(world, address)
        with trio.move_on_after(3) as scope:
            async with world.client.dial(address, timeout_s=5) as connection:
                await numbered(connection, 5)
                await connection.receive()
        assert scope.cancelled_caught
        with trio.move_on_after(0.1) as scope:
            async with world.client.dial(address, timeout_s=5):
                raise AssertionError("that fast")
        assert scope.cancelled_caught
    assert not world.faults._watchers, "every connection has left the table"


async def fail_with_frames_under_way(world, address):
    async with world.client.dial(address, timeout_s=5) as connection:
        await numbered(connection, 5)
        raise KeyError("mine")


@virtual()
async def test_accepted_connections_have_no_faults():
    world = FaultyWorld()
    async with trio.open_nursery() as nursery:
        transport = FaultyTransport(
            world.server, "n1", world.faults, lambda address: address, random.Random(1)
        )
        address = await nursery.start(transport.serve, "server:0", echo)
        world.faults.cut("n1", "client")
        async with world.plain.dial(address, timeout_s=5) as connection:
            await connection.send(b"x")
            assert await connection.receive() == b"x"
        nursery.cancel_scope.cancel()
