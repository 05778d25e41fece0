"""Nodes in threads: what they serve, what they leave alone, and how they fail."""

import asyncio
import gc
import logging
import os
import resource
import signal
import socket
import subprocess
import sys
import threading
import urllib.request
from datetime import timedelta

import pytest
import redis
import trio
from loguru import logger

from cluster import local
from cluster.client import asyncio as on_asyncio
from cluster.client import blocking
from cluster.client import trio as on_trio
from cluster.errors import ConfigError, NodeFailed, WrongContext
from cluster.net.addresses import parse_address
from cluster.services.replicator.replicator import Replicator
from tests.local.kit.watching import once_back
from tests.process.kit.raw import PATIENCE_S


def connect(*addresses):
    return blocking.connect(*addresses, timeout=PATIENCE_S)


def threads():
    return [each.name for each in threading.enumerate() if each.name.startswith("cluster.local")]


@pytest.mark.slow
def test_all_clients_share_one_node(monkeypatch):
    monkeypatch.setenv("HYPERCACHE_MISSPELT", "of another node")

    async def count(client):
        async with client.connect(node.address, timeout=PATIENCE_S) as cache:
            return await cache.incr("n")

    with local.node(resp=True, http=True, request_timeout=timedelta(seconds=30)) as node:
        with connect(node.address) as cache:
            assert cache.incr("n") == 1
        assert trio.run(count, on_trio) == 2
        assert asyncio.run(count(on_asyncio)) == 3
        with redis.Redis.from_url(node.redis_url) as client:
            assert client.incr("n") == 4
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with direct.open(f"http://{node.http_address}/healthz") as answer:
            assert answer.status == 200
    assert not node.running
    assert threads() == []
    for address in (node.address, node.http_address, node.resp_address):
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection(parse_address(address))


def state_of_process():
    return (
        [signal.getsignal(each) for each in signal.valid_signals()],
        (gc.isenabled(), gc.get_threshold(), list(gc.callbacks)),
        (list(logging.root.handlers), logging.root.level, sys.stdout, sys.stderr),
        resource.getrlimit(resource.RLIMIT_NOFILE),
    )


@pytest.mark.slow
def test_the_process_is_left_alone_and_the_log_is_silent_unless_asked_for():
    lines = []
    sink = logger.add(lambda line: lines.append(line.record["name"]))
    try:
        before, frozen = state_of_process(), gc.get_freeze_count()
        with local.node():
            assert state_of_process() == before
            assert gc.get_freeze_count() <= frozen
            logger.info("of the program")
        assert lines == [__name__]
        with local.node(log=True):
            assert any(name.startswith("cluster.") for name in lines)
    finally:
        logger.remove(sink)


@pytest.mark.slow
def test_options_come_from_arguments_then_from_their_file(tmp_path):
    (tmp_path / "node.toml").write_text('node_id = "filed"\nvalue_max = "2KiB"\n')
    with local.node(config=tmp_path / "node.toml", value_max="4KiB", no_hints=True) as node:
        assert node.id == "filed"
        with connect(node.address) as cache:
            cache.set("k", b"x" * 3000)
        with pytest.raises(ConfigError, match="resp=True"):
            _ = node.redis_url


@pytest.mark.slow
def test_a_node_starts_again_at_its_address_with_its_disk(tmp_path):
    with local.node(data_dir=tmp_path) as node, connect(node.address) as cache:
        cache.set("k", 1)
        with pytest.raises(ConfigError, match="used by another process"):
            local.node(data_dir=tmp_path)
        node.stop()
        assert not node.running
        node.start()
        assert once_back(cache.get, "k") == 1


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"memory_mx": "1GiB"}, "is it --memory-max"),
        ({"memory_max": "much"}, "--memory-max"),
        ({"seed": {"a": 1}}, "seed: takes text or a number, not dict"),
        ({"log_level": "debug"}, "log=True"),
    ],
)
def test_a_bad_option_is_one_line(options, message):
    with pytest.raises(ConfigError, match=message) as raised:
        local.node(**options)
    assert "\n" not in str(raised.value)


@pytest.mark.slow
@pytest.mark.parametrize("option", ["bind", "http", "resp"])
def test_a_taken_port_is_one_line_and_leaves_nothing_behind(option, tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as taken:
        address = f"127.0.0.1:{taken.getsockname()[1]}"
        with pytest.raises(NodeFailed, match=f"choose another port with --{option}$"):
            local.node(data_dir=tmp_path, **{option: address})
    assert threads() == []
    local.node(data_dir=tmp_path).close()


@pytest.mark.slow
def test_the_crash_of_a_node_is_raised_at_the_end_of_its_block(monkeypatch):
    node = local.node()
    monkeypatch.setattr(Replicator, "receive", lambda *_: 1 / 0)
    with pytest.raises(NodeFailed, match="ZeroDivisionError"):
        node.close()


@pytest.mark.slow
def test_a_cluster_goes_on_without_a_node_and_takes_it_back():
    with local.nodes(3, virtual_nodes=256) as cluster, connect(*cluster.addresses) as cache:
        first, second, _ = cluster.nodes
        cache.set("k", 1)
        first.stop()
        assert cache.get("k") == 1
        first.start()
        cache.set("k", 2)
        second.stop()
        assert cache.get("k") == 2
    assert threads() == []


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_a_forked_process_uses_the_node_and_keeps_neither_ports_nor_directory(tmp_path):
    ours, theirs = socket.socketpair()
    with ours, theirs, local.node(data_dir=tmp_path, resp=True, http=True) as node:
        if not (child := os.fork()):
            try:
                with connect(node.address) as cache:
                    cache.set("k", "of the child")
                with pytest.raises(WrongContext):
                    node.stop()
                node.close()
                theirs.send(b"!")
                theirs.recv(1)
            finally:
                os._exit(0)
        try:
            theirs.close()
            assert ours.recv(1) == b"!"
            node.stop()
            node.start()
            with connect(node.address) as cache:
                assert cache.get("k") == "of the child"
        finally:
            os.kill(child, signal.SIGKILL)
            os.waitpid(child, 0)


@pytest.mark.process
@pytest.mark.parametrize(
    ("before", "code", "last_line"),
    [
        ("", 0, ""),  # a node that is never closed does not keep the program from ending
        ("from gevent import monkey; monkey.patch_all()", 1, "use cluster.local.shared(directory)"),
    ],
)
def test_a_program_ends_by_itself(before, code, last_line):
    command = [sys.executable, "-c", f"{before}\nimport cluster.local\ncluster.local.node()"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_S, check=False)
    assert done.returncode == code
    assert done.stderr.strip().endswith(last_line) if last_line else done.stderr == ""


@pytest.mark.slow
def test_the_ordered_port_alone_stays_over_a_restart():
    with local.node(resp_ordered=True, virtual_nodes=256, request_timeout="30s") as node:
        url = node.ordered_redis_url
        node.stop()
        node.start()
        with redis.Redis.from_url(url) as client:
            client.rpush("jobs", "a")
            assert client.brpop("jobs") == (b"jobs", b"a")
