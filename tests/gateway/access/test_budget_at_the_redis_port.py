"""Transactions, watches and subscriptions of all clients share the memory of one budget."""

import pytest
import trio

from actors.testing import virtual
from cluster.assembly.client_budget import MEASURE_INTERVAL_S, ClientBudget
from cluster.config import Config
from cluster.core.storage.memory.sizing import MIB, MachineMemory, Spare
from cluster.gateway.scheduling.buffer_limit import Held
from cluster.redis import channels
from cluster.redis.port import parsing
from cluster.redis.port.connection.subscriptions import NO_ROOM_TO_LISTEN
from cluster.redis.port.transactions import commands
from tests.redis.port.ports import ports
from tests.redis.port.talk import redis_cluster, services_of, talker

SMALL = {"client_memory_max_bytes": 100_000, "value_max_bytes": 20_000}
VALUE = bytes(10_000)
DISCARDED = f"-EXECABORT Transaction discarded because of: {commands.NO_ROOM}"


async def queue(say, key, count):
    assert await say("MULTI") == "OK"
    for _ in range(count):
        assert await say("SET", key, VALUE) == "QUEUED"


def metric(cluster, name, *labels):
    family = cluster["n1"].node.registry.find(f"hypercache_dist_client_memory_{name}")
    return family.labels(*labels).value


@pytest.mark.slow
@virtual()
async def test_the_largest_transaction_makes_room_and_does_nothing():
    async with redis_cluster(1, **SMALL) as cluster:
        large, small = await talker(cluster), await talker(cluster)
        await queue(large, b"large", 7)
        assert 70_000 < metric(cluster, "bytes") < metric(cluster, "limit_bytes") == 100_000
        await queue(small, b"small", 4)
        assert await large("SET late 1") == "QUEUED"
        assert [await large("EXEC"), await small("EXEC")] == [DISCARDED, ["OK"] * 4]
        assert await large("EXISTS large late") == 0
        assert (metric(cluster, "bytes"), metric(cluster, "losses_total", "transaction")) == (0, 1)


@pytest.mark.slow
@virtual()
async def test_a_transaction_beyond_the_budget_is_discarded_and_the_next_one_runs():
    async with redis_cluster(1, **SMALL) as cluster:
        say = await talker(cluster)
        await say("SELECT 16")
        await queue(say, b"key", 12)
        assert [await say("EXEC"), await say("EXISTS key")] == [DISCARDED, 0]
        await queue(say, b"key", 8)
        assert await say("EXEC") == ["OK"] * 8
        assert await say("RPUSH list", *[VALUE] * 11) == f"-{parsing.NO_ROOM}"
        assert metric(cluster, "bytes") < 2 * len(VALUE), "only the page of the key is left"


@pytest.mark.slow
@virtual()
async def test_a_client_that_has_lost_its_watch_executes_nothing():
    async with redis_cluster(1, **SMALL) as cluster:
        watcher, other = await talker(cluster), await talker(cluster)
        await watcher("SELECT 16")
        keys = [b"%d" % number for number in range(30)]
        assert await watcher("WATCH", *keys) == f"-{commands.NO_ROOM_TO_WATCH}"
        await watcher("UNWATCH")
        assert await watcher("WATCH", *keys[:20]) == "OK"
        await queue(other, b"other", 3)
        await queue(watcher, b"key", 1)
        assert [await watcher("EXEC"), await watcher("EXISTS key")] == [None, 0]


@pytest.mark.slow
@virtual()
async def test_subscriptions_count_until_their_client_leaves():
    async with redis_cluster(1, **SMALL) as cluster:
        say = await talker(cluster)
        for count in (1, 2, 3):
            assert (await say("PSUBSCRIBE", b"%d*" % count))[-1] == count
        assert await say("PSUBSCRIBE 4*") == f"-{NO_ROOM_TO_LISTEN}"
        assert (await say("PUNSUBSCRIBE 1*"))[-1] == 2
        assert (await say("PSUBSCRIBE 4*"))[-1] == 3
        await say("RESET")
        assert services_of(cluster).access_control.kept.size == 0


@pytest.mark.slow
@virtual()
async def test_the_budget_is_what_the_records_leave():
    """Of 296 MiB that are planned, the node needs 144. A record takes 1.375 times its size."""
    async with redis_cluster(1, memory_max_bytes=64 << 20) as cluster:
        assert metric(cluster, "limit_bytes") == 152 << 20
        await (await talker(cluster))("SET key", bytes(800_000))
        assert 1_100_000 < (152 << 20) - metric(cluster, "limit_bytes") < 1_101_000


@virtual()
async def test_without_a_limit_clients_get_half_of_what_is_free_above_the_reserve():
    others_bytes, kept_bytes = 100 * MIB, 0

    def spare():
        return Spare("a container", 1000 * MIB, 1000 * MIB - others_bytes - kept_bytes, 100 * MIB)

    machine = MachineMemory(lambda: 1000 * MIB, int, int, spare)
    budget = ClientBudget(Config(), machine, trio.current_time, int, lambda: kept_bytes)
    assert budget.size_bytes() == 400 * MIB
    kept_bytes = 400 * MIB
    for others_mib, expected_mib in ((100, 400), (500, 200), (950, 50)):
        others_bytes = others_mib * MIB
        await trio.sleep(MEASURE_INTERVAL_S)
        assert budget.size_bytes() == expected_mib * MIB


@pytest.mark.slow
@virtual()
async def test_one_subscriber_cannot_take_all_of_a_large_budget(monkeypatch):
    monkeypatch.setattr(channels, "WAITING_BYTES_MAX", 25_000)
    async with redis_cluster(1) as cluster:
        kept = services_of(cluster).access_control.kept
        listener = channels.ChannelListener(lambda: 2, kept, str)
        for _ in range(3):
            listener.tell(VALUE)
        assert not listener.why_cut_off
        listener.tell(VALUE)
        assert (listener.why_cut_off, kept.size) == (channels.TOO_SLOW, 0)


@pytest.mark.slow
@virtual()
async def test_a_subscriber_that_leaves_is_not_cut_off_and_gets_its_last_error():
    async with ports(1) as (cluster, connect):
        leaving, failing = await connect("n1"), await connect("n1")
        for link in (leaving, failing):
            await link.ask([["subscribe", "news"]], 5)
        await leaving.close()
        await failing._stream.send_all(b"*x\r\n")
        assert "Protocol error" in str(await failing.receive())
        await trio.sleep(3)
        ended = "hypercache_dist_resp_connections_total"
        assert not cluster["n1"].counter(ended, outcome="cut_off")


def lose_transaction(kept):
    kept.reservation(Held.TRANSACTION, lambda: "other", list).grow(kept.free_bytes + 1)


def lose_transfer(kept):
    assert kept.enter("other", 1, list)
    assert kept.losses["transfer"] == 1


def lose_pipeline(kept):
    [reservation] = [each for each in kept._reservations if each.kind is Held.PIPELINE]
    kept._drop(reservation)


WRITES = [["set", f"k{number}", "1"] for number in range(1100)]
LOSSES = {
    lose_transaction: [["multi"], *WRITES, ["exec"]],
    lose_transfer: [["mset", *(each for _, key, _ in WRITES for each in (key, "x" * 100))]],
    lose_pipeline: [["multi"], *WRITES, ["exec"], *[["echo", "x" * 90_000]] * 3],
}


@pytest.mark.slow
@pytest.mark.parametrize("lose", LOSSES)
@virtual()
async def test_writes_that_have_begun_are_finished_when_others_need_their_room(lose, monkeypatch):
    """A slow link draws out the writes.

    Once the first are stored, their client loses its memory.
    """
    monkeypatch.setattr("cluster.redis.port.actor.OVERRUN_S", 0.01)
    options = {"client_memory_max_bytes": 2_000_000, "value_max_bytes": 100_000}
    async with ports(2, **options) as (cluster, connect):
        kept = services_of(cluster).access_control.kept
        kept.waiting_max = 100_000
        link, other = await connect("n1"), await connect("n2", "c2")
        before = cluster["n1"].total("hypercache_dist_memory_bytes")
        slow = cluster.network.faults.delay("n1", ["n2"], 0.4, 0.4)
        await link.send(*LOSSES[lose])
        for _ in range(1000):
            await trio.sleep(0.01)
            if cluster["n1"].total("hypercache_dist_memory_bytes") > before:
                break
        await trio.sleep(0.3)
        lose(kept)
        await trio.sleep(5)
        slow.stop()
        assert await other.ask([["exists", *(key for _, key, _ in WRITES)]], 30) == [len(WRITES)]
