"""The end of a connection loses no command that was read: at a stop, or if its client closes."""

from contextlib import suppress
from unittest.mock import patch

import pytest
import trio

from actors.testing import virtual
from cluster.errors import Unavailable
from cluster.redis.core.commands.answers import encoded
from cluster.redis.ordered.actor import OrderedActor
from cluster.redis.port import actor, ordered
from tests.redis.port.reports.test_refusals import taken_counts
from tests.redis.port.talk import redis_cluster, talker

INCR = encoded([b"INCR", b"n"])
PUSH = encoded([b"RPUSH", b"q", b"a"])
ENDED = EOFError, trio.BrokenResourceError


async def talker_in(database, cluster, name="n1"):
    client = await talker(cluster, name)
    await client(f"SELECT {database}")
    return client


async def answers_to_the_end(client):
    answers = []
    with suppress(*ENDED):
        while True:
            answers.append(await client.receive())
    return answers


@pytest.mark.slow
@pytest.mark.parametrize(("database", "leader"), [(0, "n1"), (16, "n1"), (16, "n2")])
@virtual()
async def test_a_stop_answers_exactly_the_commands_of_a_shared_connection_that_it_executes(
    database, leader
):
    """As ioredis, the client sends further commands while earlier ones have no answers."""

    async def send():
        with suppress(*ENDED):
            while True:
                await client.stream.send_all(INCR)
                await trio.sleep(0.005)

    async with redis_cluster() as cluster, trio.open_nursery() as nursery:
        await (await talker_in(database, cluster, leader))("SET n 0")
        client = await talker_in(database, cluster)
        cluster.network.faults.delay("n1", ["n2", "n3"], 0.01, 0.01)
        nursery.start_soon(send)
        await trio.sleep(0.1)
        nursery.start_soon(cluster.stop, "n1")
        answers = await answers_to_the_end(client)
        count = int(await (await talker_in(database, cluster, "n3"))("GET n"))
        assert answers == [*range(1, count + 1)]
        assert 17 < count < 23, "one command every 5 ms, for the 0.1 s before the stop"
    assert not cluster.logged("stopping anyway")


@pytest.mark.slow
@pytest.mark.parametrize(("commit_s", "is_whole"), [(0.001, True), (0.1, False)])
@virtual()
async def test_a_stop_executes_a_pipeline_that_has_arrived_for_as_long_as_it_may(
    commit_s, is_whole
):
    transaction = b"MULTI\r\n" + INCR + b"EXEC\r\n"
    async with redis_cluster() as cluster, trio.open_nursery() as nursery:
        client = await talker_in(16, cluster)
        await client("SET n 0")
        cluster.network.faults.delay("n1", ["n2", "n3"], commit_s, commit_s)
        for _ in range(2):  # the second part waits in the socket
            await client.stream.send_all(transaction * 25)
        await trio.sleep(0.01)
        nursery.start_soon(cluster.stop, "n1")
        with trio.fail_after(actor.BEGIN_WITHIN_S + 0.5):
            answers = await answers_to_the_end(client)
        count = int(await (await talker_in(16, cluster, "n3"))("GET n"))
        answers_to_exec = answers[2::3]
        assert answers_to_exec == [[number] for number in range(1, count + 1)]
        assert (count == 50) == is_whole


@pytest.mark.slow
@pytest.mark.parametrize("size", [10, 500_000])
@virtual()
async def test_a_stop_gives_no_error_for_a_command_that_has_arrived_in_part(size):
    async with redis_cluster(1) as cluster, trio.open_nursery() as nursery:
        client = await talker(cluster)
        await client.stream.send_all(INCR + encoded([b"SET", b"k", bytes(size)])[:-5])
        await trio.sleep(0.1)
        nursery.start_soon(cluster.stop, "n1")
        with trio.fail_after(0.1):
            assert await answers_to_the_end(client) == [1]


@pytest.mark.slow
@virtual()
async def test_a_client_that_reads_nothing_holds_up_a_stop_for_a_stated_time_only():
    async with redis_cluster(1) as cluster:
        client = await talker(cluster)
        await client("SET k", bytes(500_000))
        await client.stream.send_all(b"GET k\r\n" * 10)
        await trio.sleep(0.1)
        began = trio.current_time()
        await cluster.stop("n1")
        assert trio.current_time() - began == pytest.approx(actor.GRACE_S, abs=0.5)
        assert not cluster.logged("stopping anyway")


@pytest.mark.slow
@virtual()
async def test_a_job_comes_back_if_a_stop_closes_the_connection_that_has_taken_it():
    """The second pop confirms the first job, so only the second job returns."""
    async with redis_cluster(resp_redeliver="all") as cluster:
        worker, other = await talker_in(16, cluster), await talker_in(16, cluster, "n2")
        await other("RPUSH q a b")
        assert [await worker("BLPOP q 0") for _ in "ab"] == [[b"q", b"a"], [b"q", b"b"]]
        await cluster.stop("n1")
        await trio.sleep(15)
        assert await other("LRANGE q 0 -1") == [b"b"]


@pytest.mark.slow
@pytest.mark.parametrize("database", [0, 16])
@pytest.mark.parametrize("writes", [[3000], [1, 1, 1]], ids=["pipeline", "one by one"])
@virtual()
async def test_all_that_a_client_has_sent_before_it_closed_is_executed(database, writes):
    async with redis_cluster(1) as cluster:
        client, other = await talker_in(database, cluster), await talker_in(database, cluster)
        cluster.network.faults.delay("talker1", "n1", 0.1, 0.1)
        for count in writes:
            await client.stream.send_all(PUSH * count)
        client.stream.close()
        await trio.sleep(1)
        assert await other("LLEN q") == sum(writes)
        assert b"connected_clients:1\r" in await other("INFO clients")
        assert not taken_counts(cluster)


@pytest.mark.slow
@virtual()
async def test_a_pop_that_blocks_behind_the_commands_of_a_closed_client_takes_no_element():
    async with redis_cluster(1) as cluster:
        client, other = await talker_in(16, cluster), await talker_in(16, cluster)
        await client.stream.send_all(INCR * 1500 + b"BLPOP q 0\r\n")
        client.stream.close()
        await trio.sleep(1)
        await other("RPUSH q a")
        await trio.sleep(1)
        assert [await other("GET n"), await other("LLEN q")] == [b"1500", 1]
        assert not taken_counts(cluster)


@pytest.mark.slow
@virtual()
async def test_the_commands_of_a_closed_client_end_at_an_outage(monkeypatch):
    """It cannot learn which of them are missing, so those that are executed have no gap."""
    monkeypatch.setattr(ordered, "PIPELINE_COMMANDS_MAX", 1)
    errors = iter([None, None, Unavailable("down")])
    async with redis_cluster(2) as cluster:
        client, other = await talker_in(16, cluster), await talker_in(16, cluster)
        cluster.network.faults.delay("n1", "n2", 0.01, 0.01)  # the close arrives meanwhile
        with patch.object(OrderedActor, "_own_refusal", lambda *_: next(errors, None)):
            await client.stream.send_all(INCR * 5)
            client.stream.close()
            await trio.sleep(1)
        assert await other("GET n") == b"2"
        assert taken_counts(cluster) == {("incr", "client_left"): 3}


@pytest.mark.parametrize(
    ("database", "writes"),
    [
        (0, [b"SET a 1\r\n", b"SET k old\r\n"]),
        (16, [b"SET a 1\r\n", b"SET k old\r\n" * 4000]),
        (0, [b"SET a 1\r\nEVAL \"redis.call('set', KEYS[1], 'old')\" 1 k\r\n"]),
        (16, [b"SET a 1\r\nMULTI\r\nSET k old\r\nEXEC\r\n"]),
    ],
    ids=["later", "many later", "script", "transaction"],
)
@pytest.mark.slow
@virtual()
async def test_a_write_behind_a_slow_one_does_not_overtake_what_its_client_writes_next(
    database, writes
):
    """The client times out, closes its connection, and writes again at another node."""
    async with redis_cluster() as cluster:
        client, again = await talker_in(database, cluster), await talker_in(database, cluster, "n2")
        await again("SET k first")
        await client("SET a 0")
        delay = cluster.network.faults.delay("n1", ["n2", "n3"], 0.8, 0.8)
        for data in writes:
            await client.stream.send_all(data)
            await trio.sleep(0.3)
        client.stream.close()
        await again("SET k new")
        await trio.sleep(0.5)  # the end of the delay releases the first write
        delay.stop()
        await trio.sleep(2)
        assert await again("MGET a k") == [b"1", b"new"]
        dropped = b"eval" if b"EVAL" in writes[-1] else b"set"
        assert taken_counts(cluster) == {
            (dropped.decode(), "client_left"): writes[-1].count(b"old")
        }


@virtual()
async def test_a_write_behind_answers_that_a_client_has_given_up_is_dropped():
    async with redis_cluster(1) as cluster:
        client, again = await talker(cluster), await talker(cluster)
        await client("SET large", bytes(500_000))
        await client.stream.send_all(b"GET large\r\n" * 10 + b"PING\r\nSET k old\r\n")
        await trio.sleep(1)
        await again("SET k new")
        client.stream.close()
        await trio.sleep(1)
        assert await again("GET k") == b"new"
        assert taken_counts(cluster) == {("set", "client_left"): 1}
