"""The kernel's counters of a TCP connection, and the notes that links make of them."""

import socket
import sys
import time
from types import SimpleNamespace

import pytest

from actors import TraceLog
from cluster.net.tcp.counters import TcpCounters, counters_of, read_counters, unread_s
from cluster.net.tcp.stream import TcpStream
from cluster.services.peers.link import _Retransmissions


@pytest.mark.slow
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has these counters")
def test_data_that_waited_in_the_socket_shows_how_long():
    with (
        socket.create_server(("127.0.0.1", 0)) as server,
        socket.create_connection(server.getsockname()) as client,
    ):
        stream = TcpStream(server.accept()[0])
        time.sleep(0.1)
        began = time.monotonic()
        client.sendall(b"tea")
        time.sleep(0.1)
        assert stream.receive_now(3) == b"tea"
        assert 0.08 <= unread_s(stream) <= time.monotonic() - began + 0.02
        stream.close()
        assert counters_of(stream) == TcpCounters()


def test_other_streams_have_no_counters():
    one, other = socket.socketpair()
    with one, other:
        assert read_counters(one) == counters_of(object()) == TcpCounters()


def test_a_link_notes_only_new_retransmissions():
    now = count = 0
    trace = TraceLog("n1", prefix=1, clock=lambda: now)
    connection = SimpleNamespace(tcp_counters=lambda: TcpCounters(retransmissions=count))
    note = _Retransmissions(connection, trace, "n2")
    for now, count in [(2, 0), (4, 3), (4.1, 4), (6, 5), (8, 5)]:  # noqa: B007 - the lambdas read them
        note()
    notes = [(each.at, each.took, each.outcome, each.bytes) for each in trace.records()]
    assert notes == [(4, 2, "n2", 3), (6, 2, "n2", 2)]
