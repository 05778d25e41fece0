"""Programs for Redis, with their own libraries, use real nodes, of which one is killed."""

import asyncio
import socket
from functools import partial
from threading import Event

import pytest
import redis
import trio
from django.core.cache.backends.redis import RedisCache

from cluster.launch import launch_cluster
from cluster.net.addresses import format_address
from tests.kit.ports import free_port
from tests.kit.sockets import further_loopbacks
from tests.process.kit.raw import UNHURRIED

pytestmark = pytest.mark.process

NAME = "cache.test"


@pytest.fixture
def hosts(monkeypatch):
    """Return an address for each of three nodes, and let a host name resolve to all of them."""
    addresses = ("127.0.0.1", *further_loopbacks(2))
    look_up = socket.getaddrinfo

    def looked_up(host, *arguments, **options):
        names = addresses if host == NAME else (host,)
        return [found for name in names for found in look_up(name, *arguments, **options)]

    monkeypatch.setattr(socket, "getaddrinfo", looked_up)
    return addresses


@pytest.mark.nightly
async def test_programs_go_on_when_their_node_is_killed(hosts, tmp_path):
    port = free_port("0.0.0.0")
    own = [("--resp", format_address(host, port)) for host in hosts]
    launched = launch_cluster(3, options=UNHURRIED, own_options=own, log_dir=tmp_path)
    async with launched as cluster:
        url = f"redis://{NAME}:{port}"
        with redis.Redis.from_url(url) as client:
            await trio.to_thread.run_sync(use, client)
            await trio.to_thread.run_sync(use_django, url)
            async with trio.open_nursery() as nursery:
                busy = [Busy(port, "threads"), Busy(port, "asyncio")]
                nursery.start_soon(trio.to_thread.run_sync, busy[0].talk)
                nursery.start_soon(trio.to_thread.run_sync, asyncio.run, busy[1].talk_asyncio())
                for each in busy:
                    await trio.to_thread.run_sync(each.is_begun.wait)
                await cluster.nodes[0].kill()
                for each in busy:
                    each.is_killed.set()
            await trio.to_thread.run_sync(go_on, client)
            await trio.to_thread.run_sync(partial(asyncio.run, use_asyncio(url)))
            await trio.to_thread.run_sync(use_django, url)


class Busy:
    """A program that sends pipelines and listens to a channel while its node is killed."""

    def __init__(self, port, name):
        self.at, self.name = {"host": NAME, "port": port}, name
        self.is_begun, self.is_killed = Event(), Event()

    def filled(self, pipeline):
        """A pipeline of many commands that also publishes whether the node has been killed."""
        for _ in range(100):
            pipeline.incr(self.name)
        return pipeline.publish(self.name, str(self.is_killed.is_set()))

    def is_over(self, message):
        """Note that the program has begun; return whether the message was sent after the kill."""
        self.is_begun.set()
        return message is not None and message["data"] == b"True"

    def talk(self):
        with redis.Redis(**self.at) as client, client.pubsub() as channel:
            channel.subscribe(self.name)
            while not self.is_over(channel.get_message()):
                self.filled(client.pipeline(transaction=False)).execute()

    async def talk_asyncio(self):
        async with redis.asyncio.Redis(**self.at) as client, client.pubsub() as channel:
            await channel.subscribe(self.name)
            while not self.is_over(await channel.get_message()):
                await self.filled(client.pipeline(transaction=False)).execute()


def use(client):
    assert client.set("user:1", "Ada", ex=100)
    with client.pipeline() as pipeline:
        assert pipeline.incr("views").incr("views").get("views").execute() == [1, 2, b"2"]


def go_on(client):
    """Use a client again whose pooled connections are broken."""
    assert client.get("user:1") == b"Ada"
    assert client.incr("views") == 3
    with client.lock("report", timeout=60):  # taken and released by scripts
        assert client.exists("report")
    assert not client.exists("report")
    with client.pubsub(ignore_subscribe_messages=True) as channel:
        channel.subscribe("news")
        channel.get_message(timeout=60)
        client.publish("news", "hello")
        assert channel.get_message(timeout=60)["data"] == b"hello"


async def use_asyncio(url):
    async with redis.asyncio.Redis.from_url(url, decode_responses=True, protocol=2) as client:
        assert await client.get("user:1") == "Ada"
        assert sorted(await client.keys("*er:*")) == ["user:1"]
        sums = await asyncio.gather(*(client.incr("views") for _ in range(20)))
        assert sorted(sums) == list(range(4, 24))


def use_django(url):
    """Use Django's own Redis backend, with all commands that it sends."""
    cache = RedisCache(url, {"KEY_PREFIX": "shop"})
    assert cache.add("cart", [1, 2], timeout=50) or cache.get("cart") == [1, 2]
    assert cache.set_many({"a": 1, "b": "two"}, timeout=60) == []
    assert cache.get_many(["a", "b", "c"]) == {"a": 1, "b": "two"}
    assert [cache.incr("a"), cache.touch("a", 5), cache.delete("b"), cache.has_key("b")] == [
        2, True, True, False,
    ]  # fmt: skip
