"""A client that closes its sending side and keeps reading, unlike one that leaves, is served."""

import socket
import sys
from unittest.mock import Mock, patch

import pytest
import trio

from actors.testing import virtual
from cluster.net.tcp.stream import TcpStream
from cluster.redis.port.connection import writer
from cluster.redis.port.connection.executor import RespConnection
from cluster.redis.port.pipelines import PipelineStream
from tests.redis.port.talk import redis_cluster, talker
from tests.redis.port.test_actor import port, rest_of

on_linux = pytest.mark.skipif(sys.platform != "linux", reason="needs Linux's TCP counters")


async def half_close(client, *parts):
    for part in parts:
        await client.stream.send_all(part)
        await trio.sleep(0.01)
    await client.stream._send(b"")


@pytest.mark.parametrize("database", [0, 16])
@pytest.mark.parametrize("first", [b"SET a 1\r\n", b"SET a 1\r\nSET a 2\r\n"])
@virtual()
async def test_a_slow_pipeline_is_executed_to_its_end(database, first):
    async with redis_cluster() as cluster:
        client, other = await talker(cluster), await talker(cluster)
        for each in client, other:
            await each(f"SELECT {database}")
            await each("INCR n")
        cluster.network.faults.delay("n1", ["n2", "n3"], 0.6, 0.6)
        await half_close(client, first, b"PING\r\nINCR n\r\n" * 3)
        await trio.sleep(0.1)
        await other.stream.send_all(b"SET b 1\r\n" + b"PING\r\nSET b 1\r\n" * 3)
        answers = [await client.receive() for _ in range(first.count(b"SET") + 6)]
        assert answers[-5::2] == [3, 4, 5]


@virtual()
async def test_a_blocking_pop_ends_the_pipeline_with_an_error_and_takes_nothing():
    async with redis_cluster(1) as cluster:
        client, other = await talker(cluster), await talker(cluster)
        for each in client, other:
            await each("SELECT 16")
        await half_close(client, b"BLPOP q 0\r\nINCR n\r\n")
        await trio.sleep(0.1)
        await other("RPUSH q a")
        assert "this command and those after it were not executed" in str(await client.receive())
        assert (await other("LLEN q"), await other("EXISTS n")) == (1, 0)


@on_linux
@pytest.mark.parametrize("has_left", [False, True])
async def test_a_reset_tells_that_the_client_has_left_during_a_slow_batch(has_left):
    has_closed, has_ended = trio.Event(), trio.Event()
    run_batch, close = RespConnection._run_batch, RespConnection.close

    async def run_slowly(connection, batch):
        await has_closed.wait()
        await run_batch(connection, batch)

    def note_end(connection):
        close(connection)
        has_ended.set()

    with (
        patch.object(writer, "LATE_START_S", 0),
        patch.object(RespConnection, "_run_batch", run_slowly),
        patch.object(RespConnection, "close", note_end),
    ):
        async with port() as connect, await connect() as stream, await connect() as other:
            await stream.send_all(b"SET k early\r\nPING\r\nSET k later\r\n")
            await (stream.aclose() if has_left else stream.send_eof())
            has_closed.set()
            if not has_left:
                assert await rest_of(stream) == b"+OK\r\n+PONG\r\n+OK\r\n"
            await has_ended.wait()
            await other.send_all(b"GET k\r\nQUIT\r\n")
            assert (await rest_of(other)).split()[1] == (b"early" if has_left else b"later")


@on_linux
async def test_before_any_reply_only_a_prompt_close_behind_the_first_request_is_a_half_close():
    with socket.create_server(("127.0.0.1", 0)) as server:
        with socket.create_connection(server.getsockname()) as client:
            client.shutdown(socket.SHUT_WR)
            stream = TcpStream(server.accept()[0])
            pipeline = PipelineStream(stream, Mock(), Mock(), bool, Mock())
            assert await pipeline.receive_some() == b""
            with patch("cluster.services.stalls.PROMPT_S", 60):
                assert pipeline.may_read(is_first_request=True)
                assert not pipeline.may_read(is_first_request=False)
            pipeline.send_now(b"+OK\r\n")
            assert pipeline.may_read(is_first_request=False)
        await pipeline.wait_for_receipt()
        assert pipeline.is_reset
        stream.close()
