"""The real port on a simulated network: errors say what was done, whatever has failed."""

import pytest
import trio

from actors.testing import virtual
from chaos.clients.redis.link import _encoded
from cluster.errors import ConnectionLost
from cluster.redis.port import actor
from cluster.redis.port.client import RespClient
from tests.gateway.kit.identities import rules
from tests.redis.port.ports import ports, say
from tests.redis.port.talk import redis_cluster, services_of


@pytest.mark.slow
@pytest.mark.parametrize("commands", [["FLUSHDB"], ["MULTI", "FLUSHDB", "EXEC"]])
@virtual()
async def test_a_flush_that_fails_half_way_says_so(commands):
    async with ports(5) as (cluster, connect):
        link = await connect("n1")
        await say(link, *(f"SET k{number} v" for number in range(40)))
        cluster.network.faults.partition(["n1", "n2", "n3"], ["n4", "n5"])
        await trio.sleep(10)
        answer = await say(link, *commands)
        (error,) = answer if "EXEC" in commands else [answer]
        assert "was executed in part" in error.text


@pytest.mark.slow
@virtual()
async def test_no_error_within_an_executed_transaction_invites_to_repeat_it():
    async with ports(5) as (cluster, connect):
        link = await connect("n1")
        keys = (f"k{number}" for number in range(100))
        owners = {key: (await cluster.ask("n1", "ring", key=key))["owners"] for key in keys}
        key = next(key for key, nodes in owners.items() if {"n1", "n2"} <= {*nodes})
        cluster.network.faults.partition(["n1", "n2"], ["n3", "n4", "n5"])
        await trio.sleep(15)
        count, failed = await say(link, "MULTI", f"INCR {key}", "PUBLISH ch x", "EXEC")
        assert count == 1
        assert failed.text.startswith("ERR the transaction was executed, but not this command")


@pytest.mark.slow
@virtual()
async def test_a_node_without_a_quorum_is_no_master():
    async with ports() as (cluster, connect):
        cluster.network.faults.partition("n1", ["n2", "n3"])
        await trio.sleep(10)
        question = "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster"
        assert await say(await connect("n1"), question) is None
        assert await say(await connect("n2"), question) == ["n2", "6379"]


@pytest.mark.slow
@virtual()
async def test_a_refused_watch_lets_nothing_run():
    async with ports(1) as (_, connect):
        too_large = "WATCH 0 " + "k" * (2 << 20)
        assert await say(await connect("n1"), too_large, "MULTI", "SET 0 v", "EXEC") is None


@pytest.mark.slow
@virtual()
async def test_a_message_that_was_overtaken_is_not_heard():
    async with ports() as (cluster, connect):
        one, two, subscriber = [await connect(node) for node in cluster.names]
        await say(subscriber, "SUBSCRIBE ch")
        await say(one, "PUBLISH other x")
        cluster.network.faults.delay("n1", "n3", 1.3, 1.3)
        await say(one, "PUBLISH ch first")
        await say(two, "PUBLISH ch second")
        assert await subscriber.receive() == ["message", "ch", "second"]
        with pytest.raises(ConnectionLost):
            await subscriber.receive()


@pytest.mark.slow
@virtual()
async def test_a_large_command_that_loses_its_room_while_it_is_executed_is_not_refused():
    """The command takes effect, so its client loses the connection and gets no refusal."""
    async with ports() as (cluster, connect):
        link, other = await connect("n1"), await connect("n1", "c2")
        await say(link, "INCR connects-the-client-of-the-node")
        large = _encoded(["APPEND", "k", "x" * 1_000_000])
        for each in [link, *[await connect("n1") for _ in range(66)]]:  # these take all the room
            await each._stream.send_all(large[:70_000])
            await trio.sleep(0.005)
        cluster.network.faults.delay("n1", ["n2", "n3"], 0.02, 0.02)
        await link._stream.send_all(large[70_000:])
        await trio.sleep(0.01)
        await other._stream.send_all(large[:70_000])
        with pytest.raises(ConnectionLost):
            await link.receive()
        await trio.sleep(1)
        assert await say(await connect("n2"), "STRLEN k") == 1_000_000


@virtual()
async def test_reset_gives_a_stranger_no_more_time():
    async with redis_cluster(1, rules()) as cluster:
        client = RespClient(services_of(cluster).access_control, 1, "c1:1")
        await trio.sleep(actor.UNKNOWN_S)
        await client.enter()
        assert client.entered_at + actor.UNKNOWN_S <= trio.current_time()


@pytest.mark.slow
@virtual()
async def test_a_node_outside_the_ring_serves_subscribers_and_is_a_master():
    """Seed 730011 of the swarm: clients of nodes connected to ring members only."""
    async with ports() as (cluster, connect):
        await cluster.start("n4", seeds=("n1",), resp="0.0.0.0:6379")
        await cluster.serving()
        publisher, subscriber = await connect("n1"), await connect("n4")
        assert await say(subscriber, "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster") == ["n4", "6379"]
        await say(subscriber, "SUBSCRIBE ch")
        for text in "ab":
            assert await say(publisher, f"PUBLISH ch {text}") == 1
            assert await subscriber.receive() == ["message", "ch", text]
            await trio.sleep(10)


@pytest.mark.slow
@virtual()
async def test_a_message_does_not_wait_for_the_list_of_members():
    async with ports() as (cluster, connect):
        cluster["n1"].node.system.suspend("peers")
        answer = await say(await connect("n1"), "PUBLISH ch x")
        cluster["n1"].node.system.resume("peers")
        assert answer == 0


@pytest.mark.slow
@virtual()
async def test_a_command_that_waited_past_its_deadline_may_be_tried_again():
    """Seed 5002 of the swarm: the error was none of those that the manual lists."""
    async with ports() as (cluster, connect):
        link = await connect("n1")
        cluster["n1"].node.system.suspend("replicator")
        await link.send(["SET", "k", "v"])
        await trio.sleep(2.5)
        cluster["n1"].node.system.resume("replicator")
        assert (await link.receive()).text.startswith("TRYAGAIN")
        assert await say(link, "GET k") is None
