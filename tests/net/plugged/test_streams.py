"""Transports that misbehave. `test_contract` has those that behave."""

import errno

import pytest
import trio
import trio.testing
from loguru import logger

from cluster.client import connect
from cluster.client.control.link import ask_node
from cluster.client.drivers import client_connections
from cluster.core.telemetry.plugin_failures import REPORTED_S, PluginFailures
from cluster.errors import ConfigError, ConnectionLost, Timeout, Unavailable
from cluster.net.plugged import relay, streams
from cluster.net.tcp.bind import is_taken, open_listeners
from cluster.net.websocket.transport import LinkTransport, WebSocketTransport
from tests.kit.transports import Wrapped
from tests.net.worlds import DIAL_S, PluggedWorld, RelayedWorld, connected, echo, serving

SAID = {
    "raises": "raised RuntimeError: out of order",
    "raises a group": "raised CancelledError",
    "is unprintable": "raised Unprintable",
    "exits": "raised SystemExit: no settings",
    "returns": "returned int, not ",
    "hangs": "did not return within 0.01 s",
}
AT_ONCE = [how for how in SAID if how != "hangs"]


@pytest.fixture
def log():
    lines = []
    handler = logger.add(lines.append, format="{message}")
    yield lines
    logger.remove(handler)


def broken(method, how):
    """Return a world in whose transport this method fails; `how` is a key of `SAID`."""
    world = RelayedWorld()
    (world.folder / method).write_text(how)
    return world


async def round_trip(world, address, timeout_s=DIAL_S):
    async with world.client.dial(address, timeout_s=timeout_s) as connection:
        await connection.send(b"hello")
        assert await connection.receive() == b"hello"


@pytest.mark.parametrize("how", SAID)
async def test_a_failure_to_listen_is_an_error_of_the_port(how, monkeypatch):
    if how == "hangs":
        monkeypatch.setattr(streams, "LISTEN_TIMEOUT_S", 0.01)
    with pytest.raises(OSError, match=f"cannot listen on n1:1: Wrapped.listen {SAID[how]}"):
        await broken("listen", how).server.serve("n1:1", echo)


@pytest.mark.parametrize("how", AT_ONCE)
async def test_a_failure_to_dial_is_a_lost_connection(how):
    with pytest.raises(ConnectionLost, match=f"connect to n1:1: Wrapped.dial {SAID[how]}"):
        await round_trip(broken("dial", how), "n1:1")


async def test_a_failure_is_reported_for_a_while_but_a_refused_connection_is_none():
    world, failures = RelayedWorld(), PluginFailures()
    plugged = streams.PluggedStreams(world.streams, failures)
    for how, expected in (("", []), ("raises", ["transport"])):
        (world.folder / "dial").write_text(how)
        with pytest.raises(ConnectionLost):
            await plugged.dial(None, "n1:1")
        assert [row["plugin"] for row in failures.recent(trio.current_time())] == expected
    assert failures.recent(trio.current_time() + REPORTED_S) == []


async def test_the_tcp_port_is_freed_if_the_transport_cannot_listen():
    asked = []

    class OnTcp:
        async def listen(self, address):
            asked.append(address)
            await open_listeners(address, 1)

    server = WebSocketTransport(streams=streams.PluggedStreams(OnTcp(), also_tcp=True))
    with pytest.raises(OSError, match="--also-tcp"):
        await server.serve("127.0.0.1:0", echo)
    assert [is_taken(address) for address in asked] == [False]


async def test_a_dial_that_hangs_names_the_transport():
    with pytest.raises(ConnectionLost, match="n1:1 by Wrapped: no answer within"):
        await round_trip(broken("dial", "hangs"), "n1:1", 0.01)


@pytest.mark.parametrize("attempt_s", [0.001, 60])
async def test_a_client_names_its_hanging_transport(attempt_s, monkeypatch):
    monkeypatch.setattr(client_connections, "DIAL_TIMEOUT_S", attempt_s)
    with pytest.raises(Unavailable, match="n1:1 by Wrapped: no answer"):
        async with connect("n1:1", transport=broken("dial", "hangs").streams, timeout=0.05):
            pass


async def test_a_command_names_its_hanging_transport():
    hanging = broken("dial", "hangs").streams
    with pytest.raises(Timeout, match="n1:1 by Wrapped did not answer"):
        await ask_node("n1:1", "status", {}, 0.01, streams=hanging)


async def test_a_method_that_is_not_async_is_named():
    world = RelayedWorld()
    world.streams.dial = lambda _address: None
    with pytest.raises(ConnectionLost, match="dial is not async"):
        await round_trip(world, "n1:1")


@pytest.mark.slow
@pytest.mark.parametrize("how", AT_ONCE)
async def test_a_listener_is_asked_again_after_a_failure(how, log):
    world = broken("accept", how)
    async with serving(world, echo) as address:
        await trio.testing.wait_all_tasks_blocked()
        (world.folder / "accept").unlink()
        await round_trip(world, address)
    assert world.server.turned_away["accept"].value
    assert f"Door.accept {SAID[how]}" in log[0]


@pytest.mark.slow
@pytest.mark.parametrize("is_link", [False, True])
@pytest.mark.parametrize(
    ("method", "how"),
    [("send_all", "raises"), ("send_all", "hangs"), *(("receive_some", how) for how in AT_ONCE)],
)
async def test_a_failing_stream_ends_its_connection_with_the_reason(
    method, how, is_link, monkeypatch
):
    world = PluggedWorld()
    kind = LinkTransport if is_link else WebSocketTransport
    world.client = kind(streams=Wrapped(world.folder))
    reason = f"Pipe.{method} {SAID[how]}"

    async def talk(connection):
        await connection.send(b"hello")
        await connection.receive()  # the call that waits already may still succeed
        await connection.receive()

    async with connected(world, echo) as connection:
        if how == "hangs":
            monkeypatch.setattr(relay, "SEND_TIMEOUT_S", 0.01)
        (world.folder / method).write_text(how)
        with pytest.raises(ConnectionLost, match=reason):
            await talk(connection)
        with pytest.raises(ConnectionLost, match=reason):
            await round_trip(world, connection.remote)


@pytest.mark.parametrize("how", ["raises", "hangs"])
async def test_a_failure_to_close_is_logged(how, log, monkeypatch):
    world = broken("aclose", how)
    if how == "hangs":
        monkeypatch.setattr(relay, "CLOSE_TIMEOUT_S", 0.01)
    async with serving(world, echo) as address:
        await round_trip(world, address)
    assert f"Pipe.aclose {SAID[how]}" in "".join(log)


async def test_port_0_stands_for_a_limited_number_of_other_ports():
    world, tried = RelayedWorld(), set()

    async def listen(address):
        tried.add(address)
        raise OSError(errno.EADDRINUSE, "taken")

    world.streams.listen = listen
    with pytest.raises(OSError, match="address already in use"):
        await world.server.serve("n1:0", echo)
    assert len(tried - {"n1:0"}) == streams.PORTS_TRIED_MAX


@pytest.mark.parametrize("transport", [Wrapped, "unix_sockets:UnixSockets"])
async def test_the_client_takes_an_object(transport):
    with pytest.raises(ConfigError, match="give an object with the method dial"):
        async with connect("n1:1", transport=transport):
            pass


async def test_a_broken_stream_keeps_its_cause():
    async def fail():
        raise trio.BrokenResourceError from OSError("bad certificate")

    stream, _ = trio.testing.memory_stream_pair()
    stream.receive_stream.receive_some_hook = fail
    failures = []
    async with trio.open_nursery() as nursery:
        adopted = await relay.adopt(nursery, stream, "n1:1", failures.append)
        assert await adopted.receive_some() == b""
        adopted.close()
        nursery.cancel_scope.cancel()
    assert "bad certificate" in adopted.trouble
    assert failures == []
