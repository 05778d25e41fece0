"""Every kind of connection hands over the frames that have arrived without waiting."""

import pytest
import trio

from cluster.errors import ConnectionLost
from cluster.net.compressed_connection import compressed
from cluster.net.websocket.protocol import FRAMES_AT_ONCE
from cluster.wire.formats.frame_compression import offered
from tests.net.worlds import KINDS, LIMITS, connected, run_in

FRAMES = [b"first", b"", bytes(5000), *(b"%d" % each for each in range(2 * FRAMES_AT_ONCE))]


async def send_burst(connection):
    for frame in FRAMES:
        assert connection.send_now(frame)
    await connection.flush()
    await connection.aclose("all is sent")


async def expect_burst(connection):
    frames = []
    turns = 0
    while len(frames) < len(FRAMES):
        frames.append(await connection.receive())
        await trio.sleep(0.01)  # the simulated network delivers only while all tasks wait
        frames.extend(iter(connection.take_arrived, None))
        turns += 1
    assert frames == FRAMES
    assert turns < len(FRAMES) / 10, "the network may split a burst, but not into single frames"
    with pytest.raises(ConnectionLost, match="all is sent"):
        await connection.receive()
    assert connection.take_arrived() is None


async def exchange(world, dialler, acceptor, compression):
    """Run `dialler` and `acceptor` on the two ends of a connection; compression "" means none."""
    done = trio.Event()

    async def handle(connection):
        try:
            await acceptor(compressed(connection, compression, LIMITS.frame_bytes_max))
        finally:
            done.set()

    async with connected(world, handle) as connection:
        await dialler(compressed(connection, compression, LIMITS.frame_bytes_max))
        await done.wait()
    assert world.errors == []


@pytest.mark.slow
@pytest.mark.parametrize("compression", ["", "zstd"])
@pytest.mark.parametrize("kind", KINDS)
def test_the_accepting_end_takes_a_burst_in_few_turns(kind, compression):
    if compression and not offered():
        pytest.skip("no library for zstd is installed")
    run_in(kind, exchange, send_burst, expect_burst, compression)


def test_an_end_with_faults_takes_a_burst_in_few_turns():
    run_in("faulty", exchange, expect_burst, send_burst, "")


@pytest.mark.parametrize("kind", KINDS)
def test_the_accepting_end_reads_ahead_without_waiting_and_then_sees_the_end(kind):
    frames, has_first = [], trio.Event()

    async def handle(connection):
        frames.append(await connection.receive())
        assert not connection.read_ahead()
        has_first.set()
        while len(frames) <= len(FRAMES):
            await trio.sleep(0.01)
            connection.read_ahead()
            frames.extend(iter(connection.take_arrived, None))
        connection.read_ahead()
        with pytest.raises(ConnectionLost, match="all is sent"):
            await connection.receive()

    async def main(world):
        async with connected(world, handle) as connection:
            await connection.send(b"begin")
            await has_first.wait()
            await send_burst(connection)
            while len(frames) <= len(FRAMES):  # noqa: ASYNC110 - the handler has no event for it
                await trio.sleep(0.01)
        assert world.errors == []

    run_in(kind, main)
    assert frames == [b"begin", *FRAMES]
