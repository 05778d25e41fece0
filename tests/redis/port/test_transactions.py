"""A transaction on one key is exact; one on several keys only reads, or has only plain writes."""

import shlex
from contextlib import asynccontextmanager

import pytest
import trio

from actors.testing import virtual
from cluster.errors import ClusterError, Timeout, Unavailable
from cluster.redis.core.commands import calls
from cluster.redis.core.commands.answers import Problem
from cluster.redis.port.batches import TOO_LONG
from cluster.redis.port.transactions import watches
from cluster.redis.port.transactions.execution import IN_PART, TRANSACTIONS_TOTAL
from cluster.redis.port.transactions.plan import ACROSS_KEYS
from tests.redis.port.talk import VALUE_MAX, redis_cluster, talker

ADD = "EVAL \"return redis.call('INCR', KEYS[1])\" 1"


@asynccontextmanager
async def two_clients(**options):
    async with redis_cluster(3, **options) as cluster:
        say = await talker(cluster)
        say.cluster = cluster
        yield say, await talker(cluster, "n2")


async def run(say, *lines):
    """Return the answer to a transaction of these commands."""
    queued = [[word.encode() for word in shlex.split(line)] for line in lines]
    return (await say.many([b"MULTI"], *queued, [b"EXEC"]))[-1]


def before_step(say, number, action):
    """Await an action before the client's coordinated step of this number; 1 is the first."""
    store = say.services.store
    execute, steps = store.execute, []

    async def later(bodies, conditions=()):
        steps.append(bodies)
        if len(steps) == number:
            try:
                await action()
            except ClusterError as error:
                return [error] * len(bodies)
        return await execute(bodies, conditions)

    store.execute = later


def counted(say):
    """Return the numbers of transactions at n1, by scope and outcome."""
    series = say.cluster["n1"].node.registry.find(TRANSACTIONS_TOTAL).series
    return {labels: each.value for labels, each in series.items()}


@pytest.mark.slow
@pytest.mark.parametrize(
    "between", ["PUBLISH c m", "TIME", "SELECT 0", "EVAL 'return 1' 0", f"{ADD} k", "UNWATCH"]
)
@virtual()
async def test_one_key_is_one_guarded_step_whatever_stands_between(between):
    async with two_clients() as (say, other):
        await say("WATCH k")
        before_step(say, 1, lambda: other("SET k 7"))
        assert await run(say, between, "SET k 1") is None
        assert await say("GET k") == b"7"
        before_step(say, 2, lambda: pytest.fail("a second step"))
        assert (await run(say, "DEL k", between, "APPEND k 0"))[0] == 1
        assert counted(say) == {("one_key", "changed"): 1, ("one_key", "done"): 1}


@pytest.mark.slow
@virtual()
async def test_scripts_see_the_commands_before_them_and_run_again_after_a_change():
    async with two_clients() as (say, other):
        before_step(say, 1, lambda: other("SET n 10"))
        assert await run(say, "INCR n", f"{ADD} n", "GET n") == [11, 12, b"12"]
        assert await say("GET n") == b"12"
        await say("SADD s a b c d e f g h")
        left = "EVAL \"return redis.call('SCARD', KEYS[1])\" 1 s"
        taken, count = await run(say, "SPOP s 4", left)
        assert (count, len({*taken, *await say("SMEMBERS s")})) == (4, 8)
        sha1_of_return_1 = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db"
        loaded = await run(
            say,
            f"EVALSHA {sha1_of_return_1} 0",
            "SCRIPT LOAD 'return 1'",
            f"EVALSHA {sha1_of_return_1} 0",
        )
        assert (loaded[0][:8], loaded[2]) == ("NOSCRIPT", 1)


@pytest.mark.slow
@virtual()
async def test_messages_follow_the_writes_and_only_those():
    async with two_clients() as (say, other):
        seen = []

        async def publish(*_):
            seen.append(await other("GET k"))
            return 0

        say.services.publisher.publish = publish
        assert await run(say, "PUBLISH c m", "SET k 1") == [0, "OK"]
        await say("WATCH k")
        before_step(say, 1, lambda: other("SET k 2"))
        assert await run(say, "PUBLISH c m", "SELECT 0", "SET k 3", "SELECT 1") is None
        assert (seen, say.client.database) == ([b"1"], 0)
        script = "EVAL \"redis.call('INCR', KEYS[1]) return redis.call('PUBLISH', 'c', 'm')\" 1 k"
        before_step(say, 1, lambda: other("SET k 10"))
        assert await run(say, script, "INCR k") == [0, 12]
        assert seen == [b"1", b"12"], "once, though the script ran twice"


@pytest.mark.slow
@pytest.mark.parametrize("is_late", [False, True])
@pytest.mark.parametrize("first", ["PING", "SET k 1 PX 1", "GETDEL deleted"])
@virtual()
async def test_watch_sees_a_key_that_came_and_went(first, is_late):
    """`first` leaves the key absent: never written, expired or deleted.

    Another client sets and deletes it, before EXEC or, if `is_late`, during it. A delete of the
    absent key alone is no change.
    """
    async with two_clients() as (say, other):
        key = "deleted" if "deleted" in first else "k"
        await say("SET deleted 1")
        await say(first)
        await trio.sleep(1)

        async def come_and_go():
            await other(f"SET {key} 2")
            await other(f"DEL {key}")

        await say(f"WATCH {key}")
        if is_late:
            before_step(say, 1, come_and_go)
        else:
            await come_and_go()
        assert await run(say, f"SET {key} 3") is None
        await say(f"WATCH {key}")
        await other(f"DEL {key}")
        assert await run(say, f"SET {key} 4") == ["OK"]


@pytest.mark.slow
@virtual()
async def test_a_watch_that_could_miss_a_change_lets_nothing_run(monkeypatch):
    """EXEC answers nil after a WATCH that is too old, and after one that was refused."""
    monkeypatch.setattr(watches, "TRACE_S", 1.0)
    async with two_clients() as (say, _):
        await say("WATCH k")
        await trio.sleep(2)
        assert await run(say, "SET k 1") is None
        assert (await say("WATCH k", b"x" * 2000)).startswith("-ERR")
        assert await run(say, "SET k 1") is None
        assert await run(say, "SET k 1") == ["OK"]


@pytest.mark.slow
@virtual()
async def test_a_long_watch_sees_a_value_that_has_expired_and_is_purged():
    async with two_clients() as (say, other):
        await say("WATCH k")
        await other("WATCH untouched")
        await other("SET k 1 PX 100")
        await trio.sleep(2 * watches.TRACE_S)
        assert set((await say.cluster.held("k")).values()) == {None}
        assert await run(say, "SET k 2") is None
        assert await run(other, "SET untouched 2") == ["OK"]


@pytest.mark.slow
@virtual()
async def test_a_transaction_that_meets_a_limit_changes_nothing():
    async with two_clients() as (say, _):
        await say("MSET k 1 old 1")
        for lines in (
            ("INCR k", f"SETRANGE k {VALUE_MAX} x"),
            ("SET k 2", f"SETRANGE k {VALUE_MAX} x"),
            ("DEL k", "RPUSH k" + " x" * 10_001),
            ("SET k 2", "SET '' 1"),
            ("SET new 1", "DEL old", "SET k " + "x" * (VALUE_MAX + 1)),
            ("INCR k", "EVAL 'while true do end' 1 k"),
            ("INCR k", "EVAL 'while true do end' 0"),
            ("INCR k", "EVAL 'return 1' 2 a b"),
        ):
            answer = await run(say, *lines)
            assert answer.startswith("EXECABORT"), lines[-1][:30]
            assert "transaction=False" not in answer
            assert await say("MGET k old new") == [b"1", b"1", None]
        answers = await run(say, "INCR k", "LPOP k")
        assert (answers[-2], answers[-1][:9]) == (2, "WRONGTYPE"), "as in Redis"


@pytest.mark.slow
@virtual()
async def test_a_transaction_without_memory_changes_nothing():
    options = {"memory_max_bytes": 64 << 10, "value_max_bytes": 4096, "eviction": "none"}
    async with two_clients(**options) as (say, _):
        await say("SET old", b"x" * 1000)
        for number in range(100):
            await say(f"SET {number}", b"x" * 1000)
        await say("DEL 0")
        large = "x" * 900
        answer = await run(say, "DEL old", *(f"SET {key} {large}" for key in "abc"))
        assert answer.startswith("OOM")
        assert [await say("EXISTS old"), await say("EXISTS a b c")] == [1, 0]
        assert await run(say, "DEL old", f"SET a {large}") == [1, "OK"]


@pytest.mark.slow
@virtual()
async def test_watch_across_keys_is_refused_and_nothing_is_written():
    async with two_clients() as (say, _):
        await say("MSET a 10 b 10")
        for *before, refused in (
            ["WATCH a b"],
            ["WATCH a", "WATCH b"],
            ["WATCH a", "SELECT 1", "WATCH a"],
        ):
            for line in before:
                assert await say(line) == "OK"
            assert await say(refused) == f"-{ACROSS_KEYS}"
            await say("SELECT 0")
            assert await run(say, "INCR a") is None
        for lines in (
            ["INCR b"],
            ["INCR a", "GET b"],
            ["DEL a b"],
            [f"{ADD} b"],
            ["SELECT 1", "INCR a"],
            ["INCR a", "FLUSHDB"],
            ["INCR a", "DBSIZE"],
        ):
            await say("WATCH a")
            assert await run(say, *lines) == calls.discarded(ACROSS_KEYS)
        assert await say("MGET a b") == [b"10", b"10"]
        assert say.cluster.logged("(wrong_database): WATCH")
        assert [await say("WATCH a a"), await say("WATCH a")] == ["OK", "OK"]
        assert await run(say, "INCR a") == [11]
        assert await run(say, "SET a 1", "SET b 1") == ["OK", "OK"]


@pytest.mark.parametrize("nodes", [1, pytest.param(3, marks=pytest.mark.slow)])
@virtual()
async def test_a_transaction_on_several_keys_only_reads_or_has_only_plain_writes(nodes):
    async with redis_cluster(nodes) as cluster:
        say = await talker(cluster)
        await say("MSET a 10 b 10")
        for named, *lines in (
            ("DECR", "DECR a", "INCR b"),
            ("SREM", "SREM old x", "SADD new x"),
            ("HSET", "HSET new f 1", "EXPIRE a 0"),
            ("a conditional SET", "SET new 1 NX", "SET a 1"),
            ("a conditional SET", "SET new 1", "SET a 1 KEEPTTL"),
            ("EXPIRE", "EXPIRE a 0 NX", "DEL b"),
            ("MGET and DEL", "MGET a b", "DEL a"),
            ("EVAL", f"{ADD} a", f"{ADD} b"),
            ("EVAL", "DEL a b", "EVAL 'return 1' 0"),
            ("MEMORY and DEL", "MEMORY USAGE a", "DEL b"),
            ("SADD", "SADD new x", "SELECT 1", "SADD new x"),
            ("PUBLISH", "DEL a b", "PUBLISH c m"),
            ("SET and DBSIZE", "SET new 1", "DBSIZE"),
            ("GET and FLUSHDB", "GET a", "FLUSHDB"),
            ("FLUSHALL and SET", "FLUSHALL", "SET new 1"),
        ):
            answer = await run(say, *lines)
            assert answer.startswith("EXECABORT"), lines
            for part in f"uses {named};", "transaction=False", "--resp-ordered":
                assert part in answer
            assert await say("MGET a b new") == [b"10", b"10", None]
        assert cluster.logged("(wrong_database): EXEC")
        assert await run(say, "GET a", "TTL b", "DBSIZE", "PING") == [b"10", -1, 2, "PONG"]
        assert await run(say, "INCR a", "EXPIRE a 9", "GET a", "PUBLISH c m") == [11, 1, b"11", 0]
        written = await run(say, "MSET a 1 c 1", "EXPIRE c 9", "DEL b", "SELECT 1", "SET a 2 EX 9")
        assert written == ["OK", 1, 1, "OK", "OK"]
        assert [await run(say, "FLUSHDB"), await say("DBSIZE")] == [["OK"], 0]


@pytest.mark.slow
@virtual()
async def test_a_failure_says_whether_keys_were_written():
    async with two_clients() as (say, _):
        await say("MSET old 1 n 1")
        for number, error, start in (
            (1, Unavailable("down"), "CLUSTERDOWN down"),
            (1, Timeout("perhaps"), "ERR perhaps"),
            (2, Unavailable("down"), f"{IN_PART}CLUSTERDOWN down"),
        ):

            async def fail(error=error):
                raise error

            before_step(say, number, fail)
            assert (await run(say, "DEL old", "EXPIRE n 60")).startswith(f"{start} (chain ")
        assert [await say("GET old"), await say("TTL n")] == [b"1", 60]
        assert [*counted(say)] == [("several_keys", o) for o in ("refused", "unknown", "partial")]
        assert say.cluster.logged(f"{say.client.remote} (DEL EXPIRE) was executed in part")


@pytest.mark.slow
@virtual()
async def test_many_keys():
    async with two_clients() as (say, _):
        names = [f"k{number}" for number in range(600)]
        answers = await run(say, "MSET " + " ".join(f"{name} 1" for name in names), "SET k7 2")
        assert answers == ["OK", "OK"]
        (found,) = await run(say, "MGET " + " ".join(names))
        assert found == [b"2" if name == "k7" else b"1" for name in names]


@pytest.mark.slow
@virtual()
async def test_exec_in_the_wrong_place_or_form():
    async with two_clients() as (say, other):
        answers = await say.many([b"MULTI"], [b"SET", b"k", b"1"], [b"EXEC", b"now"], [b"EXEC"])
        why = "wrong number of arguments for 'exec' command"
        assert answers[2] == f"EXECABORT Transaction discarded because of: {why}"
        assert answers[3] == "ERR EXEC without MULTI"
        await say("WATCH k")
        assert await say("EXEC") == "-ERR EXEC without MULTI"
        await other("SET k 2")
        assert await run(say, "SET k 3") is None, "it is still watched"
        answers = await say.many([b"MULTI"], [b"WATCH"], [b"PING"], [b"EXEC"])
        assert [type(each) for each in answers] == [str, Problem, str, Problem]


LARGE = b"x" * 600_000


async def run_words(say, *queued):
    return (await say.many([b"MULTI"], *queued, [b"EXEC"]))[-1]


@pytest.mark.slow
@pytest.mark.parametrize("first", ["PING", "WATCH k"])
@virtual()
async def test_commands_that_are_too_much_for_a_coordinator_are_still_one_step(first):
    get, append = [b"GET", b"k"], [b"APPEND", b"k", b"y"]
    store = [b"EVAL", b"return redis.call('SET', KEYS[1], ARGV[1])", b"1", b"k", LARGE]
    async with redis_cluster(1) as cluster:
        say = await talker(cluster)
        for queued in ([get, get, get], [[b"SET", b"k", LARGE, b"XX"]] * 2, [store, store]):
            await say("SET k", LARGE)
            await say(first)
            answers = await run_words(say, *queued, append)
            assert [answers[-1], await say("STRLEN k")] == [len(LARGE) + 1] * 2
        await say("DEL k")
        writes = [[b"HSET", b"k", b"f", LARGE]] * 2
        assert await run_words(say, *writes) == [1, 0]


@pytest.mark.slow
@pytest.mark.parametrize("is_watched", [False, True])
@virtual()
async def test_such_commands_lose_no_change_of_others(is_watched):
    """Another client writes during a transaction that is too much for a coordinator."""
    async with two_clients() as (say, other):
        await say("SET k", LARGE)
        await say("WATCH k" if is_watched else "PING")
        before_step(say, 1 if is_watched else 2, lambda: other("SET k a"))
        answers = await run(say, "GET k", "GET k", "GET k", "APPEND k b")
        wanted = (None, b"a") if is_watched else ([b"a", b"a", b"a", 2], b"ab")
        assert (answers, await say("GET k")) == wanted


@pytest.mark.slow
@virtual()
async def test_each_script_of_a_transaction_has_its_own_limit_of_members(monkeypatch):
    monkeypatch.setattr(calls, "HANDLED_MAX", 10)
    async with two_clients() as (say, _):
        await say("RPUSH k a b c d e f")
        script = "EVAL \"return #redis.call('LRANGE', KEYS[1], 0, -1)\" 1 k"
        assert await run(say, *[script] * 4) == [6] * 4


@pytest.mark.slow
@virtual()
async def test_a_script_may_complain_about_sizes_itself():
    async with two_clients() as (say, _):
        for text in ("the text is too long", "the arguments are too long", "it is too much work"):
            assert await run(say, "SET k 1", f"EVAL \"return {{err='{text}'}}\" 0") == ["OK", text]


@pytest.mark.slow
@virtual()
async def test_memory_usage_answers_as_of_its_place():
    async with two_clients() as (say, _):
        await say("SET k a EX 100")
        size, usage = await say("MEMORY USAGE k"), "MEMORY USAGE k"
        answers = await run(say, usage, "APPEND k bc", usage, "DEL k", usage, "MEMORY USAGE k x")
        assert answers == [size, 3, size + 2, 1, None, "ERR syntax error"]


@pytest.mark.slow
@virtual()
async def test_answers_are_not_collected_beyond_their_room():
    async with two_clients() as (say, _):
        say.connection.writer.answer_bytes_max = 2_500
        await say("SET", b"k" * 1_000, b"1")
        assert await run(say, *["KEYS *"] * 3, "SELECT 0") == [
            *[[b"k" * 1_000]] * 2,
            TOO_LONG,
            "OK",
        ]
        scripts, runs = say.services.scripts, []
        run_on = scripts.run_on
        scripts.run_on = lambda *given: runs.append(given) or run_on(*given)
        answer = await run(say, *["EVAL \"return ('x'):rep(1000)\" 1 a"] * 10)
        assert (answer[:9], len(runs)) == ("EXECABORT", 3)


@pytest.mark.slow
@virtual()
async def test_a_key_without_its_value_fails_alone():
    async with two_clients() as (say, _):
        wrong = "ERR wrong number of arguments for 'mset' command"
        assert await run(say, "MSET a 1 b", "EXISTS a") == [wrong, 0]
        assert (await run(say, "MSET a", "EXISTS a")).startswith("EXECABORT")
