"""Accepting continues after any error of the system, with one counted log line."""

import errno
import io
import socket
from types import SimpleNamespace

import pytest
import trio
import trio.testing
from loguru import logger

from cluster.core.telemetry.metrics import Counter
from cluster.net.tcp import accept_loop
from cluster.net.tcp.accept_loop import PAUSE_S, Listeners


class Listener:
    """Fails with each of these error numbers, returns one connection, then waits for ever."""

    def __init__(self, *errors):
        self.errors = list(errors)
        self.accepted = 0
        self.closed = False

    async def accept(self):
        await trio.lowlevel.checkpoint()
        if self.errors:
            code = self.errors.pop(0)
            raise OSError(code, "planted")
        if self.accepted:
            await trio.sleep_forever()
        self.accepted += 1
        return trio.SocketStream(trio.socket.socket())

    async def __aenter__(self):
        return self

    async def __aexit__(self, *_):
        self.closed = True


@pytest.fixture
def lines():
    said = []
    handler = logger.add(lambda line: said.append(str(line)), format="{level} {message}")
    yield said
    logger.remove(handler)


@pytest.mark.parametrize("code", [errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.EIO])
async def test_errors_are_survived_with_one_line_and_counted(autojump_clock, lines, code):
    failures = Counter()
    acceptor, listener = Listeners(failures), Listener(*[code] * 50)
    taken = trio.Event()

    async def handle(stream):
        stream.close()
        taken.set()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(acceptor.run, listener, nursery, handle)
        await taken.wait()
        nursery.cancel_scope.cancel()
    assert failures.value == 50
    assert trio.current_time() >= 49 * PAUSE_S, "it does not spin"
    assert [line for line in lines if "cannot accept" in line] == lines
    assert len(lines) == 1
    assert listener.closed


async def test_a_real_connection_is_handed_over():
    listener = (await trio.open_tcp_listeners(0, host="127.0.0.1"))[0]
    address = listener.socket.getsockname()
    with trio.fail_after(30):
        async with trio.open_nursery() as nursery:

            async def handle(stream):
                await stream.send_all(b"hello")
                await stream.aclose()

            nursery.start_soon(Listeners(Counter()).run, listener, nursery, handle)
            stream = await trio.open_tcp_stream(*address)
            assert await stream.receive_some() == b"hello"
            await stream.aclose()
            nursery.cancel_scope.cancel()
    with pytest.raises(OSError, match="refused"):
        socket.create_connection(address)


async def test_a_process_without_descriptors_says_so_to_each_client(monkeypatch):
    """The system has a descriptor for a connection only while the reserved one is closed."""
    listener = (await trio.open_tcp_listeners(0, host="127.0.0.1"))[0]
    reserved, accept, file = [], trio.SocketListener.accept, io.FileIO

    def reserve(path):
        reserved.append(file(path))
        return reserved[-1]

    async def accept_if_free(self):
        if not reserved[-1].closed:
            raise OSError(errno.EMFILE, "planted")
        return await accept(self)

    async def refuse(stream, text):
        await stream.send_all(text.encode())
        stream.close()

    monkeypatch.setattr(accept_loop, "io", SimpleNamespace(FileIO=reserve))
    monkeypatch.setattr(trio.SocketListener, "accept", accept_if_free)
    with trio.fail_after(30):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(Listeners(Counter(), refuse=refuse).run, listener, nursery, None)
            for _ in range(2):
                async with await trio.open_tcp_stream(*listener.socket.getsockname()) as client:
                    assert b"too many open files" in await client.receive_some()
            nursery.cancel_scope.cancel()
    assert all(each.closed for each in reserved)
