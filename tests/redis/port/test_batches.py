"""Commands with several keys: their portions, and their errors."""

import pytest

from actors.testing import virtual
from chaos.clients.redis import stream as streams
from cluster.core.key_limits import REDIS_REQUEST_KEYS_MAX
from cluster.errors import InvalidKey, Timeout, Unavailable
from cluster.redis.core.commands.table import COMMANDS
from cluster.redis.port.batches import IN_PART, CommandBatch
from tests.redis.port.ports import key_with, ports, requests_at, say
from tests.redis.port.talk import redis_cluster, services_of, talker


def failing(say, outcomes):
    """Give the keys of each call these outcomes."""

    async def finish(call, **_):
        await call.wait()
        call.has_all = False
        return outcomes[: len(call.keys)]

    say.services.store.finish = finish


@pytest.mark.slow
@virtual()
async def test_a_command_with_many_keys_lets_others_have_their_turn():
    async with redis_cluster(1) as cluster:
        batch = CommandBatch(services_of(cluster).store, 100, lambda: 1)
        keys = [b"%d" % number for number in range(2 * REDIS_REQUEST_KEYS_MAX + 5)]
        batch.add(COMMANDS["mget"], [b"mget", *keys])
        before = await requests_at(cluster)
        assert await batch.run() == [[None] * len(keys)]
        assert await requests_at(cluster) - before == 3


@virtual()
async def test_a_set_that_a_command_repeats_many_times_is_not_read_each_time():
    async with redis_cluster(1) as cluster:
        say, member = await talker(cluster), bytes(100_000)
        await say("SADD s", member)
        for name, found in ("SUNION", {member}), ("SINTER", {member}), ("SDIFF", set()):
            assert await say(name + " s" * 2000) == found


@virtual()
async def test_a_key_that_cannot_be_read_is_not_answered_as_absent():
    """For a key that holds no text, MGET answers that it has no value, as Redis does."""
    async with redis_cluster(1) as cluster:
        say = await talker(cluster)
        record_of_false = bytes(16) + b"\x03\xc2"  # a stamp, the flag of msgpack, and the value
        failing(say, [record_of_false, Unavailable("down")])
        assert await say("MGET list") == [None]
        assert (await say("MGET list lost")).startswith("-CLUSTERDOWN down (chain ")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("outcomes", "answer"),
    [
        ((Unavailable("down"), Unavailable("down")), "CLUSTERDOWN down"),
        ((Unavailable("down"), Timeout("late")), "ERR late"),
        ((InvalidKey("empty"), Timeout("late")), "ERR late"),
        ((Unavailable("down"), b"stamp"), f"{IN_PART}CLUSTERDOWN down"),
    ],
)
@virtual()
async def test_a_write_of_several_keys_says_that_nothing_was_done_only_if_so(outcomes, answer):
    async with redis_cluster(1) as cluster:
        say = await talker(cluster)
        failing(say, outcomes)
        assert (await say("MSET a 1 b 2")).startswith(f"-{answer} (chain ")


@pytest.mark.slow
@pytest.mark.parametrize("nodes", [3, 12])
@virtual()
async def test_a_pipeline_is_one_request_to_the_own_node(monkeypatch, nodes):
    monkeypatch.setattr(streams, "CUT_RATE", 0.0)
    names = [f"k{number}" for number in range(1000)]
    async with ports(nodes) as (cluster, connect):
        link = await connect("n1")
        for commands, answers in (
            ([["MGET", *names[:100]]], [[None] * 100]),
            ([["SET", name, name] for name in names], ["OK"] * 1000),
            ([["GET", name] for name in names], names),
        ):
            here, anywhere = await requests_at(cluster, "n1"), await requests_at(cluster)
            assert await link.ask(commands, 9) == answers
            assert await requests_at(cluster, "n1") - here == 1
            assert await requests_at(cluster) - anywhere == 1


@pytest.mark.slow
@virtual()
async def test_a_long_pipeline_keeps_the_order_on_each_key():
    """Each number reads one of 700 keys and is stored there. An odd one is also incremented."""
    async with ports() as (_, connect):
        commands, answers = [], []
        for number in range(3000):
            key = f"k{number % 700}"
            commands += [["GET", key], ["SET", key, number]]
            last = number - 700
            answers += [str(last + last % 2) if last >= 0 else None, "OK"]
            if number % 2:
                commands.append(["INCR", key])
                answers.append(number + 1)
        assert await (await connect("n1")).ask(commands, 60) == answers


@pytest.mark.slow
@virtual()
async def test_large_values_after_small_ones_are_not_read_one_by_one():
    names, value = [f"k{number}" for number in range(1000)], "x" * 3000
    async with ports() as (cluster, connect):
        link = await connect("n1")
        await link.ask([*(["SET", name, value] for name in names), ["GET", "absent"]], 60)
        await say(link, "MGET absent")
        before = await requests_at(cluster)
        assert await link.ask([["GET", name] for name in names], 60) == [value] * 1000
        assert await requests_at(cluster) - before <= 20


@pytest.mark.slow
@virtual()
async def test_the_first_owner_of_a_key_executes_commands_without_its_client():
    """The port of n1 opens a client connection only for a key whose first owner is another node."""
    async with ports() as (cluster, connect):
        link = await connect("n1")
        for first, clients in ("n1", 0), ("n2", 1):
            key = await key_with(cluster, lambda owners, first=first: owners[0] == first)
            before = await requests_at(cluster, first)
            assert [await say(link, f"INCR {key}") for _ in range(3)] == [1, 2, 3]
            assert await requests_at(cluster, first) - before == 3
            assert cluster["n1"].counter("hypercache_dist_connections", kind="client") == clients


@pytest.mark.slow
@virtual()
async def test_picks_of_the_same_millisecond_differ():
    async with redis_cluster(1) as cluster:
        services = services_of(cluster)
        now_ms = services.wall_ms()
        object.__setattr__(services, "wall_ms", lambda: now_ms)
        say = await talker(cluster)
        await say("SADD s", *(b"%d" % at for at in range(1000)))
        pick = [b"SRANDMEMBER", b"s"]
        assert len({await say("SRANDMEMBER s") for _ in range(20)}) > 15
        assert len({each for _ in range(10) for each in await say.many(pick, pick)}) > 15
