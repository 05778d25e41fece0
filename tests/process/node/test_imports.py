"""A node imports nothing once it serves, so it keeps working without free descriptors."""

import http.client
import resource
import sys
from contextlib import ExitStack, closing, suppress

import pytest
import redis
import trio

from cluster.client.blocking import connect
from cluster.errors import ClusterError
from cluster.launch import launch_cluster
from cluster.management.http.endpoints import ENDPOINTS
from cluster.management.http.value_bodies import CHARSETS
from tests.process.kit.raw import PATIENCE_S, UNHURRIED

pytestmark = [
    pytest.mark.process,
    pytest.mark.skipif(sys.platform != "linux", reason="needs prlimit"),
]

NOTING_IMPORTS = """
import gc, os, sys
from cluster import node

def note(event, given):
    if event == "import" and given[0] != "trio._socket.fromshare":  # no file: a Windows function
        os.write(2, f"late import: {given[0]}\\n".encode())

def before_ready(freeze=node.collect_and_freeze):
    sys.addaudithook(note)
    freeze()

node.collect_and_freeze = before_ready
sys.exit(node.main())
"""


def use_without_descriptors(node):
    with ExitStack() as stack:
        caches = [
            stack.enter_context(connect(node.ws, timeout=PATIENCE_S, codec=codec, near=60))
            for codec in ("msgpack", "json")
        ]
        stores = [
            stack.enter_context(redis.from_url(f"redis://{address}", socket_timeout=PATIENCE_S))
            for address in (node.resp, node.resp_ordered)
        ]
        web = stack.enter_context(
            closing(http.client.HTTPConnection(node.http, timeout=PATIENCE_S))
        )

        def ask(*request):
            web.request(*request)
            with web.getresponse() as reply:
                reply.read()
                return reply.status

        assert all(store.info() for store in stores)  # the node's own clients connect, too
        assert ask("GET", "/v1/cache/text") == 404
        limits = resource.prlimit(node.pid, resource.RLIMIT_NOFILE)
        resource.prlimit(node.pid, resource.RLIMIT_NOFILE, (3, limits[1]))
        stack.callback(resource.prlimit, node.pid, resource.RLIMIT_NOFILE, limits)

        for cache in caches:
            cache.set("value", [frozendict(a={1})])
            assert cache.get_or_load("loaded", lambda: 1, 60) == 1
            assert "value" in cache.keys("")
            with suppress(ClusterError):
                cache.control("no_such_topic")
        for store in stores:
            assert store.hset("hash", "a", 1) + store.delete("hash") == 2
            assert store.info()["redis_version"]
        assert stores[1].eval("return cjson.encode({redis.call('incr', 'n')})", 0) == b"[1]"
        for charset in CHARSETS:
            headers = {"content-type": f"text/plain; charset={charset}"}
            assert ask("PUT", "/v1/cache/text", "a".encode(charset), headers) < 300
        for each in ENDPOINTS:
            if each.method == "GET" and each.content != "text/event-stream":
                assert ask("GET", each.path.replace("{key}", "value")) != 500, each.path


@pytest.mark.parametrize("mode", ["normal", pytest.param("all", marks=pytest.mark.nightly)])
async def test_a_node_that_serves_imports_nothing(tmp_path, mode):
    command = (sys.executable, "-X", f"lazy_imports={mode}", "-c", NOTING_IMPORTS)
    options = (
        *UNHURRIED, "--resp", "127.0.0.1:0", "--resp-ordered", "127.0.0.1:0", "--memory-only",
    )  # fmt: skip
    async with launch_cluster(1, command=command, options=options, log_dir=tmp_path) as cluster:
        node = cluster.node("n1")
        await trio.to_thread.run_sync(use_without_descriptors, node)
    lines = node.log_path.read_text().splitlines()
    assert [line for line in lines if "late import" in line or "Traceback" in line] == []
