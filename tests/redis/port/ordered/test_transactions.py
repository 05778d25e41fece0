"""Transactions, pipelines and scripts in an ordered database, through different nodes."""

import pytest
import trio

from actors.testing import virtual
from chaos.clients.redis.link import ErrorReply
from cluster.core.identity.proofs import digest_of
from tests.gateway.kit.identities import rules
from tests.redis.port.ordered.kit import ask, counted, ordered
from tests.redis.port.ports import say


@pytest.mark.slow
@virtual()
async def test_all_nodes_see_one_database_and_no_other_has_its_keys():
    async with ordered() as (cluster, connect):
        one, two = await connect("n1"), await connect("n2")
        assert await say(one, "MULTI", "MSET a 1 b 2", "PING", "RENAME a c", "EXEC") == [
            *("OK", "PONG", "OK")
        ]
        assert await say(two, "MGET a b c") == [None, "2", "1"]
        assert [await say(two, f"SELECT {each}", "KEYS *") for each in (0, 17)] == [[], []]
        assert (await say(two, "SELECT 32")).text == "ERR DB index is out of range"
        assert counted(cluster, "led", nodes=["n1"]) == 1


@pytest.mark.slow
@pytest.mark.parametrize(
    ("change", "is_executed"),
    [
        (["SET other 1"], True),
        (["DEL absent"], True),
        (["SET there 1"], False),
        (["SET absent 1", "DEL absent"], False),
        (["RENAME there other"], False),
        (["FLUSHDB"], False),
        (["PEXPIRE there 1000000"], False),
    ],
)
@virtual()
async def test_watch_sees_each_change_of_its_keys(change, is_executed):
    async with ordered() as (_, connect):
        one, two = await connect("n1"), await connect("n2")
        await say(one, "SET there 1")
        await say(two, "WATCH there absent")
        await say(one, *change)
        assert await say(two, "MULTI", "INCR n", "EXEC") == ([1] if is_executed else None)
        assert await say(two, "MULTI", "INCR m", "EXEC") == [1]


@pytest.mark.slow
@pytest.mark.parametrize(("before_s", "after_s", "answer"), [(0, 0.6, None), (0.6, 0, [1])])
@virtual()
async def test_an_expiry_is_a_change_only_after_watch(before_s, after_s, answer):
    async with ordered(1) as (_, connect):
        link = await connect("n1")
        await say(link, "SET k 1 PX 500")
        await trio.sleep(before_s)
        await say(link, "WATCH k")
        await trio.sleep(after_s)
        assert await say(link, "MULTI", "INCR n", "EXEC") == answer


@pytest.mark.slow
@pytest.mark.parametrize(
    "lines",
    [
        ["MULTI", "SET k 1", "SELECT 0", "EXEC"],
        ["SELECT 0", "MULTI", "SELECT 16", "SET k 1", "EXEC"],
        ["WATCH k", "SELECT 17", "MULTI", "SET k 1", "EXEC"],
        ["WATCH k", "SELECT 0", "MULTI", "SET k 1", "EXEC"],
        ["SELECT 0", "WATCH k", "SELECT 16", "MULTI", "SET k 1", "EXEC"],
    ],
)
@virtual()
async def test_a_transaction_stays_in_its_database(lines):
    async with ordered(1) as (_, connect):
        link = await connect("n1")
        assert (await say(link, *lines)).text.startswith("EXECABORT")
        assert [await say(link, f"SELECT {each}", "DBSIZE") for each in (0, 16, 17)] == [0, 0, 0]


@pytest.mark.slow
@virtual()
async def test_a_pipeline_keeps_its_order_around_refused_commands_and_needs_few_commits():
    async with ordered() as (cluster, connect):
        await say(await connect("n1"), "GET n")
        link, before = await connect("n2"), counted(cluster, "commits_total")
        lines = ["INCR n", "GET", "INCR n", f"EVALSHA {'0' * 40} 0", "ECHO x", *["INCR n"] * 2000]
        answers = await link.ask([line.split() for line in lines], 60)
        shown = [each.text.split()[0] if type(each) is ErrorReply else each for each in answers]
        assert shown == [1, "ERR", 2, "NOSCRIPT", "x", *range(3, 2003)]
        assert counted(cluster, "commits_total") - before < 40


@pytest.mark.slow
@virtual()
async def test_a_script_uses_any_keys_and_publishes_once_after_its_commit():
    async with ordered() as (_, connect):
        one, two, listener = [await connect(node) for node in ("n1", "n2", "n3")]
        await say(one, "RPUSH from a b")
        await say(listener, "SUBSCRIBE moved")
        source = "redis.call('publish', 'moved', redis.call('rpoplpush', 'from', 'to')) return 7"
        name = await ask(one, "SCRIPT", "LOAD", source)
        assert await say(two, f"EVALSHA {name} 0") == 7
        assert await listener.receive() == ["message", "moved", "b"]
        assert "read-only" in (await say(two, f"EVALSHA_RO {name} 0")).text
        assert await say(one, "LRANGE to 0 -1") == ["b"]
        error = await say(two, "SELECT 0", f"EVALSHA {name} 2 from to")
        assert "--resp-ordered" in error.text


@pytest.mark.slow
@virtual()
async def test_the_messages_of_a_transaction_and_of_its_scripts_keep_their_order():
    async with ordered() as (_, connect):
        link, listener = await connect("n1"), await connect("n2")
        await say(listener, "SUBSCRIBE news")
        script = "EVAL redis.call('publish','news','b') 0"
        lines = "PUBLISH news a", script, "PUBLISH other x", "PUBLISH news c"
        assert await say(link, "MULTI", *lines, "EXEC") == [1, None, 0, 1]
        assert [(await listener.receive())[2] for _ in range(3)] == ["a", "b", "c"]


@pytest.mark.slow
@virtual()
async def test_a_script_may_have_more_commands_than_one_on_a_single_key():
    async with ordered() as (_, connect):
        link = await connect("n1")
        source = "for n = 1, 4001 do redis.call('incr', KEYS[1]) end return 1"
        assert await ask(link, "EVAL", source, 1, "n") == 1
        assert await say(link, "GET n") == "4001"


@pytest.mark.slow
@virtual()
async def test_values_and_answers_may_be_larger_than_a_frame_and_the_register():
    async with ordered(value_max_bytes=30_000, frame_max_bytes=65_536) as (cluster, connect):
        await say(await connect("n1"), "GET k")
        link, values = await connect("n2"), [letter * 30_000 for letter in "abcdefgh"]
        assert await ask(link, "RPUSH", "list", *values) == len(values)
        cluster.kill("n1")
        assert await say(link, "LPOP list 8") == values


@virtual()
async def test_values_that_cannot_hold_a_head_are_a_clear_error_and_harm_no_other_database():
    async with ordered(1, value_max_bytes=100) as (_, connect):
        link = await connect("n1")
        assert "need --value-max 1024" in (await say(link, "SET k 1")).text
        assert await say(link, "SELECT 0", "FLUSHALL") == "OK"


@pytest.mark.slow
@virtual()
async def test_a_transaction_that_is_too_large_does_nothing():
    async with ordered(1, ordered_steps_max=30_000) as (_, connect):
        link = await connect("n1")
        await ask(link, "SET", "large", "x" * 1_000_000)
        error = await say(link, "MULTI", "INCR n", *["BITCOUNT large"] * 40, "EXEC")
        assert error.text.startswith("EXECABORT")
        assert "at most" in error.text
        assert await say(link, *["BITCOUNT large"] * 40, "INCR n") == 1


@pytest.mark.slow
@pytest.mark.parametrize(
    ("rest", "limit"),
    [
        ("while true do end", "--ordered-steps-max"),
        ("while true do pcall(redis.call, 'llen', 'q') end", "--ordered-steps-max"),
        ("while true do redis.call('rpush', 'q', ('x'):rep(10^5)) end", "--ordered-bytes-max"),
        ("local text = 'x' while true do text = text .. text end", "--ordered-bytes-max"),
        ("redis.call('setrange', 'text', 2^21, 'x')", "exceeds maximum"),
        ("redis.call('rpush', string.rep('k', 70000), 'x')", "a key has at most"),
    ],
)
@virtual()
async def test_a_script_that_meets_a_limit_does_nothing(rest, limit):
    async with ordered(1, ordered_steps_max=30_000, ordered_bytes_max=4 << 20) as (_, connect):
        link, script = await connect("n1"), ["EVAL", f"redis.call('lpop', 'q') {rest}", "0"]
        before, error, after = await link.ask([["RPUSH", "q", "a"], script, ["LLEN", "q"]], 60)
        assert (before, after) == (1, 1)
        assert limit in error.text
        *_, error = await link.ask([["MULTI"], ["RPUSH", "q", "b"], script, ["EXEC"]], 60)
        assert error.text.startswith("EXECABORT")
        assert await say(link, "LRANGE q 0 -1") == ["a"]
        await ask(link, "EVAL", "redis.call('lpop', 'q') error('its own')", 0)
        assert await say(link, "LLEN q") == 0  # as in Redis


@pytest.mark.slow
@pytest.mark.parametrize("lines", [["FLUSHALL"], ["MULTI", "FLUSHALL", "EXEC"]])
@pytest.mark.parametrize("selected", [0, 16])
@virtual()
async def test_flushall_at_the_cache_port_spares_the_ordered_databases_not_selected(
    lines, selected
):
    async with ordered() as (cluster, connect):
        link = await connect("n1")
        for each in (0, 16, 20):
            await say(link, f"SELECT {each}", "SET k v")
        assert await say(link, f"SELECT {selected}", *lines) in ("OK", ["OK"])
        sizes = [await say(link, f"SELECT {each}", "DBSIZE") for each in (0, 16, 20)]
        assert sizes == [0, selected != 16, 1]
        assert counted(cluster, "led") == 2


@pytest.mark.slow
@virtual()
async def test_an_identity_reaches_only_its_keys_also_by_scripts():
    async with ordered(1) as (cluster, connect):
        free, some = await connect("n1"), await connect("n1")
        await say(free, "MSET own:a 1 secret 2")
        prefixes = 'key_prefixes = ["redis-db16:own:"]'
        row = f'[[token]]\nid = "x"\nsha256 = "{digest_of("x").hex()}"\nscopes = ["read", "write"]'
        cluster["n1"].node.identities.authority.put_in_force(rules(more=f"{row}\n{prefixes}"))
        assert await say(some, "AUTH x") == "OK"
        assert await say(some, "KEYS *") == ["own:a"]
        for words in (
            ["RENAME", "secret", "own:b"],
            ["BLPOP", "secret", 1],
            ["EVAL", "return redis.call('get', 'secret')", 0],
            ["EVAL", "return redis.call('sunionstore', 'own:s', 'secret')", 0],
            ["EVAL", "return redis.call('publish', 'secret', 'x')", 0],
        ):
            assert (await ask(some, *words)).text.startswith("NOPERM"), words
        await say(some, "FLUSHALL")
        assert await say(free, "AUTH all", "KEYS *") == ["secret"]
        assert (await say(some, "SELECT 17", "KEYS *")).text.startswith("NOPERM")
