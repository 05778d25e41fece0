"""The usual writes of workers wait out an outage, and then get their true answers."""

from contextlib import asynccontextmanager
from unittest.mock import patch

import pytest
import trio

from actors.testing import virtual
from cluster.errors import ConnectionLost
from cluster.redis.port import ordered as port
from tests.redis.port.ordered.kit import counted, ordered
from tests.redis.port.ordered.test_pops import delay_commands
from tests.redis.port.ordered.test_tasks import TASK, returned, taken
from tests.redis.port.ports import say
from tests.redis.port.reports.test_refusals import taken_counts
from tests.redis.port.talk import redis_cluster, services_of, talker

pytestmark = pytest.mark.slow


@asynccontextmanager
async def followers(count=1):
    """Yield a cluster, a client of its leader n1, and clients of n2."""
    async with ordered() as (cluster, connect):
        own = await connect("n1")
        await say(own, "RPUSH jobs a b c", "ZADD due 1 job")
        links = [await connect("n2") for _ in range(count)]
        await say(links[0], "LLEN jobs")
        yield cluster, own, *links


@asynccontextmanager
async def talkers(*nodes):
    """Yield a cluster that the first node leads, and clients whose bytes arrive in one piece."""
    async with redis_cluster() as cluster:
        clients = [await talker(cluster, node) for node in nodes]
        for client in clients:
            await client("SELECT 16")
            await client("INCR clients")
        yield cluster, *clients


def cut_off(cluster, *, is_executed):
    """Let n2 lose all answers if `is_executed`, or else all its requests; returns the fault."""
    ends = ["n1", "n3"], "n2"
    return cluster.network.faults.cut(*(ends if is_executed else reversed(ends)))


@pytest.mark.parametrize("is_executed", [True, False])
@pytest.mark.parametrize(
    ("lines", "answer", "left"),
    [
        ("SADD seen new", 1, 3),
        ("MULTI; ZREM due job; HSET h a 1; EXEC", [1, 1], 3),
        ("BLPOP jobs 1", ["jobs", "a"], 2),
    ],
)
@virtual()
async def test_a_write_gets_its_true_answer(lines, answer, left, is_executed):
    async with followers() as (cluster, own, link):
        commands = [line.split() for line in lines.split("; ")]
        cut = cut_off(cluster, is_executed=is_executed)
        await link.send(*commands)
        await trio.sleep(15)
        cut.stop()
        with trio.fail_after(60):
            assert [await link.receive() for _ in commands][-1] == answer
        assert await say(own, "LLEN jobs") == left
        assert counted(cluster, "overdue_total") == 1


@virtual()
async def test_writes_that_were_given_up_do_not_come_late_with_one_that_waits():
    async with followers(3) as (cluster, own, counter, leaver, waiter):
        cut = cut_off(cluster, is_executed=False)
        with patch.object(port.OrderedAccess, "send"):  # so that they share a batch
            await counter.send(["INCR", "n"])
            await leaver.send(["MULTI"], ["SET", "k", "late"], ["EXEC"])
            await waiter.send(["SADD", "seen", "new"])
            await trio.sleep(0.1)
        services_of(cluster, "n2").ordered.send()
        with trio.fail_after(5):
            assert (await counter.receive()).text.startswith("ERR ")
        await trio.sleep(1)
        await leaver.close()
        await trio.sleep(30)
        cut.stop()
        with trio.fail_after(60):
            assert await waiter.receive() == 1
        assert await say(own, "MGET n k") == [None, None]
        assert counted(cluster, "overdue_total") == 2


@virtual()
async def test_the_wait_ends_with_an_error_that_no_client_repeats(monkeypatch):
    monkeypatch.setattr(port, "OUTCOME_WAIT_S", 10.0)
    async with followers() as (cluster, _, link):
        cut_off(cluster, is_executed=True)
        text = (await say(link, "SADD seen new")).text
        assert text.startswith("ERR ")
        assert "may or may not" in text


@virtual()
async def test_a_client_of_sentinels_is_sent_away_from_a_node_that_stays_cut_off():
    async with followers() as (cluster, _, link):
        await say(link, "SENTINEL get-master-addr-by-name mymaster")
        cut_off(cluster, is_executed=True)
        began = trio.current_time()
        with pytest.raises(ConnectionLost):
            await say(link, "SADD seen new")
        assert port.FAILOVER_S <= trio.current_time() - began < port.FAILOVER_S + 5


@virtual()
async def test_a_worker_of_kombu_is_sent_away_at_once_and_its_task_returns():
    async with followers() as (cluster, own, worker):
        await taken(worker, "BRPOP first 1", "first")
        await say(own, f"LPUSH q {TASK}")
        cut_off(cluster, is_executed=True)
        with trio.fail_after(5), pytest.raises(ConnectionLost):
            await say(worker, "BRPOP q 1")
        assert await say(own, "LLEN q") == 0
        assert await returned(own) == 1


@pytest.mark.parametrize("is_executed", [True, False])
@virtual()
async def test_a_write_that_was_given_up_leaves_the_transaction_that_it_shares(is_executed):
    async with talkers("n1", "n2", "n2") as (cluster, own, leaver, waiter):
        cut = cut_off(cluster, is_executed=is_executed)
        with patch.object(port.OrderedAccess, "send"):
            await leaver.stream.send_all(b"SET k old\r\n")
            await trio.sleep(0.05)
            await waiter.stream.send_all(b"SADD seen a b\r\n")
            await trio.sleep(0.05)
        services_of(cluster, "n2").ordered.send()
        await trio.sleep(5)
        leaver.stream.close()
        assert await own("SET k new") == "OK"
        await trio.sleep(30)
        cut.stop()
        with trio.fail_after(60):
            assert await waiter.receive() == 2
        assert counted(cluster, "overdue_total") == 1
        assert await own("GET k") == b"new"
        assert taken_counts(cluster, "n2") == ({} if is_executed else {("set", "client_left"): 1})


@pytest.mark.parametrize("command", ["SET k old", "BLPOP jobs 0"])
@virtual()
async def test_a_write_that_was_given_up_does_not_come_with_one_that_is_in_time(
    monkeypatch, command
):
    async with followers(3) as (cluster, own, first, leaver, last):
        with monkeypatch.context() as patches:
            delay_commands(patches, b"APPEND", 2.5)
            await first.send(["APPEND", "slow", "x"])  # the next two share the batch behind it
            await trio.sleep(0.1)
        await leaver.send(command.split())
        await trio.sleep(2.3)
        await last.send(["INCR", "n"])
        await trio.sleep(0.05)
        cut = cut_off(cluster, is_executed=False)
        await trio.sleep(1)
        await leaver.close()
        assert await say(own, "SET k new") == "OK"
        await trio.sleep(1.5)
        cut.stop()
        assert await last.receive() == 1
        assert await say(own, "GET k") == "new"
        assert await say(own, "LLEN jobs") == 3
