"""A node that stalls right after a reply drops the write that its client then abandons."""

import socket
import sys
import threading
import time
from unittest.mock import patch

import pytest

from cluster import local
from cluster.net.addresses import parse_address
from cluster.net.tcp.stream import TcpStream
from cluster.redis.core.commands.answers import encoded
from cluster.redis.core.ordered.sending.pending import LATE_START_S
from cluster.services.stalls import DELAY_S
from tests.process.kit.raw import PATIENCE_S
from tests.process.node.test_stalled_writes import ask, http

pytestmark = [
    pytest.mark.process,
    pytest.mark.skipif(sys.platform != "linux", reason="only Linux tells when data has arrived"),
]

LAST = b"last-reply"
SHORT_S, LONG_S = 2 * DELAY_S, LATE_START_S + DELAY_S


@pytest.fixture(scope="module")
def node():
    with local.node(virtual_nodes=256, http=True, resp=True, resp_ordered=True) as running:
        for address in running.resp_address, running.resp_ordered_address:
            large = encoded([b"SET", b"large", bytes(100_000) + LAST])
            assert ask(address, b"SET small %s\r\n" % LAST + large) == b"+OK\r\n" * 2
        yield running


def abandon(address, greeting, request, write, stall_s):
    """Stall the node as it sends `LAST`. Meanwhile read that reply, send a write, and time out."""
    send, is_stalled, may_resume = TcpStream._send, threading.Event(), threading.Event()

    def send_and_stall(stream, data):
        sent = send(stream, data)
        if LAST in bytes(data[:sent]) and stream.remote == own_address:
            is_stalled.set()
            may_resume.wait(PATIENCE_S)
        return sent

    with socket.create_connection(parse_address(address), PATIENCE_S) as link:
        own_address = "{}:{}".format(*link.getsockname())
        link.sendall(greeting)
        link.recv(1024)
        with patch.object(TcpStream, "_send", send_and_stall):
            link.sendall(request)
            received = b""
            while LAST not in received:
                received += link.recv(1 << 20)
            assert is_stalled.wait(PATIENCE_S)
        link.sendall(write)
        time.sleep(stall_s)
    may_resume.set()
    time.sleep(DELAY_S)


@pytest.mark.parametrize(
    ("port", "sent", "stall_s"),
    [
        ("resp_address", b"GET small\r\n", SHORT_S),
        ("resp_address", b"GET small\r\n", LONG_S),
        ("resp_address", b"ECHO %s\r\n" % LAST, LONG_S),
        ("resp_address", b"GET large\r\n", SHORT_S),
        (
            "resp_address",
            b"MULTI\r\n" + b"SET a 1\r\n" * 40 + b"ECHO %s\r\nEXEC\r\n" % LAST,
            SHORT_S,
        ),
        ("resp_ordered_address", b"GET small\r\n", SHORT_S),
        ("resp_ordered_address", b"ECHO %s\r\n" % LAST, SHORT_S),
    ],
    ids=["fast path", "fast path, long", "task, long", "large", "transaction", "ordered", "task"],
)
def test_redis(node, request, port, sent, stall_s):
    address, key = getattr(node, port), request.node.name.encode()
    abandon(address, b"PING\r\n", sent, encoded([b"SET", key, b"late"]), stall_s)
    assert ask(address, encoded([b"EXISTS", key])) == b":0\r\n"


def test_http(node):
    greeting, read = http("GET", "/healthz"), http("GET", "/v1/cache/small")
    abandon(node.http_address, greeting, read, http("PUT", "/v1/cache/late", b"1"), SHORT_S)
    assert b" 404 " in ask(node.http_address, http("GET", "/v1/cache/late"))


def test_a_half_closed_client_that_reads_a_reply_slowly_keeps_its_next_request(node):
    assert b" 204 " in ask(node.http_address, http("PUT", "/v1/cache/page", bytes(1_000_000)))
    take_over = TcpStream.__init__

    def with_small_buffer(stream, sock, *arguments):
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
        take_over(stream, sock, *arguments)

    with patch.object(TcpStream, "__init__", with_small_buffer), socket.socket() as link:
        link.settimeout(PATIENCE_S)
        link.connect(parse_address(node.http_address))
        link.sendall(http("GET", "/v1/cache/page"))
        link.recv(1)
        link.sendall(http("PUT", "/v1/cache/pipelined", b"1"))
        time.sleep(SHORT_S)
        link.shutdown(socket.SHUT_WR)
        assert b" 204 " in link.makefile("rb").read()
