"""Values near every size limit: those that fit are sent in pieces, others refused; nothing
breaks.
"""

import pytest
import trio

from actors import introspection
from actors.testing import virtual
from cluster.core.messages.operations import Read, ReadReply, Refused, Write, WriteReply
from cluster.core.types import Level
from cluster.errors import ConfigError, Timeout, ValueTooLarge
from cluster.net.handshake import dial_handshake
from cluster.wire.client_messages import FrameHeader
from cluster.wire.codec import Codec
from cluster.wire.handshake import client_hello
from tests.cluster.kit.memory_cluster import ALL, ONE, empty_cluster, memory_cluster
from tests.cluster.storage.test_disk import NAMES, start

SMALL = {"value_max_bytes": 30_000, "frame_max_bytes": 1 << 16}
"""Options by which two values of the largest size just fit a frame."""


def assert_no_crashes(cluster):
    """Check that no actor of any node has crashed."""
    for name in cluster.names:
        tree = cluster[name].node.system.introspect()
        crashed = {each.path: each.last_error for each in introspection.actors(tree)}
        assert not {path: error for path, error in crashed.items() if error}


@pytest.mark.slow
@virtual()
@pytest.mark.parametrize("codec", ["msgpack", "json"])
async def test_values_of_the_largest_size_in_batches_far_beyond_a_frame(codec):
    async with memory_cluster(3, codec=codec, **SMALL) as cluster:
        items = {f"key-{number}": bytes([number]) * 30_000 for number in range(40)}
        async with cluster.only("n1", codec=codec, timeout=10) as cache:
            await cache.set_many(items, consistency=ALL)
            assert await cache.get_many(items, consistency=ALL) == items
        async with cluster.only("n2", codec=codec, timeout=10) as cache:
            assert await cache.get_many(items) == items
            await cache.delete_many(items, consistency=ALL)
            assert await cache.get_many(items) == {}
        assert_no_crashes(cluster)


@pytest.mark.slow
@virtual()
async def test_touching_many_large_values():
    async with memory_cluster(3, **SMALL) as cluster, cluster.client(timeout=10) as cache:
        items = {f"key-{number}": bytes([number]) * 30_000 for number in range(40)}
        await cache.set_many(items, ttl=100)
        async with cluster.only("n1") as one:
            requests = [(one, key) for key in items]

            async def touch(cache, key):
                assert await cache.touch(key, 1000, consistency=ALL, timeout=10)

            async with trio.open_nursery() as nursery:
                for request in requests:
                    nursery.start_soon(touch, *request)
        await trio.sleep(200)
        assert await cache.get_many(items, consistency=ALL) == items
        assert_no_crashes(cluster)


@pytest.mark.slow
@virtual()
async def test_writing_back_many_large_values():
    alone = {"membership": "static", "no_hints": True, "no_anti_entropy": True}
    async with memory_cluster(3, **SMALL, **alone) as cluster:
        items = {f"key-{number}": bytes([number]) * 30_000 for number in range(40)}
        hosts = cluster.names
        await trio.sleep(1)  # until all nodes have heard that the replicas of the others vote
        cluster.network.faults.partition("n1", hosts[1:])
        async with cluster.only("n1", timeout=10) as cache:
            await cache.set_many(items, consistency=ONE)
        await trio.sleep(20)
        cluster.network.faults.clear()
        async with cluster.only("n2", timeout=20) as cache:
            assert await cache.get_many(items, consistency=ALL) == items
        async with cluster.only("n3", timeout=20) as cache:
            assert await cache.get_many(items, consistency=ONE) == items
        assert_no_crashes(cluster)


@pytest.mark.slow
@virtual()
async def test_writing_many_large_values_again_above_a_higher_stamp():
    async with memory_cluster(3, **SMALL) as cluster:
        items = {f"key-{number}": bytes([number]) * 30_000 for number in range(20)}
        await trio.sleep(1)  # until all nodes have heard that the replicas of the others vote
        async with (
            cluster.only("n1", timeout=10) as ahead,
            cluster.only("n2", timeout=10) as behind,
        ):
            # n2 stamps its writes before any frame can tell it of the clock that is ahead.
            cluster.network.faults.delay(("n1", "n3"), "n2", 0.05, 0.05)
            cluster["n1"].node.environment.skew_ms = 200
            await ahead.set_many(dict.fromkeys(items, b"old"))
            await behind.set_many(items, consistency=ALL)
            assert await behind.get_many(items, consistency=ALL) == items
        assert (await cluster.ask("n2", "stats"))["replicator"]["restamps"] == len(items)
        assert_no_crashes(cluster)


class RawClient:
    """Sends messages unchanged, and returns the answers."""

    def __init__(self, connection, codec):
        self.connection = connection
        self.codec = codec

    async def ask(self, message):
        (answer,) = await self.ask_all([message])
        return answer

    async def ask_all(self, messages):
        """Send all messages in one frame, and return the answers in the order of the messages."""
        now = trio.current_time()
        await self.connection.send(self.codec.encode(FrameHeader(0, 0, 0), messages, now))
        answers = {}
        with trio.fail_after(30):
            while len(answers) < len(messages):
                frame = self.codec.decode(await self.connection.receive(), now)
                for answer in frame.messages:
                    if hasattr(answer, "request_id"):
                        answers[answer.request_id] = answer
        return [answers[message.request_id] for message in messages]


async def with_raw_client(cluster, name, check, codec="msgpack"):
    """Connect a `RawClient` to a node, and call `check` with it."""
    transport = cluster.network.transport("raw")
    codec = Codec(codec)
    async with transport.dial(cluster[name].address, timeout_s=1) as connection:
        await dial_handshake(connection, client_hello(77), codec)
        await check(RawClient(connection, codec))
    cluster.network.kill("raw")


@pytest.mark.swarm
@virtual()
async def test_a_frame_full_of_the_smallest_keys_does_not_outgrow_the_frames_between_nodes():
    async with memory_cluster(3) as cluster:

        async def check(client):
            deadline = trio.current_time() + 20
            batches = [[b"%05d" % (part * 1_000 + n) for n in range(1_000)] for part in range(100)]
            writes = [
                Write(number, Level.ALL, deadline, keys, [b"\x01"] * len(keys))
                for number, keys in enumerate(batches)
            ]
            for answer in await client.ask_all(writes):
                assert isinstance(answer, WriteReply)
                assert not answer.failures
            reads = [Read(200 + n, Level.ALL, deadline, keys) for n, keys in enumerate(batches)]
            for answer in await client.ask_all(reads):
                assert isinstance(answer, ReadReply)
                assert not answer.failures

        await with_raw_client(cluster, "n1", check)
        assert_no_crashes(cluster)


@pytest.mark.slow
@virtual()
@pytest.mark.parametrize("codec", ["msgpack", "json"])
async def test_requests_whose_answers_would_outgrow_a_frame_fail_alone(codec):
    async with memory_cluster(3, codec=codec, **SMALL) as cluster, cluster.client() as cache:
        await cache.set("key", "value")
        answers = []

        async def check(client):
            deadline = trio.current_time() + 5
            for number, key in enumerate((b"k", b"\x01")):
                write = Write(10 + number, Level.ONE, deadline, [key], [b"\x01" + b"x" * 200])
                answers.append(await client.ask(write))
                reads = Read(20 + number, Level.ALL, deadline, [key] * 1_000)
                answers.append(await client.ask(reads))
            assert isinstance(await client.ask(Read(99, Level.ALL, deadline, [b"key"])), ReadReply)

        await with_raw_client(cluster, "n1", check, codec)
        assert all(isinstance(each, WriteReply | ReadReply | Refused) for each in answers)
        assert await cache.get("key", consistency=ALL) == "value"
        assert_no_crashes(cluster)


@pytest.mark.slow
@virtual()
async def test_a_value_that_no_node_takes_is_refused_by_the_node_too():
    async with memory_cluster(3, **SMALL) as cluster:

        async def check(client):
            deadline = trio.current_time() + 5
            body = b"\x01" + b"x" * 30_001
            answer = await client.ask(Write(1, Level.ONE, deadline, [b"key"], [body]))
            assert isinstance(answer, Refused)
            assert all(each in answer.message for each in ("30,001", "30,000"))

        await with_raw_client(cluster, "n1", check)
        assert_no_crashes(cluster)


@pytest.mark.slow
@virtual()
async def test_a_reader_that_takes_nothing_is_cut_off_and_nobody_else_suffers():
    async with memory_cluster(3) as cluster, cluster.client() as cache:
        await cache.set("big", b"x" * 500_000)
        transport = cluster.network.transport("raw")
        codec = Codec("msgpack")
        async with transport.dial(cluster["n1"].address, timeout_s=1) as connection:
            await dial_handshake(connection, client_hello(77), codec)
            now = trio.current_time()
            for number in range(50):
                message = Read(number, Level.ONE, now + 30, [b"big"])
                await connection.send(codec.encode(FrameHeader(0, 0, 0), [message], now))
            for _ in range(20):
                await trio.sleep(1)
                assert await cache.get("big") == b"x" * 500_000
            assert cluster["n1"].counter("hypercache_dist_connections", kind="client") == 1
        with pytest.raises(Timeout):
            await cache.get("big", timeout=0.000_001)
        assert_no_crashes(cluster)


LARGE = {f"key-{number}": bytes([number]) * 12_000 for number in range(6)}
LOWERED = {"value_max_bytes": 4096}


@pytest.mark.slow
@virtual()
async def test_held_values_above_a_lowered_limit_are_served_and_recovered():
    async with empty_cluster() as cluster:
        await start(cluster)
        async with cluster.client() as cache:
            await cache.set_many(LARGE, consistency=ALL)
            await cache.add("register", LARGE["key-0"])
        for name in NAMES:
            await cluster.stop(name)
        del cluster.disks["n3"]
        await start(cluster, **LOWERED)
        async with cluster.only("n3") as cache:
            assert await cache.get_many(LARGE, consistency=ONE) == LARGE
            assert await cache.get_many(LARGE, consistency=ALL) == LARGE
            for key in ("key-0", "register"):
                assert await cache.expire(key, 600, consistency=ALL)
                assert await cache.touch(key, 900, consistency=ALL)
                assert await cache.get(key, consistency=Level.LINEARIZABLE) == LARGE["key-0"]
                await cache.delete(key, consistency=ALL)
                assert await cache.get(key) is None
            with pytest.raises(ValueTooLarge):
                await cache.set("new", LARGE["key-0"])


@pytest.mark.slow
@virtual()
async def test_nodes_with_different_limits_store_and_repair_the_same_values():
    async with empty_cluster() as cluster:
        await cluster.start("n1", seeds=NAMES, bootstrap_expect=3)
        await start(cluster, "n2", "n3", no_hints=True, **LOWERED)
        async with cluster.only("n1") as cache:
            await cache.set_many(LARGE, consistency=ALL)
            cluster.network.faults.partition("n3", ["n1", "n2"])
            await cache.set("missed", LARGE["key-1"])
        cluster.network.faults.clear()
        async with cluster.only("n3", timeout=20) as cache:
            assert await cache.get("missed", consistency=ALL) == LARGE["key-1"]


@virtual()
async def test_a_node_does_not_start_with_frames_too_small_for_its_values():
    async with empty_cluster() as cluster:
        await start(cluster, "n1", bootstrap_expect=1)
        async with cluster.client() as cache:
            await cache.set("large", bytes(40_000), ttl=600)
        await cluster.stop("n1")
        with pytest.raises(ConfigError, match="--frame-max 80000B or more"):
            await start(cluster, "n1", **SMALL)
        cluster.network.kill("n1")
        await start(cluster, "n1", **SMALL | {"frame_max_bytes": 80_000})
        async with cluster.client() as cache:
            assert await cache.get("large") == bytes(40_000)
