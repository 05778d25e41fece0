"""A write that has waited in a paused node is dropped if its client has given up."""

import socket
import sys
from contextlib import ExitStack

import h2.connection
import pytest
import trio

from cluster.launch import launch_cluster
from cluster.net.addresses import parse_address
from cluster.redis.core.commands.answers import encoded
from tests.process.kit.raw import PATIENCE_S

pytestmark = [
    pytest.mark.process,
    pytest.mark.skipif(sys.platform != "linux", reason="only Linux tells when data has arrived"),
]

TIMEOUT_S = 0.2
PORTS = ("--resp", "127.0.0.1:0", "--resp-ordered", "127.0.0.1:0")


def http(method, path, body=b""):
    head = f"{method} {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len(body)}\r\n\r\n"
    return head.encode() + body


def http2_put(key):
    client = h2.connection.H2Connection()
    client.initiate_connection()
    target = {":method": "PUT", ":scheme": "http", ":authority": "localhost"}
    client.send_headers(1, [*target.items(), (":path", f"/v1/cache/{key}")])
    client.send_data(1, b"1", end_stream=True)
    return client.data_to_send()


def ask(address, data):
    """Send bytes as `nc` does, and return the whole reply."""
    with socket.create_connection(parse_address(address), PATIENCE_S) as link:
        link.sendall(data)
        link.shutdown(socket.SHUT_WR)
        return link.makefile("rb").read()


@pytest.mark.parametrize("is_pooled", [False, True])
async def test_only_the_writes_of_clients_that_have_timed_out_are_dropped(tmp_path, is_pooled):
    async with launch_cluster(1, options=PORTS, log_dir=tmp_path) as cluster:
        (node,) = cluster.nodes
        for address in (node.resp, node.resp_ordered):
            assert ask(address, b"SET kept 1\r\n") == b"+OK\r\n"
        assert b" 204 " in ask(node.http, http("PUT", "/v1/cache/kept", b"1"))
        large = bytes(900_000)
        redis_writes = [
            b"SET plain 1\r\n",
            b"MULTI\r\nINCR transaction\r\nEXEC\r\n",
            b"DEL kept\r\n",
            encoded([b"SET", b"large", large]),
        ]
        abandoned = [(at, data) for at in (node.resp, node.resp_ordered) for data in redis_writes]
        abandoned += [
            (node.http, http("PUT", "/v1/cache/put", b"1") + http("POST", "/v1/incr/pipelined")),
            (node.http, http("PUT", "/v1/cache/upload", large)),
            (node.http, http("DELETE", "/v1/cache/kept")),
        ]
        with ExitStack() as stack:

            def dial(address):
                link = socket.create_connection(parse_address(address), PATIENCE_S)
                link.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 2 * len(large))
                if is_pooled:
                    link.sendall(http("GET", "/healthz") if address == node.http else b"PING\r\n")
                    link.recv(1024)
                return stack.enter_context(link)

            leaving = [(dial(address), data) for address, data in abandoned]
            waiting, half_closed = dial(node.http), dial(node.http)
            await trio.sleep(TIMEOUT_S)
            node.pause()
            leaving.append((socket.create_connection(parse_address(node.http)), http2_put("h2")))
            for link, data in leaving:
                link.setblocking(False)
                link.send(data)
            waiting.sendall(http("PUT", "/v1/cache/waiting", b"1"))
            half_closed.sendall(http("PUT", "/v1/cache/half", b"1"))
            half_closed.shutdown(socket.SHUT_WR)
            await trio.sleep(TIMEOUT_S)
            for link, _ in leaving:
                link.close()
            await trio.sleep(2 * TIMEOUT_S)  # TCP fills the last of a window only after 0.2 s
            node.resume()
            assert b" 204 " in waiting.recv(1024)
            assert b" 204 " in half_closed.recv(1024)
        await trio.sleep(1)
        assert sorted(ask(node.resp, b"KEYS *\r\n").split()[2::2]) == [b"half", b"kept", b"waiting"]
        assert ask(node.resp_ordered, b"KEYS *\r\n").split()[2::2] == [b"kept"]
