"""Processes that fork while connections are being opened."""

import os
import socket

import pytest
import trio

from cluster.net import forking
from cluster.net.websocket.transport import WebSocketTransport
from tests.kit.forks import run_and_fork
from tests.kit.sockets import is_address_here
from tests.net.worlds import echo

GUARD_S = 30
STEPS = 25
"""Turns of the event loop that opening a local connection takes at most."""

pytestmark = [
    pytest.mark.skipif(not hasattr(os, "fork"), reason="this system has no fork"),
    pytest.mark.filterwarnings("ignore:.*multi-threaded.*fork:DeprecationWarning"),
]


async def open_and_use(address: str, heard: list[bytes], used: trio.Event) -> None:
    async with WebSocketTransport().dial(address, timeout_s=GUARD_S) as connection:
        for number in range(3):
            await connection.send(b"%d" % number)
            heard.append(await connection.receive())
        used.set()


@pytest.mark.slow
@pytest.mark.parametrize("steps", range(1, STEPS))  # in the first one the port begins to accept
def test_a_connection_that_is_being_opened_stays_with_the_parent(steps):
    errors: list[str] = []

    async def main() -> None:
        transport = WebSocketTransport(on_error=lambda _, error: errors.append(str(error)))
        heard: list[bytes] = []
        used = trio.Event()
        async with trio.open_nursery() as nursery:
            address = await nursery.start(transport.serve, "127.0.0.1:0", echo)
            nursery.start_soon(open_and_use, address, heard, used)
            for _ in range(steps):
                await trio.lowlevel.checkpoint()
            child = os.fork()
            if not child:
                with trio.CancelScope(shield=True):
                    await trio.sleep(0.01)  # time for its tasks to do harm
                os._exit(0)
            await trio.to_thread.run_sync(os.waitpid, child, 0)
            with trio.fail_after(GUARD_S):
                await used.wait()
            nursery.cancel_scope.cancel()
        assert heard == [b"0", b"1", b"2"]

    run_and_fork(main)
    assert not errors


@pytest.mark.slow
def test_a_child_of_a_thread_keeps_no_port_of_its_parent():
    def fork(here: socket.socket, there: socket.socket) -> int:
        child = os.fork()
        if not child:
            here.close()
            there.send(b"forked")
            there.recv(1)  # until the parent is done
            os._exit(0)
        there.close()
        assert here.recv(6) == b"forked"
        return child

    async def main() -> None:
        transport = WebSocketTransport()
        here, there = socket.socketpair()
        with here, there:
            async with trio.open_nursery() as nursery:
                # If possible at an address of its own, where no other test takes the port.
                host = "127.0.0.9" if is_address_here("127.0.0.9") else "127.0.0.1"
                address = await nursery.start(transport.serve, f"{host}:0", echo)
                child = await trio.to_thread.run_sync(fork, here, there)
                nursery.cancel_scope.cancel()
            async with trio.open_nursery() as nursery:
                assert await nursery.start(transport.serve, address, echo) == address
                nursery.cancel_scope.cancel()
        assert await trio.to_thread.run_sync(os.waitpid, child, 0) == (child, 0)

    run_and_fork(main)


@pytest.mark.slow
@pytest.mark.parametrize("goes_on", [False, True])
def test_a_trio_that_has_moved_its_parts_still_leaves_the_parent_its_connections(
    monkeypatch, capfd, goes_on
):
    """The child cannot find trio's internals. If it goes on with trio, it exits with code 1."""
    monkeypatch.setattr(forking, "_RUN_MODULE", "trio.moved")
    ended_with: list[int] = []

    async def main() -> None:
        transport = WebSocketTransport()
        async with trio.open_nursery() as nursery:
            address = await nursery.start(transport.serve, "127.0.0.1:0", echo)
            async with transport.dial(address, timeout_s=GUARD_S) as connection:
                child = os.fork()
                if not child:
                    if goes_on:
                        await connection.send(b"of the child")
                        await trio.lowlevel.checkpoint()
                    os._exit(0)
                _, status = await trio.to_thread.run_sync(os.waitpid, child, 0)
                ended_with.append(os.waitstatus_to_exitcode(status))
                with trio.fail_after(GUARD_S):
                    for _ in range(3):
                        await connection.send(b"of the parent")
                        assert await connection.receive() == b"of the parent"
            nursery.cancel_scope.cancel()

    run_and_fork(main)
    assert ended_with == [int(goes_on)]
    assert ("cannot continue there: with trio" in capfd.readouterr().err) == goes_on
