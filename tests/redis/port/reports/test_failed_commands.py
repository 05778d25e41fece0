"""The trace lists commands and connections that the port refused, and clients that gave up."""

from unittest.mock import patch

import pytest
import trio

from actors.calls import listed_calls, memory_as_source
from actors.testing import virtual
from cluster.net.tcp.counters import TcpCounters
from cluster.redis.port import actor, command_log
from tests.gateway.kit.identities import rules
from tests.redis.port.talk import RESP_PORTS, redis_cluster, talker


def failed(cluster):
    source = memory_as_source(cluster["n1"].node.system.trace, [])
    return listed_calls(source, 10, failed=True)


def encoded(*words):
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%b\r\n" % (len(x), x) for x in words)


@pytest.mark.parametrize(
    ("words", "key"),
    [
        ((b"SET", b"cart", bytes(5000)), "cart"),
        ((b"hset", b"cart", b"field", bytes(5000), b"a", b"b"), "cart"),
        ((b"SET", bytes(5000), b"tea"), ""),
        ((b"EVAL", b"secret", b"0", bytes(5000)), ""),
    ],
)
@virtual()
async def test_an_oversized_command_has_its_name_key_and_limit(words, key):
    async with redis_cluster(1, value_max_bytes=4096) as cluster:
        client = await talker(cluster)
        await client.stream.send_all(encoded(*words))
        await trio.sleep(1)
        (call,) = failed(cluster)
    assert (call["type"], call["key"]) == (words[0].decode().upper(), key)
    assert "4096 bytes here (--value-max)" in call["reason"]


@virtual()
async def test_a_refused_connection_is_a_failed_call():
    async with redis_cluster(1) as cluster:
        with patch.object(actor.RedisActor, "_admit", return_value=False):
            address = f"n1:{next(iter(RESP_PORTS.values()))}"
            async with cluster.network.transport("web").dial(address, timeout_s=5):
                await trio.sleep(1)
        (call,) = failed(cluster)
    assert (call["type"], call["outcome"]) == ("CONNECT", "refused")
    assert "connection limit" in call["reason"]


@pytest.mark.parametrize(
    ("counters", "outcomes"),
    [
        (TcpCounters(closed_after_s=0.2), ["lost"]),
        (TcpCounters(is_broken=True), ["lost"]),
        (TcpCounters(closed_after_s=0.0), []),  # it only closed its sending side
        (TcpCounters(closed_after_s=0.4), []),  # it has read the answer
        (TcpCounters(), []),
    ],
)
@virtual()
async def test_a_call_whose_client_gave_up_behind_a_stuck_actor_has_failed(counters, outcomes):
    async with redis_cluster(1) as cluster:
        client = await talker(cluster)
        await client("SELECT 16")
        await client("SET k v")
        system = cluster["n1"].node.system
        with patch.object(command_log, "counters_of", return_value=counters):
            system.suspend("ordered")
            await client.stream.send_all(b"GET k\r\n")
            await trio.sleep(0.4)
            system.resume("ordered")
            await trio.sleep(1)
        assert [each["outcome"] for each in failed(cluster)] == outcomes


@virtual()
async def test_a_stall_after_the_reply_does_not_fail_the_call():
    async with redis_cluster(1) as cluster:
        client = await talker(cluster)
        log, call = client.services.reports.log, client.connection.call
        log.add(call, [(b"GET", b"k")])
        await trio.sleep(0.001)
        call.replied_at = trio.current_time()
        await trio.sleep(0.5)
        with patch.object(command_log, "counters_of", return_value=TcpCounters(closed_after_s=0.1)):
            log.end(call)
        assert failed(cluster) == []


@virtual()
async def test_a_call_that_is_never_answered_is_recorded_when_the_node_stops():
    async with redis_cluster(1) as cluster:
        client = await talker(cluster)
        await client("SELECT 16")
        await client("SET k v")
        system = cluster["n1"].node.system
        system.suspend("ordered")
        await client.stream.send_all(encoded(b"GET", b"k"))
        await trio.sleep(5)
        await cluster.stop("n1")
    (call,) = listed_calls(memory_as_source(system.trace, []), 10, failed=True)
    assert (call["type"], call["outcome"], call["key"]) == ("GET", "lost", "redis-db16:k")


@virtual()
async def test_a_large_command_counts_for_its_key():
    async with redis_cluster(1) as cluster:
        client = await talker(cluster)
        await client("SELECT 16")
        data = encoded(b"SET", b"report", bytes(300_000))
        for part in (data[:1000], data[1000:]):
            await client.stream.send_all(part)
            await trio.sleep(0.1)
        top = await cluster.ask("n1", "large_writes")
    assert (top["key"], top["key_share"]) == ("redis-db16:report", 1)


@virtual()
async def test_a_login_after_many_failed_ones_is_throttled_not_overloaded():
    async with redis_cluster(1, rules()) as cluster:
        say = await talker(cluster)
        for _ in range(15):
            answer = await say("AUTH nonsense")
        assert answer.startswith("-TRYAGAIN too many attempts")
        assert {each["outcome"] for each in failed(cluster)} == {"wrongpass", "throttled"}
