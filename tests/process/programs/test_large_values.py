"""With `--value-max 16MiB` alone, a value of that size passes through every client and port."""

import asyncio
import random
import subprocess
import sys
import urllib.request

import pytest
import redis
import trio

from cluster import client, local
from cluster.client import asyncio as on_asyncio
from cluster.client import blocking

pytestmark = pytest.mark.nightly

PATIENCE_S = 60
OPTIONS = {"resp": True, "resp_ordered": True, "http": True, "virtual_nodes": 256}


@pytest.fixture(scope="module")
def nodes():
    with local.nodes(3, value_max="16MiB", request_timeout=f"{PATIENCE_S}s", **OPTIONS) as cluster:
        yield cluster.nodes


@pytest.fixture
def value(request):
    return random.Random(request.node.name).randbytes(16 << 20)


def test_python_clients(nodes, value):
    async def copy(module, source, target):
        async with module.connect(nodes[1].address, timeout=PATIENCE_S) as cache:
            await cache.set(target, await cache.get(source))

    with blocking.connect(nodes[0].address, timeout=PATIENCE_S) as cache:
        assert cache.add("a", value)
        trio.run(copy, client, "a", "b")
        asyncio.run(copy(on_asyncio, "b", "c"))
        assert [each == value for each in cache.get_many(["a", "b", "c"]).values()] == [True] * 3


def test_http(nodes, value):
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    urls = [f"http://{node.http_address}/v1/cache/page" for node in nodes]
    headers = {"content-type": "application/octet-stream"}
    opener.open(urllib.request.Request(urls[0], value, headers, method="PUT")).close()
    with opener.open(urls[1]) as answer:
        assert hash(answer.read()) == hash(value)


@pytest.mark.parametrize(
    ("url", "prefix"), [("redis_url", "r"), ("ordered_redis_url", "redis-db16:r")]
)
def test_redis_ports_and_backups(nodes, value, url, prefix, tmp_path):
    command = [sys.executable, "-m", "cluster", "--target", nodes[0].address]
    arguments = [tmp_path / "backup", "--prefix", f"{prefix}ows", "--timeout", f"{PATIENCE_S}s"]
    with (
        redis.from_url(getattr(nodes[0], url), socket_timeout=PATIENCE_S) as one,
        redis.from_url(getattr(nodes[1], url), socket_timeout=PATIENCE_S) as other,
    ):
        assert one.set("rows", value)
        subprocess.run([*command, "export", *arguments], check=True)
        assert hash(other.getdel("rows")) == hash(value)
        subprocess.run([*command, "import", *arguments], check=True)
        assert hash(other.eval("return redis.call('get', KEYS[1])", 1, "rows")) == hash(value)
