"""Faults of the simulated network, as its connections show them."""

import random

import pytest
import trio

from actors.testing import virtual
from cluster.errors import ConnectionLost
from cluster.net.simulation.connection import WINDOW_BYTES
from cluster.net.simulation.network import MemoryNetwork
from tests.net.simulation.test_network import Sink, clock
from tests.net.worlds import LIMITS, connected, echo, serving

SLACK_S = 0.01


class FaultyNet:
    """A network with the hosts "server" and "client", and the fate of each frame."""

    def __init__(self, seed=1):
        self.delivered, self.lost = [], []
        self.network = MemoryNetwork(
            clock(),
            random.Random(seed),
            on_frame=lambda _, *frame: self.delivered.append(frame),
            on_lost=lambda _, *frame: self.lost.append(frame),
        )
        self.faults = self.network.faults
        self.server = self.network.transport("server", LIMITS)
        self.client = self.network.transport("client", LIMITS)
        self.bind = "server:0"

    def dial(self, address, timeout_s=5):
        return self.client.dial(address, timeout_s=timeout_s)


async def numbered(connection, count=100):
    """Send frames of one byte each: 0, 1, 2 and so on."""
    for number in range(count):
        await connection.send(bytes([number]))


def frames(sink):
    return [frame for _, frame in sink.frames]


@virtual()
async def test_duplicates_come_in_order():
    net, sink = FaultyNet(), Sink()
    async with connected(net, sink) as connection:
        net.faults.duplicate("client", "server", 0.5)
        await numbered(connection)
        await trio.sleep(1)
    got = [frame[0] for frame in frames(sink)]
    assert got == sorted(got)
    assert len(set(got)) == 100
    assert len(got) == 100 + net.faults.counters["duplicated"]
    assert 30 < net.faults.counters["duplicated"] < 70


@virtual()
async def test_reordered_frames_are_overtaken_within_the_window():
    net, sink = FaultyNet(), Sink()
    async with connected(net, sink) as connection:
        net.faults.reorder("client", "server", 0.3, 0.5)
        sent_at = trio.current_time()
        await numbered(connection)
        await trio.sleep(1)
    got = [frame[0] for frame in frames(sink)]
    assert sorted(got) == list(range(100))
    assert got != sorted(got)
    assert sink.frames[-1][0] <= sent_at + 0.5 + SLACK_S
    assert 15 < net.faults.counters["reordered"] < 45


@virtual()
async def test_a_clog_holds_frames_openings_and_ends_and_lets_them_go_in_order():
    net, sink = FaultyNet(), Sink()
    async with serving(net, sink) as address, net.dial(address) as connection:
        await connection.send(b"on its way")
        clog = net.faults.clog("client", "server")
        await numbered(connection, 10)
        await connection.aclose("done")
        with pytest.raises(ConnectionLost, match="no answer within 1 s"):
            async with net.dial(address, 1):
                raise AssertionError("connected through a clog")
        await trio.sleep(60)
        assert (sink.frames, sink.reasons) == ([], [])
        clog.stop()
        freed_at = trio.current_time()
        async with net.dial(address) as again:
            await again.send(b"after")
            await trio.sleep(1)
    assert frames(sink) == [b"on its way", *[bytes([n]) for n in range(10)], b"after"]
    assert sink.frames[-2][0] <= freed_at + SLACK_S
    assert "done" in sink.reasons[0]
    assert net.faults.counters["held"] == 11, "the first frame, and the ten numbered ones"
    assert net.network.frames_lost == 0


@virtual()
async def test_a_cut_behind_a_clog_loses_what_was_held():
    net, sink = FaultyNet(), Sink()
    async with connected(net, sink) as connection:
        clog = net.faults.clog("client", "server")
        await connection.send(b"held")
        await trio.sleep(1)
        cut = net.faults.cut("client", "server")
        clog.stop()
        await trio.sleep(1)
        cut.stop()
        await connection.send(b"later")
        await trio.sleep(1)
    assert frames(sink) == [b"later"]
    assert net.lost == [("client", "server", b"held", "cut")]
    assert net.faults.counters["lost"] == 1


@virtual()
async def test_a_slow_link_queues_and_is_fast_again_when_it_ends():
    net, sink = FaultyNet(), Sink()
    async with connected(net, sink) as connection:
        slow = net.faults.slow_link("client", "server", 1000)
        net.faults.slow_link("client", "server", 5000)
        sent_at = trio.current_time()
        for _ in range(10):
            await connection.send(bytes(500))
        await trio.sleep(2.1)
        assert [at - sent_at for at, _ in sink.frames] == pytest.approx(
            [0.5, 1.0, 1.5, 2.0], abs=SLACK_S
        )
        other = net.faults.drop("nobody", "server", 1.0)  # no reason to start again
        await trio.sleep(0.5)
        assert len(sink.frames) == 5
        other.stop()
        slow.stop()
        await trio.sleep(0.5)
        assert len(sink.frames) == 9, "the other slow link carries ten a second"
        net.faults.clear()
        await trio.sleep(SLACK_S)
        assert len(sink.frames) == 10


@virtual()
async def test_a_sender_behind_a_clog_is_held_back_and_gives_up():
    net, sink = FaultyNet(), Sink()
    async with connected(net, sink) as connection:
        net.faults.clog("client", "server")
        for _ in range(WINDOW_BYTES // 2**16):
            await connection.send(bytes(2**16))
        with pytest.raises(ConnectionLost, match="accepted no bytes for 5 s"):
            await connection.send(b"one too many")


@virtual()
async def test_losses_are_told_with_their_reason():
    net, sink = FaultyNet(), Sink()
    async with connected(net, sink) as connection:
        net.faults.drop("client", "server", 1.0)
        await connection.send(b"a")
        net.faults.clear()
        await connection.send(b"b")
        net.faults.cut("client", "server")
        await trio.sleep(1)
        net.faults.clear()
        await connection.send(b"c")
        await trio.sleep(1)
    assert net.lost == [
        ("client", "server", b"a", "dropped"),
        ("client", "server", b"b", "cut"),
    ]
    assert net.delivered == [("client", "server", b"c")]
    assert net.faults.counters["lost"] == net.network.frames_lost == 2
    assert net.network.frames_carried == 1


@virtual()
async def test_lost_frames_do_not_fill_the_window():
    net = FaultyNet()
    async with connected(net, echo) as connection:
        net.faults.drop("client", "server", 1.0)
        for _ in range(100):
            await connection.send(bytes(64 * 1024))
        net.faults.clear()
        await connection.send(b"still there")
        assert await connection.receive() == b"still there"


@pytest.mark.parametrize("kind", ["delay", "reorder"])
@virtual()
async def test_late_frames_and_the_close_are_released_when_their_rule_ends(kind):
    net, sink = FaultyNet(), Sink()
    async with connected(net, sink) as connection:
        settings = (120, 120) if kind == "delay" else (1.0, 3600)
        getattr(net.faults, kind)("client", "server", *settings)
        await numbered(connection, 3)
        await trio.sleep(1)
        assert not sink.frames
        net.faults.clear()
        await trio.sleep(SLACK_S if kind == "reorder" else 0)
        await connection.send(b"\3")
        await connection.aclose("done")
        await trio.sleep(SLACK_S)
        got = b"".join(frames(sink))
        assert (got if kind == "delay" else bytes(sorted(got))) == b"\0\1\2\3"
        assert "done" in sink.reasons[0]


@virtual()
async def test_the_end_of_one_delay_leaves_an_equal_one_in_force():
    net, sink = FaultyNet(), Sink()
    async with connected(net, sink) as connection:
        first, _ = (net.faults.delay("client", "server", 10, 10) for _ in range(2))
        sent_at = trio.current_time()
        await connection.send(b"late")
        await trio.sleep(1)
        first.stop()
        await trio.sleep(30)
    [(arrived_at, _)] = sink.frames
    assert arrived_at - sent_at == pytest.approx(10, abs=SLACK_S)
