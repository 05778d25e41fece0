"""Scripts against a whole cluster, in virtual time."""

import re
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest
import trio

from actors.testing import virtual
from cluster.errors import Timeout
from cluster.redis.core.channel_names import full_name
from cluster.redis.core.commands.answers import encoded
from cluster.redis.core.commands.cell import KeyCell
from cluster.redis.port.keyspace import script_key
from cluster.redis.port.scripts import Script, ScriptRun
from tests.gateway.kit.identities import rules
from tests.redis.port.talk import VALUE_MAX, redis_cluster, services_of, talker

RECORDED = (Path(__file__).parent / "lua" / "answers_of_redis.txt").read_text()


@pytest.mark.parametrize("case", RECORDED.split("\n\n")[1:], ids=lambda case: case[:40])
def test_answers_are_those_of_redis(case):
    """A case is a script, and its indented answers: in RESP2, then in RESP3 if that differs."""
    source, *lines = case.splitlines()
    expected = [line[2:].encode().decode("unicode_escape").encode("latin-1") for line in lines]
    script = Script(source.encode(), [b"k"], [], lambda *_: None, Mock(name_of=full_name))
    answer = ScriptRun(script, KeyCell(None, 0, 1, VALUE_MAX), time_us=0, seed=0).answer
    got = [re.sub(rb" script: \w{40}", b"", encoded(answer, protocol)) for protocol in (2, 3)]
    assert got == [expected[0], expected[-1]]


class Heard(list):
    """A publisher with two listeners; notes each message, and what the key `k` holds then."""

    def __init__(self, cluster, name="n1"):
        self.cluster, self.name = cluster, name
        services_of(cluster, name).publisher.publish = self.publish

    async def publish(self, channel, message):
        self.append((channel, message, await (await talker(self.cluster))("GET k")))
        return 2


@pytest.mark.slow
@virtual()
async def test_messages_are_published_once_and_after_the_write():
    source = b"local n = redis.call('INCR', KEYS[1]) return {n, redis.call('PUBLISH', 'c', n)}"
    async with redis_cluster(3) as cluster:
        nodes, answers = [Heard(cluster, name) for name in cluster.names], []

        async def count(heard):
            say = await talker(cluster, heard.name)
            answers.extend([await say("EVAL", source, b"1", b"k") for _ in range(4)])

        async with trio.open_nursery() as nursery:
            for heard in nodes:
                nursery.start_soon(count, heard)
        assert sorted(answers) == [[n, 2] for n in range(1, 13)]
        messages = sorted((int(text), int(held)) for heard in nodes for _, text, held in heard)
        assert [n for n, _ in messages] == [*range(1, 13)]
        assert all(held >= n for n, held in messages)


@pytest.mark.slow
@virtual()
async def test_publish_in_a_script_is_refused_if_forbidden_too_large_or_depended_on():
    async with redis_cluster(1, rules()) as cluster:
        heard = Heard(cluster)
        say = await talker(cluster, heard.name)
        await say("AUTH some")
        publishes = b"return redis.call('PUBLISH', ARGV[1], 'm')"
        assert (await say("EVAL", publishes, b"0", b"other")).startswith("-NOPERM")
        assert "read-only" in await say("EVAL_RO", publishes, b"0", b"own:c")
        large = b"redis.call('PUBLISH', 'own:c', ('m'):rep(2e6))"
        assert "bytes of messages" in await say("EVAL", large, b"0")
        assert not heard
        depends = b"redis.call('SET', KEYS[1], redis.call('PUBLISH', 'own:c', 'm'))"
        assert "as if PUBLISH had answered 0" in await say("EVAL", depends, b"1", b"own:k")
        assert len(heard) == 1


@pytest.mark.slow
@virtual()
async def test_each_run_has_its_own_time_and_chance():
    async with redis_cluster(1) as cluster:
        services = services_of(cluster)
        say = await talker(cluster)
        source = b"local t = redis.call('TIME') return {t[1] * 1e6 + t[2], math.random(1e9)}"
        times, numbers = zip(*[await say("EVAL", source, b"0") for _ in range(20)], strict=True)
        assert [*times] == sorted(set(times))
        assert services.wall_ms() - times[-1] // 1000 in (0, 1), "the answer has travelled"
        assert len(set(numbers)) == 20


@pytest.mark.slow
@virtual()
async def test_a_loaded_script_is_known_to_all_nodes_and_is_no_key_of_a_database():
    async with redis_cluster(3) as cluster, cluster.client() as own:

        async def fresh(name):
            """Return a client of a node that has just forgotten its cached scripts."""
            services_of(cluster, name).scripts.forget()
            return await talker(cluster, name)

        say = await fresh("n1")
        name = await say("SCRIPT LOAD", b"return 7")
        assert [await say("DBSIZE"), await say("FLUSHDB"), await say("FLUSHALL")] == [0, "OK", "OK"]
        assert await (await fresh("n2"))("EVALSHA", name.upper(), b"0") == 7
        assert await (await fresh("n3"))("SCRIPT EXISTS", name, b"0" * 40, b"") == [1, 0, 0]
        assert await say("SCRIPT FLUSH") == "OK"
        assert await (await fresh("n2"))("SCRIPT EXISTS", name) == [0]
        await own.set(script_key(name.decode()), b"return 8")
        assert (await say("EVALSHA", name, b"0")).startswith("-NOSCRIPT"), "it has another SHA-1"


@pytest.mark.slow
@virtual()
async def test_clients_that_only_read_do_not_change_the_scripts_of_the_cluster():
    async with redis_cluster(1, rules()) as cluster:
        say, reader = await talker(cluster), await talker(cluster)
        await say("AUTH all")
        name = await say("SCRIPT LOAD", b"return 7")
        await reader("AUTH reader")
        assert (await reader("SCRIPT FLUSH")).startswith("-NOPERM")
        other = await reader("SCRIPT LOAD", b"return 8")
        assert await reader("EVALSHA_RO", other, b"0") == 8
        say.services.scripts.forget()
        assert await say("SCRIPT EXISTS", name, other) == [1, 0]


def test_a_script_without_a_key_writes_none():
    script = Script(b"return redis.pcall('SET', '', 1)", [], [], None, None)
    answer = ScriptRun(script, KeyCell(None, 0, 1, VALUE_MAX), time_us=0, seed=0).answer
    assert answer.startswith("ERR a script uses one key here, which it gets in KEYS[1]; ")
    assert answer.endswith("connect to the port of --resp-ordered")


@pytest.mark.slow
@virtual()
async def test_scripts_in_a_transaction_are_found_and_publish_after_its_writes():
    source = b"return {redis.call('INCR', KEYS[1]), redis.call('PUBLISH', 'c', 'm')}"
    async with redis_cluster(3) as cluster:
        other = await talker(cluster, "n2")
        name, heard = await other("SCRIPT LOAD", source), Heard(cluster)
        say = await talker(cluster, heard.name)
        commands = [b"MULTI"], [b"EVALSHA", name, b"1", b"k"], [b"INCR", b"k"], [b"EXEC"]
        assert (await say.many(*commands))[-1] == [[1, 2], 2]
        assert heard == [(b"c", b"m", b"2")]
        await say("WATCH k")
        await other("DEL k")
        assert (await say.many(*commands))[-1] is None
        assert len(heard) == 1


@pytest.mark.slow
@virtual()
async def test_writes_that_answer_much_are_all_stored_or_refused():
    swap = b"redis.call('GETSET', KEYS[1], ARGV[1]) redis.call('GETSET', KEYS[1], 'b') "
    source, large = swap + b"return redis.call('APPEND', KEYS[1], 'c')", b"x" * 600_000
    async with redis_cluster(1) as cluster:
        say = await talker(cluster)
        await say("SET k", large)
        assert [await say("EVAL", source, b"1", b"k", large), await say("GET k")] == [2, b"bc"]
    async with redis_cluster(1, value_max_bytes=100) as cluster:
        say = await talker(cluster)
        object.__setattr__(say.services, "value_max", VALUE_MAX)  # more than the coordinator's
        source = b"redis.call('SET', KEYS[1], 'a') return redis.call('SETRANGE', KEYS[1], 200, 'b')"
        assert (await say("EVAL", source, b"1", b"k")).startswith("-ERR the script has written no")
        assert await say("GET k") is None


@pytest.mark.slow
@virtual()
async def test_a_script_alone_says_what_became_of_its_writes():
    adds = b"redis.call('INCR', KEYS[1]) "
    async with redis_cluster(1, request_timeout_s=1) as cluster:
        say = await talker(cluster)
        answer = await say("EVAL", adds + b"while true do end", b"1", b"k")
        assert answer.startswith("-ERR the script has written nothing: the script takes too long")
        assert (await say("EVAL", adds + b"error('own')", b"1", b"k")).startswith(
            "-ERR user_script"
        )
        assert await say("GET k") == b"1"
        for outcome, start in (
            (None, "-ERR other clients changed the key on every attempt; nothing was written"),
            (Timeout("perhaps"), "-ERR perhaps"),
        ):
            say.services.store.execute = AsyncMock(return_value=[outcome])
            assert (await say("EVAL", adds, b"1", b"k")).startswith(start)


@pytest.mark.slow
@virtual()
async def test_a_script_that_needs_an_ordered_database_writes_and_publishes_nothing():
    first = b"redis.call('INCR', KEYS[1]) redis.call('PUBLISH', 'c', 'm') "
    async with redis_cluster(1) as cluster:
        heard, say = Heard(cluster), await talker(cluster)
        for rest in (
            b"redis.call('SADD', 'other', 'a')",
            b"redis.pcall('SADD', 'other', 'a')",
            b"pcall(redis.call, 'RENAME', KEYS[1], 'other')",
            b"redis.call('KEYS', '*')",
            b"redis.call('HTTL', KEYS[1], 'FIELDS', 1, 'f')",
        ):
            words = [b"EVAL", first + rest, b"1", b"k"]
            (alone,) = await say.many(words)
            *_, queued = await say.many([b"MULTI"], words, [b"EXEC"])
            assert (alone.code, queued.code) == ("ERR", "EXECABORT"), rest
            assert "--resp-ordered" in alone
            assert (await say("EXISTS k other"), heard) == (0, [])
        probe = b"redis.pcall('HTTL', KEYS[1], 'FIELDS', 1, 'f') return 7"
        assert [await say("EVAL", first + probe, b"1", b"k"), await say("GET k")] == [7, b"1"]


@pytest.mark.slow
@virtual()
async def test_a_refused_script_does_not_affect_those_that_share_its_write():
    adds = b"local n = redis.call('INCR', KEYS[1]) "
    async with redis_cluster(3) as cluster:
        clients, answers = [await talker(cluster) for _ in range(8)], []

        async def count(say, rest):
            answers.append(await say("EVAL", adds + rest, b"1", b"k"))

        async with trio.open_nursery() as nursery:
            for at, say in enumerate(clients):
                nursery.start_soon(count, say, b"redis.call('DEL', 'x')" if at % 2 else b"return n")
        assert sorted(each for each in answers if isinstance(each, int)) == [1, 2, 3, 4]
        assert await clients[0]("GET k") == b"4"


@pytest.mark.slow
@pytest.mark.parametrize("is_lost", [False, True])
@virtual()
async def test_scripts_that_wait_for_one_key_share_a_write(is_lost):
    async with redis_cluster(3) as cluster:
        clients, answers, writes = [await talker(cluster) for _ in range(10)], [], []
        store = clients[0].services.store

        async def execute(*arguments, real=store.execute):
            writes.append(await real(*arguments))
            return [Timeout("perhaps")] if is_lost else writes[-1]

        async def count(say):
            answers.append(await say("EVAL", b"return redis.call('INCR', KEYS[1])", b"1", b"k"))

        store.execute = execute
        async with trio.open_nursery() as nursery:
            for say in clients:
                nursery.start_soon(count, say)
        assert len(writes) < 5
        assert await clients[0]("GET k") == b"10"
        if is_lost:
            assert all(each.startswith("-ERR perhaps") for each in answers)
        else:
            assert sorted(answers) == [*range(1, 11)]
