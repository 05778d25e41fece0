"""Expiring hash fields, and the other additions of Redis 7.4, at the port of a cluster."""

import random

import pytest
import trio

from actors.testing import virtual
from cluster.redis.core.ordered.commands import layout
from tests.cli.backups.test_ordered import FAR_MS, call
from tests.cluster.kit.memory_cluster import empty_cluster
from tests.cluster.storage.test_disk import NAMES, start
from tests.redis.port.ordered.kit import leaders, ordered, rows_at
from tests.redis.port.ports import say

pytestmark = pytest.mark.slow

TTL_S = 0.4
MARGIN_S = 0.002


async def take_locks(link, name, rng, until, taken):
    """Take fields that expire as locks, and note when each was asked for and granted."""
    while (asked := trio.current_time()) < until:
        field = rng.choice("abc")
        answer = await say(link, f"HSETEX locks FNX PX {TTL_S * 1000:.0f} FIELDS 1 {field} {name}")
        assert answer in (0, 1)
        taken.append((field, answer, asked, trio.current_time()))
        await trio.sleep(rng.uniform(0, 0.1))


@pytest.mark.parametrize("seed", range(3))
@virtual()
async def test_a_field_lives_exactly_as_long_as_asked_while_leaders_fail(seed):
    rng, taken = random.Random(seed), []
    async with ordered(seed=seed) as (cluster, connect):
        cluster.network.faults.delay(cluster.names, cluster.names, 0.001, 0.004)
        await say(await connect("n1"), "HSET locks kept 1")
        assert leaders(cluster) == ["n1"]
        async with trio.open_nursery() as nursery:
            until = trio.current_time() + 6
            for node in ("n2", "n3", "n3"):
                nursery.start_soon(take_locks, await connect(node), node, rng, until, taken)
            await trio.sleep(rng.uniform(0.5, 1.5))
            cluster.kill("n1")
            killed = trio.current_time()
        granted = [(field, asked, done) for field, is_new, asked, done in taken if is_new]
        assert sum(asked > killed for _, asked, _ in granted) > 9
        for field, is_new, asked, done in taken:
            others = [(a, d) for f, a, d in granted if f == field and (a, d) != (asked, done)]
            if is_new:  # no other grant was certainly within its lifetime
                assert all(max(done - a, d - asked) > TTL_S - MARGIN_S for a, d in others)
            else:  # some grant may have been alive
                assert any(a <= done and asked < d + TTL_S + MARGIN_S for a, d in others)
        await trio.sleep(3)  # nobody reads
        for node in ("n2", "n3"):
            kinds = [key[:1] for key, _ in rows_at(cluster, node)]
            assert (kinds.count(layout.MEMBER), kinds.count(layout.FIELD_EXPIRY)) == (1, 0)


@virtual()
async def test_expiries_survive_a_power_cut_and_end_without_a_client():
    async with empty_cluster() as cluster:
        await start(cluster)
        await call(
            cluster,
            ["hsetex", "h", "pxat", FAR_MS, "fields", 1, "far", 1],
            ["hsetex", "h", "ex", 2, "fields", 1, "near", "short-lived"],
        )
        for name in NAMES:
            cluster.kill(name)
        await start(cluster)
        await trio.sleep(10)
        for name in NAMES:
            values = [value for _, value in rows_at(cluster, name)]
            assert not any(b"short-lived" in each for each in values)
        times = await call(cluster, ["hpexpiretime", "h", "fields", 2, "far", "near"])
        assert times == [b"*2\r\n:%d\r\n:-2\r\n" % FAR_MS]


@virtual()
async def test_info_counts_the_hashes_with_expiring_fields():
    """An import from this port relies on it."""
    async with ordered(1) as (_, connect):
        link = await connect("n1")
        info = await say(link, "HSET plain f v", "HSETEX h EX 9 FIELDS 2 a 1 b 2", "INFO keyspace")
        assert "db16:keys=2,expires=0,avg_ttl=0,subexpiry=1" in info


@virtual()
async def test_xread_with_plus_returns_the_last_entry_or_waits_for_one():
    async with ordered(1) as (_, connect):
        reader, writer = await connect("n1"), await connect("n1")
        await say(writer, "XADD x 1 f a", "XADD x 2 f b", "XADD x 3 f c", "XDEL x 3")
        assert await say(reader, "XREAD BLOCK 0 STREAMS x +") == [["x", [["2-0", ["f", "b"]]]]]

        async def add_later():
            await trio.sleep(1)
            await say(writer, "XADD y 7 f d")

        async with trio.open_nursery() as nursery:
            nursery.start_soon(add_later)
            assert await say(reader, "XREAD BLOCK 0 STREAMS y +") == [["y", [["7-0", ["f", "d"]]]]]


@virtual()
async def test_novalues_may_be_in_any_place_and_may_be_a_pattern():
    async with ordered(1) as (_, connect):
        link = await connect("n1")
        await say(link, "HSET h novalues 1")
        assert await say(link, "HSCAN h 0 NOVALUES COUNT 5") == ["0", ["novalues"]]
        assert await say(link, "HSCAN h 0 MATCH novalues") == ["0", ["novalues", "1"]]


@virtual()
async def test_client_kill_with_maxage_spares_younger_connections():
    async with ordered(1) as (_, connect):
        await connect("n1")
        await trio.sleep(5)
        young, admin = await connect("n1"), await connect("n1")
        assert await say(admin, "CLIENT KILL MAXAGE 4") == 1
        assert await say(young, "PING") == "PONG"
