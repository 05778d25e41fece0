"""What a node tells Redis clients about itself is true, or absent."""

from functools import partial
from unittest.mock import Mock

import pytest
import trio

from actors.testing import virtual
from cluster.client.control.key_listing import KeyListing
from cluster.config import Config
from cluster.config.redis_ports import PortKind
from cluster.redis.core.commands.answers import NO_LIST
from cluster.redis.core.commands.table import COMMANDS
from cluster.redis.port.reports import info, server
from tests.gateway.kit.identities import rules
from tests.redis.port.talk import redis_cluster, talker

EVICTS_ALL = b"allkeys-lfu", b"yes"
KEEPS_ALL = b"noeviction", b"no"


def test_settings_are_the_options_of_the_node():
    names = ("appendonly", "appendfsync", "maxmemory-policy")
    plain = server.settings_of(Config(), clients_max=9)
    assert [*map(plain.get, names)] == ["no", None, "allkeys-lfu"]
    config = Config(data_dir="d", eviction="none")
    durable = server.settings_of(config, clients_max=9)
    assert [*map(durable.get, names)] == ["yes", "always", "noeviction"]
    assert "appendfsync" not in server.settings_of(
        Config(data_dir="d", fsync_interval_s=5), clients_max=9
    )


@pytest.mark.slow
@pytest.mark.parametrize(
    ("database", "version", "number"), [(1, b"7.2.0", 0x070200), (16, b"7.4.0", 0x070400)]
)
@virtual()
async def test_a_database_announces_only_what_it_executes(database, version, number):
    async with redis_cluster(1) as cluster:
        say = await talker(cluster)
        await say(f"SELECT {database}")
        assert (await say("HELLO"))[b"version"] == version
        assert b"redis_version:%s\r" % version in await say("INFO server")
        script = b"return {redis.REDIS_VERSION, redis.REDIS_VERSION_NUM}"
        assert await say("EVAL", script, b"0") == [version, number]
        executed = [
            each.word for each in COMMANDS.values() if database > 15 or not each.needs_order
        ]
        assert await say("COMMAND LIST") == [*await say("COMMAND DOCS")] == executed
        assert [name for name, *_ in await say("COMMAND")] == executed
        assert await say("COMMAND COUNT") == len(executed)
        assert [
            await say("HTTL h FIELDS 1 f") == [-2],
            await say("COMMAND INFO HTTL") != [None],
            await say("COMMAND GETKEYS ZUNIONSTORE a 2 b c WEIGHTS 1 2") == [b"a", b"b", b"c"],
        ] == [database > 15] * 3


@pytest.mark.slow
@pytest.mark.parametrize(
    ("eviction", "expected"),
    [
        ("lfu", {0: (b"allkeys-lfu", b"no"), 1: EVICTS_ALL, 17: KEEPS_ALL, 18: EVICTS_ALL}),
        ("none", {0: KEEPS_ALL, 1: KEEPS_ALL, 18: EVICTS_ALL}),
    ],
)
@virtual()
async def test_a_database_says_what_it_evicts(eviction, expected):
    options = {"memory_max_bytes": 64 << 20, "eviction": eviction, "resp_evict": (1,)}
    async with redis_cluster(1, resp_ordered_evict=(2,), **options) as cluster:
        say = await talker(cluster)
        for database, values in expected.items():
            await say(f"SELECT {database}")
            settings = await say("CONFIG GET *")
            assert (settings[b"maxmemory-policy"], settings[b"hypercache-evicts-state"]) == values
            lines = b"maxmemory_policy:%s\r\nhypercache_evicts_state:%s\r" % values
            assert lines in await say("INFO memory")


@virtual()
async def test_maxmemory_is_the_limit_in_force():
    async with redis_cluster(1, memory_max_bytes=64 << 20) as cluster:
        assert str(64 << 20) in str(await (await talker(cluster))("CONFIG GET maxmemory"))


@pytest.mark.slow
@virtual()
async def test_the_keys_of_each_database(monkeypatch):
    async with redis_cluster(3) as cluster:
        say = await talker(cluster)
        for line in ("SET a 1", "SELECT 12", "MSET a 1 b 2 gone 3", "DEL gone", "SET c 3 EX 100"):
            await say(line)
        await say("SCRIPT LOAD", b"return 1")
        _, first, second, _ = (await say("INFO keyspace")).split(b"\r\n")
        assert first == b"db0:keys=1,expires=0,avg_ttl=0"
        assert second.startswith(b"db12:keys=3,expires=1,avg_ttl=")
        assert 99_000 < int(second.rpartition(b"=")[2]) <= 100_000
        assert first in await say("INFO")
        monkeypatch.setattr(info, "FEW_KEYS", 3)
        assert b"Keyspace" not in await say("INFO")
        assert await say("INFO keyspace") == b"# Keyspace\r\ndb0:keys=1\r\ndb12:keys=3\r\n"


@virtual()
async def test_statistics_can_be_reset_and_keys_are_found():
    async with redis_cluster(1) as cluster:
        say = await talker(cluster)
        assert await say("COMMAND GETKEYS EVAL script 2 a b c") == [b"a", b"b"]
        assert await say("COMMAND GETKEYS EVAL script 3 a") == []
        assert await say("COMMAND GETKEYS WATCH a b") == [b"a", b"b"]
        assert await say("CONFIG RESETSTAT") == "OK"
        assert b"total_commands_processed:1\r" in await say("INFO stats")


@pytest.mark.slow
@virtual()
async def test_the_memory_of_a_key_is_its_share_of_that_of_the_node():
    async with redis_cluster(1, rules()) as cluster:
        say = await talker(cluster)
        await say("AUTH all")
        await say("SET k", b"v" * 1000)
        used = await say("MEMORY USAGE k SAMPLES 0")
        assert b"used_memory:%d\r" % used in await say("INFO memory")
        assert await say("MEMORY USAGE absent") is None
        await say("AUTH some")
        assert (await say("MEMORY USAGE k")).startswith("-NOPERM")
        assert await say("MEMORY HELP") == [b"MEMORY USAGE key [SAMPLES count]"]


@pytest.mark.slow
@virtual()
async def test_the_list_of_clients():
    async with redis_cluster(1, rules()) as cluster:
        admin, reader, listener = every = [await talker(cluster) for _ in range(3)]
        for each, name in zip(every, (b"all", b"reader", b"reader"), strict=True):
            await each("AUTH", name)
        await listener("SUBSCRIBE c")
        await trio.sleep(7)

        async def listed(say, words=""):
            lines = (await say(f"CLIENT LIST {words}")).splitlines()
            return [int(line.split()[0].removeprefix(b"id=")) for line in lines]

        assert [await listed(admin), await listed(reader)] == [[1, 2, 3], [2, 3]]
        assert await listed(admin, "TYPE normal") == [1, 2]
        assert await listed(admin, "TYPE master") == []
        assert await listed(reader, "ID 3 1 9") == [3]
        assert b" age=7 flags=P db=0 sub=1 psub=0 " in await admin("CLIENT LIST TYPE pubsub")
        assert await admin("CLIENT LIST TYPE x") == "-ERR Unknown client type 'x'"


@virtual()
async def test_a_node_names_itself_as_the_master_while_it_is_ready():
    class Store(dict):
        async def ask(self, *_, **__):
            return self

    store = Store(ready=True, members=3, partitions=8, partitions_without_quorum=4)
    own = server.Reports(
        store, Mock(), trio.current_time, master=("web", {PortKind.ALL: "10.0.0.7:6379"})
    )
    ask = partial(own.sentinel, remote="client:1", kind=PortKind.ALL)
    where = [b"GET-MASTER-ADDR-BY-NAME", b"web"]
    assert await ask(where) == [b"10.0.0.7", b"6379"]
    assert (await ask([b"masters"]))[0][b"flags"] == b"master"
    assert (await ask([b"masters"]))[0][b"num-other-sentinels"] == b"2"
    assert await ask([b"replicas", b"web"]) == []
    assert await ask([b"master", b"other"]) == "ERR No such master with that name"
    store["ready"] = False
    assert await ask(where) is NO_LIST
    assert (await ask([b"master", b"web"]))[b"flags"] == b"s_down,master"


@pytest.mark.slow
@virtual()
async def test_an_empty_database_beside_a_large_one_takes_one_page(monkeypatch):
    pages, page = [], KeyListing.page
    monkeypatch.setattr(KeyListing, "page", lambda *given: pages.append(given) or page(*given))
    async with redis_cluster(3) as cluster, cluster.client("n1") as own:
        say = await talker(cluster)
        await own.set_many({f"k{number}": 1 for number in range(12_000)})
        await say("SELECT 1")
        assert (await say("KEYS *"), await say("DBSIZE"), len(pages)) == ([], 0, 1)
