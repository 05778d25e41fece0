"""What the port does so that clients of queues go on: errors, sentinels and lone commands."""

from unittest.mock import patch

import pytest
import trio

from actors.testing import virtual
from chaos.clients.redis.stream import MemoryPoller
from cluster.assembly.wiring import resp_advertised
from cluster.config import Config
from cluster.config.redis_ports import PortKind
from cluster.errors import ConnectionLost, Timeout, Unavailable
from cluster.redis.ordered.actor import OrderedActor
from cluster.redis.port import ordered as port
from cluster.redis.port.batches import LARGE_BYTES
from cluster.redis.port.connection.executor import RespConnection
from cluster.redis.port.transactions.commands import TransactionCommands
from tests.gateway.kit.identities import rules
from tests.redis.port.ordered.kit import counted, ordered
from tests.redis.port.ports import ports, say
from tests.redis.port.talk import redis_cluster, talker

WHERE = "SENTINEL get-master-addr-by-name mymaster"


def failing(*errors):
    """Let the next transactions end with these errors; None lets one run."""
    left = iter(errors)
    return patch.object(OrderedActor, "_own_refusal", lambda *_: next(left, None))


@pytest.fixture
def _slow_poller(monkeypatch):
    """Let the port find at once all that was sent at about the same time."""
    wait = MemoryPoller.wait

    async def wait_for_more(poller):
        await wait(poller)
        await trio.sleep(0.1)
        return [*poller._readable]

    monkeypatch.setattr(MemoryPoller, "wait", wait_for_more)


def words(lines):
    """Split "GET a; GET b" into the words of each command."""
    return [line.encode().split() for line in lines.split("; ")]


@pytest.mark.slow
@virtual()
async def test_clients_are_told_to_repeat_only_what_was_not_done(monkeypatch):
    """Clients repeat a pipeline after LOADING, so it ends with ERR if it may have written."""
    monkeypatch.setattr(port, "PIPELINE_COMMANDS_MAX", 1)
    unknown, down = Timeout("perhaps"), Unavailable("down")
    async with redis_cluster(1) as cluster:
        client = await talker(cluster)
        await client("SELECT 16")
        for lines, errors, code in (
            ("RPUSH q a", [down], "LOADING"),
            ("RPUSH q a", [unknown], "ERR"),
            ("SET k a NX", [unknown], "ERR"),
            ("ZADD z INCR 1 a", [unknown], "ERR"),
            ("BLMOVE q p LEFT RIGHT 1", [unknown], "ERR"),
            ("MULTI; ZREM z a; HDEL h a; EXEC", [unknown], "ERR"),
            ("MULTI; SETEX k 9 a; PUBLISH k a; EXEC", [unknown], "ERR"),
            ("MULTI; SET k a; INCR n; EXEC", [unknown], "ERR"),
            ("INCR n; INCR n", [None, down], "ERR"),
            ("INCR n; INCR n", [unknown, down], "ERR"),
            ("INCR n; INCR n", [down], "LOADING"),
        ):
            with failing(*errors):
                assert (await client.many(*words(lines)))[-1].code == code, lines
        assert await client("GET n") == b"1"


@pytest.mark.slow
@virtual()
async def test_the_commands_of_a_worker_do_not_wake_the_task_of_its_connection():
    async with redis_cluster(1) as cluster:
        client = await talker(cluster)
        await client("SELECT 16")
        with patch.object(RespConnection, "_note_arrival", side_effect=AssertionError):
            assert await client("LPUSH q a") == 1
            assert await client("BRPOP q 1") == [b"q", b"a"]
            answers = await client.many(*words("MULTI; INCR n; GET n; EXEC"))
            assert answers == ["OK", "QUEUED", "QUEUED", [1, b"1"]]
        assert await client.many(*words("GET n; PUBLISH news a; GET n")) == [b"1", 0, b"1"]
        await client("WATCH n")
        await client("INCR n")
        assert not (await client.many(*words("MULTI; INCR n; EXEC")))[-1], "WATCH still counts"


@pytest.mark.slow
@virtual()
async def test_a_transaction_that_was_executed_needs_no_room_to_be_queued(monkeypatch):
    value = bytes(LARGE_BYTES)  # so the task of the connection has to answer
    async with redis_cluster(1) as cluster:
        client = await talker(cluster)
        await client("SELECT 16")
        await client("SET k", value)
        monkeypatch.setattr(TransactionCommands, "_queue", lambda self, *_: self._drop())
        answers = await client.many(*words("MULTI; INCR n; GET k; EXEC"))
        assert answers == ["OK", "QUEUED", "QUEUED", [1, value]]
        assert (await client("GET")).startswith("-ERR wrong number of arguments")
        assert await client("GET n") == b"1"


@pytest.mark.slow
@pytest.mark.usefixtures("_slow_poller")
@virtual()
async def test_commands_that_share_a_transaction_are_executed_once_whatever_their_answers():
    async with redis_cluster(1) as cluster:
        clients = [await talker(cluster) for _ in range(8)]
        for size in (1, 400_000):  # of large ones, the leader answers only a few at a time
            values = [b"%d" % number * size for number in range(8)]
            for number, each in enumerate(clients):
                await each("SELECT 16")
                await each(f"SET k{number}", values[number])
            before = counted(cluster, "transactions_total")
            for number, each in enumerate(clients):
                assert each.stream.send_now(b"GETDEL k%d\r\n" % number)
            assert [await each.receive() for each in clients] == values
            assert counted(cluster, "transactions_total") < before + len(clients)


@pytest.mark.slow
@virtual()
async def test_a_pop_ends_when_its_actor_crashes():
    async with ordered(1) as (cluster, connect):
        link = await connect("n1")
        await link.send(["BLPOP", "q", 0])
        await trio.sleep(1)
        cluster["n1"].crash("ordered")
        with trio.fail_after(10):
            assert "may or may not" in (await link.receive()).text
        assert await say(link, "INCR n") == 1


@pytest.mark.slow
@pytest.mark.parametrize("database", [0, 16])
@pytest.mark.parametrize(
    ("still_s", "leaves", "length"), [(6, True, 0), (6, False, 1), (0, True, 1)]
)
@pytest.mark.usefixtures("_slow_poller")
@virtual()
async def test_a_node_that_stood_still_drops_the_command_of_a_client_that_left(
    database, still_s, leaves, length
):
    async with redis_cluster(1) as cluster:
        client, other = await talker(cluster), await talker(cluster)
        for each in (client, other):
            await each.many(*words(f"SELECT {database}; LLEN q"))
        assert client.stream.send_now(b"RPUSH q a\r\n")
        if leaves:
            client.stream.close()
        await trio.sleep(0.05)
        trio.lowlevel.current_clock()._now += still_s
        await trio.sleep(2)
        assert await other("LLEN q") == length


@pytest.mark.slow
@virtual()
async def test_sentinels_spread_hosts_and_a_node_that_is_cut_off_sends_its_clients_away():
    async with ports(resp_spread=True) as (cluster, connect):
        links = [await connect("n1", f"c{number}") for number in range(12)]
        masters = [(await say(link, WHERE))[0] for link in links]
        assert {*masters} == {"n1", "n2", "n3"}
        assert (await say(await connect("n2", "c0"), WHERE))[0] == masters[0]
        stranded = await connect("n3")
        await trio.sleep(3)  # until all have probed each other
        cluster.network.faults.partition("n3", ["n1", "n2"])
        assert {(await say(link, WHERE))[0] for link in links} == {"n1", "n2"}
        with trio.fail_after(90):
            while await say(stranded, WHERE):  # noqa: ASYNC110
                await trio.sleep(1)
        assert (await say(stranded, "GET k")).text
        with pytest.raises(ConnectionLost, match="closed"):
            await say(stranded, "PING")


@pytest.mark.slow
@virtual()
async def test_without_a_majority_a_pop_fails_before_the_subscription_of_its_worker():
    priority_queue_of_kombu = "q\x06\x163"
    async with ordered() as (cluster, connect):
        worker, listener = await connect("n1"), await connect("n1")
        await say(listener, "LLEN q", "SUBSCRIBE news")
        cluster.kill("n2")
        cluster.kill("n3")
        with trio.fail_after(5), pytest.raises(ConnectionLost, match="closed"):
            await worker.ask([["BRPOP", "q", priority_queue_of_kombu, 1]], 60)
        worker = await connect("n1")
        for line in ("HDEL unacked a", "BRPOP q 1"):
            assert (await say(worker, line)).text.startswith("LOADING")
        assert await say(listener, "PING") == ["pong", ""]
        with trio.fail_after(30), pytest.raises(ConnectionLost):
            await listener.receive()


@pytest.mark.parametrize(
    ("host", "named"), [("10.0.0.7", "cache"), ("[::]", "cache"), ("10.1.0.7", "10.1.0.7")]
)
def test_a_sentinel_names_the_host_of_the_certificate(host, named):
    config = Config(bind="10.0.0.7:7946", advertise="cache:7946", resp=f"{host}:0")
    assert resp_advertised(config, {PortKind.ALL: f"{host}:6379"}) == {"resp": f"{named}:6379"}


@pytest.mark.slow
@virtual()
async def test_client_kill_closes_connections_that_idle_wait_or_listen():
    async with redis_cluster(1, rules()) as cluster:
        reader, admin, *others = [await talker(cluster) for _ in range(5)]
        await reader("AUTH reader")
        for each in (admin, *others):
            await each.many(*words("AUTH all; SELECT 16"))
        listener, waiter, _idler = others
        await listener("SUBSCRIBE news")
        await waiter.stream.send_all(b"BLPOP q 0\r\n")
        assert await reader("CLIENT KILL USER all") == 0
        assert await admin("CLIENT KILL nowhere:1") == "-ERR No such client"
        assert await admin("CLIENT KILL TYPE pubsub") == 1
        assert await admin("CLIENT KILL USER all") == 2
        await admin("RPUSH q a")
        await trio.sleep(1)
        assert await admin("LLEN q") == 1, "the killed pop has taken nothing"
        assert b"connected_clients:2\r" in await admin("INFO clients")
        assert await admin(f"CLIENT KILL ID {await admin('CLIENT ID')} SKIPME no") == 1
        for each in (admin, *others):
            with pytest.raises((EOFError, trio.BrokenResourceError)):
                await each.receive()


@pytest.mark.slow
@virtual()
async def test_a_refusal_names_the_channel():
    async with redis_cluster(1, rules()) as cluster:
        client = await talker(cluster)
        await client("AUTH some")
        assert "channel '/16.celery.pidbox'" in await client("PSUBSCRIBE own:a /16.celery.pidbox")


@pytest.mark.slow
@virtual()
async def test_info_and_metrics_count_hits_misses_and_commands():
    async with ordered(1) as (cluster, connect):
        link = await connect("n1")
        for line in ("SET k 1", "GET k", "GET no", "MGET no k no", "HGETALL no"):
            await say(link, line)
        assert "keyspace_hits:2\r\nkeyspace_misses:4\r\n" in await say(link, "INFO stats")
        counter = cluster["n1"].counter
        assert counter("hypercache_dist_keys_read_total", outcome="hit") == 2
        assert counter("hypercache_dist_keys_read_total", outcome="miss") == 4
        assert counter("hypercache_dist_resp_commands_total") == 7
