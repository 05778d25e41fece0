"""Redis commands against a whole cluster, in virtual time."""

import hashlib
import tracemalloc
from collections import Counter
from unittest.mock import patch

import hiredis
import pytest
import trio
from redis.lock import Lock

from actors.testing import virtual
from cluster.client.control.owner_poll import HEDGE_S
from cluster.redis.core.commands import calls
from cluster.redis.core.commands.answers import Problem, encoded
from cluster.redis.core.commands.calls import body_of_calls
from cluster.redis.port import batches, keyspace
from cluster.redis.port.connection.writer import SLOW
from cluster.redis.port.records.store import RecordStore
from tests.gateway.kit.identities import rules
from tests.redis.port.talk import VALUE_MAX, redis_cluster, services_of, talker


@pytest.mark.slow
@virtual()
async def test_one_store_for_both_kinds_of_clients():
    async with redis_cluster(3) as cluster, cluster.client_at("app") as cache:
        say = await talker(cluster)
        assert await say("SET n 10") == "OK"
        assert [await say("INCR n"), await say("GET n"), await cache.get("n")] == [11, b"11", b"11"]
        await cache.set("text", "é")
        await cache.set("list", [1])
        assert await cache.incr("count") == 1
        assert await say("MGET text count absent list") == ["é".encode(), b"1", None, None]
        assert [await say("INCR count"), await cache.get("count")] == [2, 2]
        assert (await say("GET list")).startswith("-WRONGTYPE")
        assert await say("DEL n n text absent") == 2
        assert await cache.get("n") is None


@pytest.mark.slow
@virtual()
async def test_a_pipeline_keeps_the_order_on_each_key():
    async with redis_cluster(3) as cluster:
        say = await talker(cluster)
        words = [b"SET a 1", b"INCR a", b"GET a", b"SET b 5 NX", b"DEL a", b"GET a", b"foo", b"GET"]
        answers = await say.many(*(line.split() for line in words))
        assert answers[:6] == ["OK", 2, b"2", "OK", 1, None]
        assert answers[6] == Problem("ERR unknown command 'foo', with args beginning with: ")
        assert answers[7] == Problem("ERR wrong number of arguments for 'get' command")
        assert await say("GET b") == b"5"


@pytest.mark.slow
@virtual()
async def test_a_command_that_needs_an_ordered_database_names_its_port():
    async with redis_cluster(3) as cluster:
        say = await talker(cluster)
        error = "ERR 'rename' needs an ordered database: connect to the port of --resp-ordered"
        assert await say("RENAME a b") == f"-{error}"
        lines = (b"MULTI", b"SET a 1", b"RENAME a b", b"EXEC", b"GET a")
        _, _, refused, ended, value = await say.many(*(line.split() for line in lines))
        assert (refused, ended.split()[0], value) == (error, "EXECABORT", None)
        assert "--resp-ordered" in await say("EVAL return(redis.call('rename','a','b')) 1 a")


@pytest.mark.slow
@virtual()
async def test_a_pipeline_of_reads_answers_what_each_key_holds():
    async with redis_cluster(3) as cluster, cluster.client() as own:
        say = await talker(cluster)
        await own.set("list", [1])
        await say.many(
            [b"SET", b"a", b"1"], [b"SET", b"brief", b"2", b"PX", b"3000"], [b"INCR", b"n"]
        )
        keys = [b"a", b"absent", b"brief", b"n", b"list"]
        answers = await say.many(*([b"GET", key] for key in keys))
        assert answers[:4] == [b"1", None, b"2", b"1"]
        assert answers[4].startswith("WRONGTYPE")
        assert await say.many(*([b"get", key] for key in (b"a", b"a", b"n"))) == [b"1", b"1", b"1"]
        await trio.sleep(3)
        assert await say.many([b"GET", b"brief"], [b"GET", b"a"]) == [None, b"1"]
        assert await say("SELECT 1") == "OK"
        assert await say.many([b"GET", b"a"], [b"GET", b"n"]) == [None, None]
        large = b"x" * VALUE_MAX
        await say.many([b"SET", b"a", large], [b"SET", b"b", large])
        assert await say.many([b"GET", b"a"], [b"GET", b"b"]) == [large, large]


@pytest.mark.slow
@virtual()
async def test_counters_of_two_nodes_count_everything_once():
    async with redis_cluster(3) as cluster:
        sums = []

        async def count(number):
            say = await talker(cluster, f"n{1 + number % 2}")
            for _ in range(20):
                sums.append(await say("INCR n"))
                await say("APPEND t x")

        async with trio.open_nursery() as nursery:
            for number in range(1, 5):
                nursery.start_soon(count, number)
        assert sorted(sums) == list(range(1, 81))
        assert await (await talker(cluster))("STRLEN t") == 80


@pytest.mark.slow
@virtual()
async def test_only_one_of_many_sets_an_absent_key():
    async with redis_cluster(3) as cluster:
        won = []

        async def lock(number):
            say = await talker(cluster, f"n{1 + number % 2}")
            won.append(await say(f"SET lock {number} NX PX 5000"))

        async with trio.open_nursery() as nursery:
            for number in range(1, 9):
                nursery.start_soon(lock, number)
        assert sorted(won, key=str) == [None] * 7 + ["OK"]
        say = await talker(cluster)
        assert await say("PTTL lock") > 4000
        await trio.sleep(5)
        assert await say("SET lock 9 NX") == "OK"


@pytest.mark.slow
@virtual()
async def test_transactions():
    async with redis_cluster(3) as cluster:
        say, other = await talker(cluster), await talker(cluster)
        assert await say("EXEC") == "-ERR EXEC without MULTI"
        lines = (b"MULTI", b"SET a 1", b"INCR a", b"PING", b"GET a", b"EXEC")
        answers = await say.many(*(line.split() for line in lines))
        assert answers == ["OK", *["QUEUED"] * 4, ["OK", 2, "PONG", b"2"]]
        await say("MULTI")
        assert await say("GET") == "-ERR wrong number of arguments for 'get' command"
        assert (await say("EXEC")).startswith("-EXECABORT")
        for change, outcome in (("SET a 9", None), ("GET a", ["OK"]), ("DEL a", None)):
            assert await say("WATCH a") == "OK"
            await other(change)
            assert [await say("MULTI"), await say("SET a 3")] == ["OK", "QUEUED"]
            assert await say("EXEC") == outcome, change
        await say("WATCH a")
        await say("UNWATCH")
        await other("SET a 4")
        assert [await say("MULTI"), await say("GET a"), await say("EXEC")][2] == [b"4"]
        assert [await say("MULTI"), await say("SET a 5"), await say("DISCARD")][2] == "OK"
        assert await say("GET a") == b"4"


@pytest.mark.slow
@virtual()
async def test_collections():
    async with redis_cluster(3) as cluster, cluster.client_at("app") as cache:
        say = await talker(cluster)
        assert [await say("ZADD top 2 b 1 a"), await say("HSET user name Ada")] == [2, 1]
        assert await say("ZRANGE top 0 -1 WITHSCORES") == [[b"a", 1.0], [b"b", 2.0]]
        assert await cache.get("user") == {b"name": b"Ada"}
        assert await cache.get("top") == {b"a": 1.0, b"b": 2.0}
        assert [await say("SADD x a b"), await say("SADD y b c")] == [2, 2]
        assert await say("SUNION x y absent") == {b"a", b"b", b"c"}
        assert [await say("SINTER x y"), await say("SDIFF x y")] == [{b"b"}, {b"a"}]
        assert (await say("SUNION x top")).startswith("-WRONGTYPE")
        _, keys = await say("SCAN 0 TYPE set COUNT 1000")
        assert sorted(keys) == [b"x", b"y"]


@pytest.mark.slow
@virtual()
async def test_a_pipeline_goes_on_where_a_step_has_ended(monkeypatch):
    async with redis_cluster(3) as cluster:
        say = await talker(cluster)
        monkeypatch.setattr(calls, "HANDLED_MAX", 10)
        words = [b"RPUSH l 1 2 3 4 5 6", *[b"LRANGE l 0 -1"] * 4, b"RPUSH l 7"]
        answers = await say.many(*(line.split() for line in words))
        assert answers == [6, *[[b"1", b"2", b"3", b"4", b"5", b"6"]] * 4, 7]
        lines = [b"MULTI", b"DEL l", *words, b"EXEC"]
        *_, answer = await say.many(*(line.split() for line in lines))
        assert answer == [1, *answers]
        assert await say("LLEN l") == 7


@pytest.mark.slow
@virtual()
async def test_a_command_with_very_many_keys(monkeypatch):
    monkeypatch.setattr(batches, "KEYS_AT_ONCE", 5)
    async with redis_cluster(3) as cluster:
        say = await talker(cluster)
        names = [b"%d" % number for number in range(12)]
        assert await say("MSET", *[word for name in names for word in (name, name)]) == "OK"
        assert await say("MGET absent", *names) == [None, *names]
        await say("RPUSH list a")
        assert (await say("SUNION", *names)).startswith("-WRONGTYPE")
        for name in names:
            own_set = await say("DEL", name), await say("SADD", name, b"all", name)
            assert own_set == (1, 2)
        assert await say("SINTER", *names) == {b"all"}
        assert await say("SUNION", *names) == {b"all", *names}
        assert await say("SDIFF", *names) == {names[0]}
        assert await say("DEL", *names, b"absent") == len(names)


@pytest.mark.slow
@virtual()
async def test_a_large_value_is_read_as_often_as_a_pipeline_asks():
    async with redis_cluster(3) as cluster:
        say = await talker(cluster)
        value = b"x" * VALUE_MAX
        reads = [[b"GET", b"k"]] * 63
        assert await say.many([b"SET", b"k", value], *reads) == ["OK", *[value] * 63]
        *_, answers = await say.many([b"MULTI"], [b"SET", b"k", value], *reads[:5], [b"EXEC"])
        assert answers == ["OK", *[value] * 5]


def send_by(say, send_all):
    """Let a function take what the node sends to a talker, at its own pace."""
    stream = say.connection.writer._stream
    stream.send_now, stream.send_all = lambda _: False, send_all


class SlowReader:
    """Lets a talker's client take nothing until `reads` is set; it keeps only a digest."""

    def __init__(self, say):
        self.say, self.reads, self.error = say, trio.Event(), None
        self.found = hashlib.sha256()
        send_by(say, self.send_all)

    async def send_all(self, data):
        await self.reads.wait()
        self.found.update(data)
        await trio.sleep(0.01)

    async def ask(self, *commands):
        """Execute commands until the client has read all answers, or was disconnected."""
        try:
            await self.say.connection.answer(commands)
        except trio.BrokenResourceError as error:
            self.error = str(error)


@pytest.mark.slow
@virtual()
async def test_clients_that_get_a_large_value_at_once_hold_no_copies_beyond_the_room(monkeypatch):
    size, room = 300_000, 4
    monkeypatch.setattr(batches, "READ_AT_ONCE_BYTES", size)
    async with redis_cluster(1) as cluster:
        services_of(cluster).access_control.kept.waiting_max = room * size
        say = await talker(cluster)
        assert await say("SET", b"large", bytes(size)) == "OK"
        readers = [SlowReader(await talker(cluster)) for _ in range(10 * room)]
        tracemalloc.start()
        try:
            async with trio.open_nursery() as nursery:
                for each in readers:
                    each.reads.set()
                    nursery.start_soon(each.ask, [b"GET", b"large"])
            assert tracemalloc.get_traced_memory()[1] < 3 * room * size
        finally:
            tracemalloc.stop()
        expected = hashlib.sha256(encoded(bytes(size), 2)).digest()
        assert {each.found.digest() for each in readers} == {expected}


@pytest.mark.swarm
@virtual()
async def test_large_answers_wait_for_room_without_taking_memory():
    size, room = 300_000, 16
    async with redis_cluster(3) as cluster:
        services = services_of(cluster)
        services.access_control.kept.waiting_max = room * size + 1000
        say = await talker(cluster)
        names = [b"%d" % number for number in range(10)]
        values = [name * size for name in names]
        for name, value in zip(names, values, strict=True):
            assert await say("SET", name, value) == "OK"
        slow = [SlowReader(await talker(cluster)) for _ in range(40)]
        reads = [[b"GET", name] for name in names]
        commands = [*reads, [b"SET", b"k", b"1"], [b"MGET", *names[:3]], [b"GET", b"k"]]
        answers = [*values, "OK", values[:3], b"1"]
        tracemalloc.start()
        try:
            async with trio.open_nursery() as nursery:
                for each in slow:
                    nursery.start_soon(each.ask, *commands)
                await trio.sleep(2)
                assert await say("INCR n") == 1, "others go on"
                for each in slow:
                    each.reads.set()
            assert tracemalloc.get_traced_memory()[1] < 3 * room * size, "of 520 values"
        finally:
            tracemalloc.stop()
        expected = hashlib.sha256(b"".join(encoded(answer, 2) for answer in answers)).digest()
        assert {each.found.digest() for each in slow} == {expected}
        assert services.access_control.kept.size == 0


@pytest.mark.slow
@virtual()
async def test_a_client_that_takes_no_answers_makes_room_for_others():
    async with redis_cluster(3) as cluster:
        services = services_of(cluster)
        services.access_control.kept.waiting_max = VALUE_MAX + 1000
        slow, other = SlowReader(await talker(cluster)), await talker(cluster)
        await other("SET", b"k", b"x" * VALUE_MAX)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(slow.ask, [b"GET", b"k"])
            await trio.sleep(1)
            assert await other.many(*[[b"GET", b"k"]] * 9) == [b"x" * VALUE_MAX] * 9
        assert slow.error == SLOW
        assert services.access_control.kept.size == 0


@pytest.mark.slow
@virtual()
async def test_answers_that_cannot_be_made_again_have_a_limit():
    """They are those to transactions, scripts, writes, and commands with very many keys."""
    async with redis_cluster(3) as cluster:
        services = services_of(cluster)
        other = await talker(cluster)
        value = b"x" * VALUE_MAX
        await other("SET", b"k", value)
        services.access_control.kept.budget = lambda: 3 * VALUE_MAX
        reads = [[b"GET", b"k"]] * 2
        async with trio.open_nursery() as nursery:
            slow = SlowReader(await talker(cluster))
            nursery.start_soon(slow.ask, [b"MULTI"], *reads, [b"EXEC"])
            await trio.sleep(0.1)
            *_, found = await other.many([b"MULTI"], *reads, [b"EXEC"])
            assert found == batches.NO_ROOM
            script = [b"EVAL", b"return 1", b"1", b"k"]
            *_, found = await other.many([b"MULTI"], script, *reads, [b"DEL", b"k"], [b"EXEC"])
            assert (found, await other("EXISTS k")) == (batches.NO_ROOM, 1)
            assert await other("MGET", *[b"k"] * 70) == f"-{batches.NO_ROOM}"
            slow.reads.set()
        *_, found = await other.many([b"MULTI"], *reads, [b"EXEC"])
        assert found == [value] * 2


@pytest.mark.slow
@virtual()
async def test_a_pipeline_loses_no_value_that_it_takes_out():
    """A node has room for a few of these values in one reply."""
    async with redis_cluster(3) as cluster:
        say = await talker(cluster)
        names, value = [b"%d" % number for number in range(20)], b"x" * 500_000
        for name in names:
            await say("RPUSH", name, value)
        assert await say.many(*[[b"LPOP", name] for name in names]) == [value] * len(names)
        for name in names:
            await say("SET", name, value)
        found = await say.many(*[[b"SET", name, b"1", b"XX", b"get"] for name in names])
        assert found == [value] * len(names)


@pytest.mark.slow
@virtual()
async def test_a_write_is_answered_though_large_answers_follow():
    async with redis_cluster(3) as cluster:
        say = await talker(cluster)
        value = b"x" * 900_000
        await say("SET", b"k", value)
        found = await say.many([b"APPEND", b"k", b"y"], *[[b"GET", b"k"]] * 10)
        assert found == [900_001, *[value + b"y"] * 10]


@pytest.mark.swarm
@virtual()
async def test_a_large_answer_has_its_turn_among_smaller_ones():
    size = 400_000
    async with redis_cluster(3) as cluster:
        services = services_of(cluster)
        services.access_control.kept.waiting_max = 10 * size + 1000
        names = [b"%d" % number for number in range(8)]
        talkers = [await talker(cluster) for _ in range(9)]
        for name in names:
            await talkers[0]("SET", name, name * size)

        async def take(data):
            await trio.sleep(0.001 * (len(data) / 65536 + 1))

        for say in talkers:
            send_by(say, take)

        async def read(say, name):
            while True:
                await say.connection.answer([[b"GET", name]])

        async with trio.open_nursery() as nursery:
            for say, name in zip(talkers[1:], names, strict=True):
                nursery.start_soon(read, say, name)
            await trio.sleep(0.1)
            with trio.fail_after(3):
                await talkers[0].connection.answer([[b"MGET", *names]])
            nursery.cancel_scope.cancel()


@pytest.mark.slow
@virtual()
async def test_messages_of_channels_stand_between_answers():
    async with redis_cluster(3) as cluster:
        say, other = await talker(cluster), await talker(cluster)
        values = [b"a" * 300_000, b"b" * 300_000]
        assert await say("MSET", b"a", values[0], b"b", values[1]) == "OK"
        sent = []

        async def send_slowly(data):
            sent.append(data)
            await trio.sleep(0.01)

        send_by(say, send_slowly)
        async with trio.open_nursery() as nursery:
            await say.connection.answer([[b"SUBSCRIBE", b"news"]])

            async def publish():
                for _ in range(20):
                    await other("PUBLISH news hello")
                    await trio.sleep(0.005)

            nursery.start_soon(publish)
            for _ in range(5):
                await say.connection.answer([[b"MGET", b"a", b"b"]])
            await trio.sleep(1)
            nursery.cancel_scope.cancel()
        reader, found = hiredis.Reader(), []
        reader.feed(b"".join(sent))
        while (answer := reader.gets()) is not False:
            found.append(answer)
        # hiredis 3.1 has no class for messages of channels, so their words tell them apart.
        answers = [each for each in found if each[0] not in (b"subscribe", b"message")]
        assert answers == [values] * 5
        assert len(found) == 1 + 20 + 5, "the confirmation, the messages and the answers"


@pytest.mark.slow
@virtual()
async def test_answers_have_no_more_bytes_than_a_command_may(monkeypatch):
    monkeypatch.setattr(batches, "READS_AT_ONCE", 5)
    async with redis_cluster(3) as cluster:
        say = await talker(cluster)
        say.connection.writer.answer_bytes_max = 1000
        names = [b"%d" % number for number in range(20)]
        await say("MSET", *[word for name in names for word in (name, b"x" * 100)])
        assert await say("MGET", *names[:9]) == [b"x" * 100] * 9
        assert await say("MGET", *names) == f"-{batches.TOO_LONG}"
        assert await say("EXISTS", *names) == 20, "only what is answered counts"
        reads = [[b"GET", b"1"]] * 20
        *_, answer = await say.many([b"MULTI"], *reads, [b"EXEC"])
        assert answer == calls.discarded(batches.TOO_LONG)


@pytest.mark.slow
@virtual()
async def test_limits():
    """Cursors, subscriptions, watched keys and transactions are refused beyond their limits."""
    async with redis_cluster(1, value_max_bytes=4400, resp_request_max_bytes=1_200_000) as cluster:
        say = await talker(cluster)
        assert await say(f"SCAN {'9' * 4400}") == "-ERR invalid cursor"
        names = [b"%d" % number for number in range(2327)]  # as many channels as fit the limit
        await say("SUBSCRIBE", *names)
        for _ in names[1:]:
            await say.receive()
        assert "--resp-request-max" in await say("SUBSCRIBE more")
        await say("UNSUBSCRIBE 1")
        assert await say("SUBSCRIBE more") == [b"subscribe", b"more", len(names)]
        assert "--resp-request-max" in await say("WATCH", *names)
        for database in (0, 16):
            await say(f"SELECT {database}")
            for size, count, option in (
                (4401, 1, "--value-max"),
                (4400, 250, "--resp-request-max"),
            ):
                sets = [[b"SET", b"k", bytes(size)]] * count
                *_, last, end = await say.many([b"MULTI"], *sets, [b"EXEC"])
                assert option in last
                assert end.startswith("EXECABORT")
            assert await say("GET k") is None


@pytest.mark.slow
@virtual()
async def test_databases_and_all_keys():
    async with redis_cluster(3) as cluster, cluster.client_at("app") as cache:
        say = await talker(cluster)
        await cache.set_many({f"k:{number}": "v" for number in range(50)})
        assert await say("SELECT 32") == "-ERR DB index is out of range"
        assert [await say("SELECT 1"), await say("SET k:7 other"), await say("KEYS *")] == [
            "OK", "OK", [b"k:7"],
        ]  # fmt: skip
        assert await cache.get("redis-db1:k:7") == b"other"
        await say("SELECT 0")
        assert await say("DBSIZE") == 50
        assert sorted(await say("KEYS k:1?")) == [b"k:%d" % number for number in range(10, 20)]
        cursor, found = b"0", []
        while cursor != b"0" or not found:
            cursor, keys = await say("SCAN", cursor, b"COUNT", b"10")
            found += keys
        assert sorted(found) == sorted(b"k:%d" % number for number in range(50))
        await say("DEL k:1")
        assert await say("KEYS k:1") == []
        assert await say("RANDOMKEY") in found
        assert [await say("FLUSHDB"), await say("DBSIZE"), await say("SET k:2 a NX")] == [
            "OK",
            0,
            "OK",
        ]
        await say("SELECT 1")
        assert await say("DBSIZE") == 1
        assert [await say("FLUSHALL"), await say("DBSIZE")] == ["OK", 0]


@pytest.mark.slow
@virtual()
async def test_all_keys_are_listed_by_as_few_nodes_as_are_needed(monkeypatch):
    """n1 needs one more owner. It asks n2, and turns to n3 when n2 stands still."""
    asked, ask = Counter(), RecordStore.ask

    def noted(store, topic, node=None, **arguments):
        asked[node] += topic in ("keys", "key_counts")
        return ask(store, topic, node, **arguments)

    monkeypatch.setattr(RecordStore, "ask", noted)
    monkeypatch.setattr(keyspace, "LISTED_KEYS_MAX", 10)
    for name in ("PAGE_KEYS_MIN", "PAGE_KEYS_MAX"):
        monkeypatch.setattr(keyspace, name, 10)
    async with redis_cluster(3) as cluster, cluster.client("n1") as own:
        say = await talker(cluster)
        await own.set_many({f"k:{number}": "v" for number in range(200)})
        assert len(await say("KEYS *")) == await say("DBSIZE") == 200
        assert asked["n2"] > 5 > asked["n3"] == 0
        asked.clear()
        cluster["n2"].node.system.suspend_all()
        begun = trio.current_time()
        assert len(await say("KEYS *")) == await say("DBSIZE") == 200
        assert trio.current_time() - begun < 2 * HEDGE_S
        assert asked["n3"] > 5 > asked["n2"] == 1


@pytest.mark.slow
@virtual()
async def test_a_node_without_identities_refuses_every_password():
    async with redis_cluster(1) as cluster:
        say = await talker(cluster)
        for command in ("AUTH default token", "AUTH web token", "HELLO 3 AUTH default token"):
            answer = await say(command)
            assert answer.startswith("-WRONGPASS")
            assert "--auth-file" in answer
        assert (await say("AUTH token")).startswith("-ERR AUTH")


@pytest.mark.slow
@virtual()
async def test_identities_and_their_keys():
    async with redis_cluster(3, rules()) as cluster, cluster.client(token="all") as cache:
        await cache.set_many({"own:a": "1", "b": "2"})
        say = await talker(cluster)
        assert await say("GET own:a") == "-NOAUTH Authentication required."
        assert (await say("HELLO 3")).startswith("-NOAUTH HELLO")
        assert (await say("AUTH nonsense")).startswith("-WRONGPASS")
        assert (await say("AUTH all some")).startswith("-WRONGPASS"), "the token of another one"
        assert await say("AUTH some") == "OK"
        assert await say("GET own:a") == b"1"
        assert (await say("GET b")).startswith("-NOPERM")
        assert (await say("MSET own:c 1 b 3")).startswith("-NOPERM")
        assert (await say("WATCH own:a b")).startswith("-NOPERM"), "EXEC would tell of changes"
        assert [await say("WATCH own:a"), await say("UNWATCH")] == ["OK", "OK"]
        assert await say("KEYS *") == [b"own:a"]
        assert await say("INFO keyspace") == b"# Keyspace\r\n", "others have keys, too"
        assert await say("FLUSHDB") == "OK"
        assert await cache.get("b") == "2", "it may not delete this"
        assert (await say("HELLO 3 AUTH reader reader"))[b"proto"] == 3
        assert [await say("GET b"), await say("INFO keyspace")] == [
            b"2",
            b"# Keyspace\r\ndb0:keys=1,expires=0,avg_ttl=0\r\n",
        ]
        assert (await say("SET b 1")).startswith("-NOPERM")
        await say("MULTI")
        await say("GET b")
        assert await say("EXEC") == [b"2"]


class Verifier:
    """A token verifier that knows one token without an expiry."""

    def __init__(self):
        self.is_good, self.asked = True, 0

    def verify(self, token):
        self.asked += 1
        return {"id": token, "scopes": ["read"]} if self.is_good and token == "ada" else None


@pytest.mark.slow
@virtual()
async def test_a_password_that_a_verifier_knows_is_checked_again_without_the_client():
    async with redis_cluster(1) as cluster:
        identities = services_of(cluster).access_control._identities
        identities.authority.put_in_force(rules("writer"))
        identities.verifier = verifier = Verifier()
        say = await talker(cluster)
        assert await say("AUTH ada") == "OK"
        for _ in range(3):
            assert await say("GET k") is None
            await trio.sleep(301)
        assert verifier.asked == 3
        verifier.is_good = False
        assert (await say("GET k")).startswith("-NOAUTH")
        assert (await say("GET k")).startswith("-NOAUTH")
        assert verifier.asked == 4


@virtual()
async def test_handshake_and_introspection_commands_get_redis_replies():
    async with redis_cluster(1) as cluster:
        say = await talker(cluster)
        hello = await say("HELLO 3 SETNAME web")
        assert (hello[b"server"], hello[b"version"]) == (b"redis", b"7.2.0")
        assert [await say("CLIENT GETNAME"), await say("CLIENT ID")] == [b"web", 1]
        assert await say("CLIENT SETINFO LIB-NAME redis-py") == "OK"
        assert (await say("CLIENT MAINT_NOTIFICATIONS ON")).startswith("-ERR unknown subcommand")
        assert b"name=web" in await say("CLIENT INFO")
        assert await say("CONFIG GET save") == {b"save": b""}
        text = await say("INFO")
        assert b"redis_version:7.2.0" in text
        assert b"\ntotal_commands_processed:8\r" in text
        assert b"\nused_memory:0\r\nused_memory_human:0.00M\r\nmaxmemory:0\r" in text
        assert (await say("COMMAND INFO get"))[0][:2] == [b"get", 2]
        assert await say("COMMAND GETKEYS MSET a 1 b 2") == [b"a", b"b"]
        assert await say("HELLO 4") == "-NOPROTO unsupported protocol version"
        assert [await say("ECHO x"), await say("PING"), await say("PING y")] == [b"x", "PONG", b"y"]
        await say("SELECT 1")
        assert [await say("RESET"), say.client.database] == ["RESET", 0]
        await say("QUIT")
        assert say.client.is_leaving


@pytest.mark.slow
@virtual()
async def test_scripts_take_effect_in_one_step():
    async with redis_cluster(3) as cluster:
        source = (
            b"local n = redis.call('GET', KEYS[1]) or 0 return redis.call('SET', KEYS[1], n + 1)"
        )
        answers = []

        async def count(number):
            say = await talker(cluster, f"n{1 + number % 2}")
            for _ in range(10):
                answer = await say("EVAL", source, b"1", b"n")
                answers.append(answer)

        async with trio.open_nursery() as nursery:
            for number in range(1, 5):
                nursery.start_soon(count, number)
        say = await talker(cluster)
        assert (answers, await say("GET n")) == (["OK"] * 40, b"40")


@pytest.mark.slow
@virtual()
async def test_a_lock_of_redis_py():
    """redis-py extends and releases a lock by scripts."""
    async with redis_cluster(3) as cluster:
        say = await talker(cluster)
        name = await say("SCRIPT LOAD", Lock.LUA_RELEASE_SCRIPT.encode())
        assert await say("SCRIPT EXISTS", name, b"0" * 40) == [1, 0]
        assert await say("SET lock token NX PX 5000") == "OK"
        assert await say("EVALSHA", name, b"1", b"lock", b"other") == 0
        assert await say("EVALSHA", name, b"1", b"lock", b"token") == 1
        assert await say("EXISTS lock") == 0
        assert (await say("EVALSHA", b"0" * 40, b"0")).startswith("-NOSCRIPT")
        assert (await say("EVAL", b"return 1", b"2", b"a", b"b")).startswith(
            "-ERR a script uses one"
        )
        foreign = b"return redis.call('GET', 'b')"
        assert "uses one key" in await say("EVAL", foreign, b"1", b"a")
        blind = b"return redis.call('SET', KEYS[1], 1)"
        assert "read-only" in await say("EVAL_RO", blind, b"1", b"a")


@pytest.mark.slow
@virtual()
async def test_a_script_takes_out_the_members_that_it_has_seen():
    async with redis_cluster(3) as cluster:
        say = await talker(cluster)
        members = [b"%d" % number for number in range(50)]
        await say("SADD s", *members)
        taken = [
            await say("EVAL", b"return redis.call('SPOP', KEYS[1])", b"1", b"s") for _ in range(10)
        ]
        taken += await say("EVAL", b"return redis.call('SPOP', KEYS[1], 5)", b"1", b"s")
        assert await say("SMEMBERS s") == frozenset(members) - frozenset(taken)


@pytest.mark.slow
@pytest.mark.parametrize("database", [0, 16])
@virtual()
async def test_the_order_of_a_set_in_an_answer_does_not_depend_on_the_hash_seed(database):
    members = [b"%02d" % number for number in range(30)]
    async with redis_cluster(1) as cluster:
        say = await talker(cluster)
        await say(f"SELECT {database}")
        await say("SADD all", *members)
        await say("SADD first", *members[:15])
        say.client.protocol = 2  # sets arrive as lists
        _, stored = await say("SSCAN all 0 COUNT 100")
        first = [each for each in stored if each in members[:15]]
        rest = [each for each in stored if each not in first]
        assert sorted(stored) == members
        assert await say("SMEMBERS all") == stored
        assert await say("SUNION first all") == first + rest
        assert await say("SINTER all first") == first
        assert await say("SDIFF all first") == rest


@pytest.mark.slow
@virtual()
async def test_calls_that_a_node_of_redis_would_not_send_harm_nobody():
    """Any client may send `calls` that do not come from a node's Redis port."""
    async with redis_cluster(3) as cluster:
        store = services_of(cluster).store
        (refusal,) = await store.execute({b"k": body_of_calls([[b"lset", b"0"]], VALUE_MAX)})
        assert "a different number of arguments" in str(refusal)
        calls = [[b"setrange", b"%d" % 10**12, b"x"], [b"strlen"]]
        (answers,) = await store.execute({b"k": body_of_calls(calls, 2**62)})
        assert isinstance(answers[0], Problem)
        assert answers[1] == 0


@pytest.mark.slow
@virtual()
async def test_counters_lose_and_repeat_nothing_while_a_node_dies():
    async with redis_cluster(3) as cluster:
        sums, unknown = [], 0

        async def count(name):
            nonlocal unknown
            say = await talker(cluster, name)
            for _ in range(25):
                answer = await say("INCR n")
                if isinstance(answer, int):
                    sums.append(answer)
                else:
                    unknown += "may or may not" in answer
                await trio.sleep(0.01)

        async with trio.open_nursery() as nursery:
            for name in ("n1", "n2") * 2:
                nursery.start_soon(count, name)
            await trio.sleep(0.1)
            cluster.kill("n3")
        assert len(set(sums)) == len(sums) > 50, "no two clients get the same sum"
        say = await talker(cluster)
        total = int(await say("GET n"))
        assert len(sums) <= total <= len(sums) + unknown


@pytest.mark.slow
@pytest.mark.parametrize(
    ("subscribe", "publish"),
    [("SUBSCRIBE news", "PUBLISH"), ("PSUBSCRIBE *", "PUBLISH"), ("SSUBSCRIBE news", "SPUBLISH")],
)
@virtual()
async def test_a_message_does_not_overtake_a_subscription_at_its_node(subscribe, publish):
    async with redis_cluster() as cluster:
        subscriber, publisher = await talker(cluster), await talker(cluster)
        cluster.network.faults.delay("n1", ["n2", "n3"], 0.1, 0.1)
        await subscriber.stream.send_all(f"{subscribe}\r\n".encode())
        await trio.sleep(0.01)
        assert await publisher(f"{publish} news hello") == 1
        assert (await subscriber.receive())[-1] == 1
        assert (await subscriber.receive())[-1] == b"hello"


@pytest.mark.slow
@pytest.mark.parametrize("lines", [["FLUSHDB"], ["FLUSHALL"], ["MULTI", "FLUSHALL", "EXEC"]])
@virtual()
async def test_a_flush_spares_native_locks(lines):
    async with redis_cluster() as cluster, cluster.client_at("app") as cache:
        say = await talker(cluster)
        await say("MSET page 1 page:lock 1")
        async with cache.lock("billing", ttl=60):
            for line in lines:
                await say(line)
            assert await say("KEYS *") == [b"billing:lock"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "option"),
    [
        ("SRANDMEMBER set -1000000000", "--ordered-steps-max"),
        ("HRANDFIELD hash -1000000000 WITHVALUES", "--ordered-steps-max"),
        ("ZRANDMEMBER sorted -1000000000", "--ordered-steps-max"),
        ("SRANDMEMBER large -1000000", "--ordered-"),
    ],
)
@virtual()
async def test_picks_that_must_exceed_a_limit_are_refused_before_the_first(line, option):
    async with redis_cluster(1) as cluster:
        say = await talker(cluster)
        for each in ("SELECT 16", "SADD set a", "HSET hash a 1", "ZADD sorted 1 a"):
            await say(each)
        await say("SADD large", bytes(100_000))
        with patch("cluster.redis.core.ordered.commands.keys.RowCell.counted") as counted:
            assert option in await say(line)
        counted.assert_not_called()
