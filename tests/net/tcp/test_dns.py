"""Host names without an answer must not block the rest of a program."""

import socket
import threading

import pytest
import trio

from cluster.errors import ConnectionLost
from cluster.net.dial_causes import NotListening
from cluster.net.tcp import dns_threads
from cluster.net.tcp.dns import connect_to, look_up
from cluster.net.websocket.transport import WebSocketTransport
from tests.kit.waiting import block_until

GUARD_S = 60


def resolve_with(monkeypatch, names, answer):
    """Answer lookups of these names with `answer(name)`. Other threads may look up other hosts."""
    real = socket.getaddrinfo

    def getaddrinfo(host, port, family=0, type=0, proto=0, flags=0):  # noqa: A002 - as the real one
        if host in names and not flags & socket.AI_NUMERICHOST:
            return answer(host)
        return real(host, port, family, type, proto, flags)

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)


def unknown(_name):
    raise socket.gaierror(socket.EAI_NONAME, "no such name")


@pytest.fixture
def silent_names(monkeypatch):
    """Let no name server answer until the test ends; yield the requested names."""
    over, asked, threads = threading.Event(), [], []

    def hang(name):
        threads.append(threading.current_thread())
        asked.append(name)
        over.wait()
        unknown(name)

    resolve_with(monkeypatch, {"seed-1", "seed-2", "one-too-many"}, hang)
    yield asked
    over.set()
    for thread in threads:
        thread.join(GUARD_S)


@pytest.mark.usefixtures("autojump_clock")
async def test_dialling_names_for_ever_takes_no_threads_from_others(silent_names):
    transport = WebSocketTransport()
    for _ in range(10):
        for name in ("seed-1", "seed-2"):
            with pytest.raises(ConnectionLost, match="no answer within"):
                async with transport.dial(f"{name}:7946", timeout_s=0.01):
                    pytest.fail("connected to nothing")
    block_until(lambda: len(silent_names) >= 2)
    assert sorted(silent_names) == ["seed-1", "seed-2"], "one lookup of each"
    assert trio.to_thread.current_default_thread_limiter().borrowed_tokens == 0


async def test_a_name_is_known_or_not(monkeypatch):
    with trio.fail_after(GUARD_S):
        for host in ("127.0.0.1", "::1", "localhost"):
            await look_up(host, 1)

        resolve_with(monkeypatch, {"seed-1"}, unknown)
        with pytest.raises(OSError, match="no such name"):
            await look_up("seed-1", 1)
        with pytest.raises(ConnectionLost, match="cannot connect to seed-1:1: no such name"):
            async with WebSocketTransport().dial("seed-1:1", timeout_s=GUARD_S):
                pytest.fail("connected to nothing")


async def test_a_name_that_no_resolver_takes_has_no_address():
    """A part of a host name has at most 63 characters."""
    with pytest.raises(OSError, match="invalid host name"):
        await look_up("n" * 64 + ".example", 1)


async def test_a_lookup_that_has_no_thread_costs_one_dial(monkeypatch):
    def start(_thread):
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(threading.Thread, "start", start)
    with pytest.raises(OSError, match="can't start new thread"):
        await look_up("seed-1.example", 1)


@pytest.mark.usefixtures("silent_names")
async def test_one_lookup_too_many_fails_at_once(monkeypatch):
    monkeypatch.setattr(dns_threads, "LOOKUPS_MAX", 0)
    with trio.fail_after(GUARD_S), pytest.raises(OSError, match="too many host name lookups"):
        await look_up("one-too-many", 1)


async def test_a_dial_looks_up_once_and_tries_all_addresses(monkeypatch):
    """With a slow name server, two lookups do not fit into the time for a dial."""
    asked = []

    def answer(name):
        asked.append(name)
        return [(sock.family, sock.type, sock.proto, "", sock.getsockname()) for sock in ends]

    with socket.socket() as refusing, socket.create_server(("127.0.0.1", 0)) as listening:
        refusing.bind(("127.0.0.1", 0))
        ends = [refusing, listening]
        resolve_with(monkeypatch, {"node"}, answer)
        with trio.fail_after(GUARD_S):
            async with await connect_to("node:1") as stream:
                assert stream.socket.getpeername() == listening.getsockname()
        assert asked == ["node"]
        ends = [refusing, refusing]
        with pytest.raises(NotListening, match=r"to node:1: connection refused$"):
            async with WebSocketTransport().dial("node:1", timeout_s=GUARD_S):
                pytest.fail("connected to nothing")
