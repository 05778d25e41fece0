"""Three real processes over websockets: levels, large values, the JSON codec."""

import json

import pytest

from cluster.client import Consistency, connect
from cluster.launch import launch_cluster
from tests.process.kit.raw import PATIENCE_S, UNHURRIED

pytestmark = pytest.mark.process

ONE, QUORUM, ALL = Consistency.ONE, Consistency.QUORUM, Consistency.ALL


async def through_every_node(cluster, level, values, **options):
    """Write one value through each node, then read all values through each."""
    for node in cluster.nodes:
        async with connect(node.ws, consistency=level, timeout=PATIENCE_S, **options) as cache:
            for key, value in values.items():
                await cache.set(f"{node.id}/{level.name}/{key}", value)
    for node in cluster.nodes:
        async with connect(node.ws, consistency=level, timeout=PATIENCE_S, **options) as cache:
            for writer in cluster.nodes:
                for key, value in values.items():
                    assert await cache.get(f"{writer.id}/{level.name}/{key}") == value


async def test_writes_through_each_node_are_read_through_each(shared_cluster):
    values = {"bytes": b"\x00\xff", "text": "grüße", "number": -1.5, "nested": {"a": [None, True]}}
    for level in (QUORUM, ALL):
        await through_every_node(shared_cluster, level, values)
    async with connect(*shared_cluster.addresses, timeout=PATIENCE_S) as cache:
        items = {f"many-{number}": "x" * 100 for number in range(5_000)}
        await cache.set_many(items, ttl=None, timeout=PATIENCE_S)
        assert await cache.get_many(items, timeout=PATIENCE_S) == items
        await cache.set("big", b"x" * (1 << 20), consistency=ALL)
        assert await cache.get("big", consistency=ALL) == b"x" * (1 << 20)
        await cache.delete("big", consistency=ALL)
        assert await cache.get("big", consistency=ONE) is None


@pytest.mark.nightly
async def test_the_json_codec_works_end_to_end(tmp_path):
    options = ("--codec", "json", "--log-format", "json", *UNHURRIED)
    async with launch_cluster(3, options=options, log_dir=tmp_path) as cluster:
        values = {"bytes": b"\x00\xff", "text": "grüße", "number": 7, "nested": {"$b64": ["x"]}}
        for codec in ("json", "msgpack"):
            await through_every_node(cluster, ALL, values, codec=codec)
        async with connect(*cluster.addresses, codec="json", timeout=PATIENCE_S) as cache:
            items = {f"key-{number}": "x" * 1000 for number in range(3000)}
            await cache.set_many(items, ttl=None, timeout=PATIENCE_S)
            assert await cache.get_many(items, timeout=PATIENCE_S) == items
            await cache.set("big", b"x" * (1 << 20), ttl=None, consistency=ALL, timeout=PATIENCE_S)
            assert await cache.get("big", consistency=ALL, timeout=PATIENCE_S) == b"x" * (1 << 20)
        for node in cluster.nodes:
            for line in node.log_path.read_text().splitlines():
                assert json.loads(line)["node"] == node.id
