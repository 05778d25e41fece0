"""The badly behaved clients of the benchmark misbehave as they should."""

import pytest
import trio

from cluster.bench.load.rude_clients import REQUESTS, VALUE_BYTES, Crowd, frames, pipeline
from cluster.bench.overload import neighbours
from cluster.bench.overload.neighbours import rude_clients
from cluster.net.websocket.transport import WebSocketTransport
from cluster.wire.codec import Codec


def test_a_pipeline_reads_the_large_value_that_it_has_written():
    write, *reads = (line.split() for line in pipeline(7).splitlines())
    assert write == [b"SET", b"rude-7", b"x" * VALUE_BYTES]
    assert reads == [[b"GET", b"rude-7"]] * (REQUESTS - 1)


def test_frames_ask_for_much_and_have_time_left_whenever_they_are_sent():
    for frame in frames():
        read = Codec().decode(frame, now=1000.0).messages
        assert len(read) == REQUESTS
        assert {round(each.deadline - 1000.0, 3) for each in read} == {2.0}


@pytest.mark.slow
async def test_an_idle_client_reconnects_after_it_is_disconnected():
    came, enough = [], trio.Event()

    async def handle(connection):
        came.append(connection.remote)
        if len(came) == 3:
            enough.set()

    with trio.fail_after(60):
        async with trio.open_nursery() as nursery:
            address = await nursery.start(WebSocketTransport().serve, "127.0.0.1:0", handle)
            crowd = Crowd("idle", None)
            await nursery.start(crowd.run, address)
            await enough.wait()
            nursery.cancel_scope.cancel()
    assert crowd.counts.ended >= 2
    assert crowd.counts.requests == 0


@pytest.mark.process
async def test_clients_that_say_nothing_are_a_process_that_ends_with_its_block(monkeypatch):
    monkeypatch.setattr(neighbours, "give_way", lambda _: None)  # other tests would starve it
    came = trio.Event()

    async def handle(_connection):
        came.set()
        await trio.sleep_forever()

    with trio.fail_after(60):
        async with trio.open_nursery() as nursery:
            address = await nursery.start(WebSocketTransport().serve, "127.0.0.1:0", handle)
            async with rude_clients("idle", address, 1) as rude:
                await came.wait()
                assert await rude.requests() == 0
            nursery.cancel_scope.cancel()
