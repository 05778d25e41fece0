"""The traces of real nodes list slow and failed calls from every port."""

import json
import sys
from contextlib import AsyncExitStack
from functools import partial

import pytest
import trio

from cluster.client import connect
from cluster.errors import ClusterError
from cluster.launch import launch_cluster
from cluster.net.addresses import parse_address
from cluster.redis.core.ordered.sending.pending import LATE_START_S
from tests.process.incidents.load import PortError, _http_call, _redis_call
from tests.process.kit.raw import PATIENCE_S
from tests.process.node.test_trace import show

pytestmark = pytest.mark.process

PAUSE_S = 1.5


def traced_cluster(nodes, folder):
    options = ("--trace", f"{folder}/{{node}}.trace", "--trace-sample", "0")
    ports = ("--resp", "127.0.0.1:0", "--resp-ordered", "127.0.0.1:0")
    return launch_cluster(nodes, options=(*options, *ports), log_dir=folder)


def writes_at(node):
    return {
        "redis": partial(_redis_call, node.resp, "set", "redis"),
        "redis-db16:ordered": partial(_redis_call, node.resp_ordered, "set", "ordered"),
        "http": partial(_http_call, node.http, "set", "http"),
    }


async def listed(folder, view):
    rows = map(json.loads, await show(folder, view, 1000, "--json"))
    return {row["key"]: row for row in reversed([*rows]) if row["kind"] == "call"}


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux tells when data has arrived")
async def test_a_call_that_waited_in_the_socket_of_a_paused_node_has_its_whole_duration(tmp_path):
    async with traced_cluster(1, tmp_path) as cluster:
        (node,) = cluster.nodes
        writes = writes_at(node)
        await _redis_call(node.resp_ordered, "set", "warm")
        await _http_call(node.http, "set", "warm")
        node.pause()
        async with trio.open_nursery() as nursery:
            for write in writes.values():
                nursery.start_soon(write)
            await trio.testing.wait_all_tasks_blocked(0.05)
            await trio.sleep(PAUSE_S)
            node.resume()
    rows = await listed(tmp_path, "--slow")
    for key in writes:
        assert rows[key]["seconds"] >= 0.9 * PAUSE_S
        assert (rows[key]["cause"], rows[key]["cause_at"]) == ("stall", ["n1"])


async def test_a_wait_in_the_socket_does_not_drop_the_commands_of_a_client_that_has_left(tmp_path):
    count = 300
    async with traced_cluster(1, tmp_path) as cluster, AsyncExitStack() as stack:
        (node,) = cluster.nodes
        streams = []
        for address in (node.resp, node.resp_ordered):
            await _redis_call(address, "set", "warm")
            stream = await trio.open_tcp_stream(*parse_address(address))
            streams.append(await stack.enter_async_context(stream))
        node.pause()
        for stream in streams:
            await stream.send_all(b"SET a 1\r\nECHO done\r\n" * count)
            await stream.send_eof()
        await trio.sleep(1.2 * LATE_START_S)
        node.resume()
        for stream in streams:
            with trio.fail_after(PATIENCE_S):
                assert b"".join([each async for each in stream]).count(b"done") == count


@pytest.mark.nightly
async def test_a_failed_call_has_its_operation_key_and_reason(tmp_path):
    async with traced_cluster(3, tmp_path) as cluster:
        node, *others = cluster.nodes
        async with connect(node.ws, timeout=PATIENCE_S / 10) as cache:
            for each in others:
                await each.kill()
            for write in (*writes_at(node).values(), partial(cache.set, "websocket", 1)):
                with pytest.raises((PortError, ClusterError)):
                    await write()
    rows = await listed(tmp_path, "--failed")
    assert {key: row["type"] for key, row in rows.items()} == {
        "redis": "SET",
        "redis-db16:ordered": "SET",
        "http": "PUT /v1/cache/{key}",
        "websocket": "set",
    }
    assert all(row["reason"] for row in rows.values())
