"""Databases that `--resp-ordered-evict` declares to be caches, beside a queue in database 16."""

import itertools
from contextlib import suppress

import pytest
import trio

from actors.testing import virtual
from cluster.core.log.register_store import StoreFailedError
from cluster.errors import StoreFull
from cluster.redis.core.ordered.caches import eviction, victims
from cluster.redis.core.ordered.leading.term import LeaderTerm
from tests.cli.kit.simulated_shell import SimulatedShell
from tests.redis.core.ordered.kit.calm import note_entries
from tests.redis.port.ordered.kit import actor_of, ask, counted, ordered
from tests.redis.port.ports import say

pytestmark = pytest.mark.slow

MEMORY_BYTES = 1 << 20
OPTIONS = {
    "memory_max_bytes": MEMORY_BYTES,
    "value_max_bytes": 64 << 10,
    "data_dir": "disk",
    "resp_ordered_evict": (1, 2),
}
QUEUE, CACHE, SECOND_CACHE = 16, 17, 18
VALUE = "v" * 4_000
FITTING = MEMORY_BYTES // len(VALUE)


async def fill(link, count=FITTING, prefix="k", value=VALUE, at_once=10):
    """Set keys in pipelines, and return the errors."""
    answers = []
    for start in range(0, count, at_once):
        numbers = range(start, start + at_once)
        answers += await link.ask([["SET", f"{prefix}{x}", value] for x in numbers], 60)
    return [each for each in answers if each != "OK"]


async def push_until_refused(link, at_once=10, value=VALUE):
    while isinstance(answer := await ask(link, "RPUSH", "q", *[value] * at_once), int):
        assert answer < 2 * FITTING
    assert "OOM" in str(answer)
    return await say(link, "LLEN q")


async def restart(cluster, name, **options):
    if name in cluster.names:
        await cluster.stop(name)
    seeds = tuple(cluster.names[:1])
    await cluster.start(name, seeds=seeds, resp="0.0.0.0:6379", **OPTIONS | options)


def size_at(cluster, name, database=CACHE):
    return actor_of(cluster, name)._logs[database].table.memory_bytes


async def doctor(cluster):
    """Return the warnings and problems."""
    ran = await SimulatedShell(cluster).run("doctor")
    return [line for line in ran.out.decode().splitlines()[1:] if not line.startswith("ok")]


@pytest.mark.parametrize(("nodes", "eviction_option"), [(1, "lfu"), (3, "none")])
@virtual()
async def test_a_cache_keeps_its_popular_keys_and_leaves_room(nodes, eviction_option):
    async with ordered(nodes, eviction=eviction_option, **OPTIONS) as (cluster, connect):
        cache, other = await connect("n1", CACHE), await connect("n1", QUEUE)
        assert await fill(other, 10) == await fill(cache, 10, "hot") == []
        hot = "EXISTS " + " ".join(f"hot{number}" for number in range(10))
        for turn in range(3):
            assert await say(cache, *[hot] * 50) == 10
            assert await fill(cache, prefix=f"{turn}:") == []
        assert await say(cache, hot) == await say(other, "DBSIZE") == 10
        keys, evicted = await say(cache, "DBSIZE"), counted(cluster, "evicted_total")
        assert 0.6 * FITTING < keys < 0.9 * FITTING
        assert keys + evicted == 10 + 3 * 270
        assert f"evicted_keys:{evicted}\r" in await say(cache, "INFO stats")
        async with cluster.client() as native:
            assert await native.incr("counter") == 1

        await trio.sleep(3)
        commits = counted(cluster, "commits_total")
        assert await say(cache, *[hot] * 200) == 10
        assert counted(cluster, "commits_total") == commits
        assert not [line for line in await doctor(cluster) if "memory" in line]
        for name in ("full_refusals_total", "evicted_total"):  # alerts read these
            assert not cluster["n1"].total(f"hypercache_dist_{name}")


@pytest.mark.parametrize("leader", ["idle", "restarted", "killed"])
@virtual()
async def test_a_queue_is_refused_only_once_the_cache_is_empty(leader):
    async with ordered(**OPTIONS) as (cluster, connect):
        assert await say(await connect("n1", QUEUE), "LLEN q") == 0
        assert await fill(await connect("n2", CACHE)) == []
        if leader == "killed":
            cluster.kill("n2")
        elif leader == "restarted":
            for name in cluster.names:
                cluster.kill(name)
            for name in ("n1", "n2", "n3"):
                await restart(cluster, name)
            await cluster.serving()
        assert await push_until_refused(await connect("n1", QUEUE)) > 0.7 * FITTING
        cache = await connect("n3", CACHE)
        assert await say(cache, "DBSIZE") == 0

        assert await say(await connect("n1", QUEUE), "DEL q") == 1
        await trio.sleep(3)
        assert await fill(cache) == []
        assert await say(cache, "DBSIZE") > 0.6 * FITTING


@virtual()
async def test_the_smallest_owner_decides_although_it_follows():
    async with ordered(**OPTIONS) as (cluster, connect):
        cache = await connect("n1", CACHE)
        assert await fill(cache) == []
        await restart(cluster, "n3", memory_max_bytes=MEMORY_BYTES * 6 // 10)
        assert await fill(cache, prefix="more") == []
        await trio.sleep(3)
        assert 0.35 * MEMORY_BYTES < size_at(cluster, "n1") < 0.5 * MEMORY_BYTES


@pytest.mark.parametrize("small", [["n3"], ["n1", "n2", "n3"]])
@virtual()
async def test_a_cache_gives_way_on_the_disks_of_a_majority(small):
    async with ordered(**OPTIONS) as (cluster, connect):
        for name in small:
            cluster.limit_disk(name, 3 * MEMORY_BYTES // 2)
        cache = await connect("n2", CACHE)
        await trio.sleep(2)
        assert await fill(cache) == []
        await trio.sleep(2)
        if len(small) == 1:
            assert await say(cache, "DBSIZE") > 0.6 * FITTING
            return
        assert 0.25 * FITTING < await say(cache, "DBSIZE") < 0.5 * FITTING
        async with trio.open_nursery() as nursery:  # these share commits
            for name in cluster.names * 2:
                nursery.start_soon(push_until_refused, await connect(name, QUEUE), 5)
        assert await say(cache, "DBSIZE") == 0


@pytest.mark.parametrize("method", ["set", "add"])
@virtual()
async def test_doctor_blames_a_small_disk_and_not_the_memory(method):
    async with ordered(1, **OPTIONS) as (cluster, _), cluster.client() as native:
        cluster.limit_disk("n1", MEMORY_BYTES)
        await trio.sleep(2)
        with suppress(StoreFull):
            for number in range(30):
                await getattr(native, method)(f"k{number}", VALUE * 5)
                await trio.sleep(0.1)
        (line,) = [each for each in await doctor(cluster) if each.startswith("WRONG")]
        assert "disk space" in line
        assert "enlarge it" in line
        assert "--memory-max" not in line


@virtual()
async def test_an_undersized_owner_does_not_shrink_the_cache():
    async with ordered(**OPTIONS | {"memory_max_bytes": 3 * MEMORY_BYTES}) as (cluster, connect):
        await restart(cluster, "n3")
        cache = await connect("n1", CACHE)
        assert await fill(cache, 2 * FITTING) == []
        assert counted(cluster, "evicted_total") == 0


@virtual()
async def test_large_values_displace_small_ones_in_small_commits(monkeypatch):
    monkeypatch.setattr(eviction, "STEP_ROWS", 50)
    monkeypatch.setattr(victims, "VICTIMS_MAX", 8)
    async with ordered(1, **OPTIONS) as (cluster, connect):
        cache = await connect("n1", CACHE)
        assert await fill(cache, 3_000, value="v" * 250, at_once=500) == []
        await trio.sleep(1)
        sizes = note_entries(monkeypatch)
        for number in range(20):
            assert await fill(cache, 1, f"large{number}:", VALUE * 15, at_once=1) == []
            assert size_at(cluster, "n1") < 0.77 * MEMORY_BYTES
            assert await say(cache, f"STRLEN large{number}:0") == 15 * len(VALUE)
        assert max(size % (15 * len(VALUE)) for size in sizes) < 1_500


@pytest.mark.parametrize("database", [QUEUE, CACHE])
@virtual()
async def test_a_burst_and_one_large_command_take_the_room_of_a_cache(database):
    async with ordered(**OPTIONS) as (cluster, connect):
        assert await fill(await connect("n2", CACHE)) == []
        await trio.sleep(1)
        link = await connect("n1", database)
        assert await ask(link, "RPUSH", "large", *[VALUE] * 60) == 60
        bits = [["SETBIT", f"bits{number}", 400_000, 1] for number in range(8)]
        assert await link.ask(bits, 60) == [0] * 8
        assert counted(cluster, "refused_full_total") == 0


@virtual()
async def test_a_follower_that_hears_late_of_evictions_stays_within_its_limit():
    limit_bytes, held_bytes = 7 * MEMORY_BYTES, []
    options = OPTIONS | {"memory_max_bytes": limit_bytes, "value_max_bytes": 256 << 10}
    async with ordered(eviction="none", **options) as (cluster, connect):

        async def sample():
            while True:
                held_bytes.append(cluster["n3"].total("hypercache_dist_memory_bytes"))
                await trio.sleep(0.005)

        queue = await connect("n1", QUEUE)
        assert await say(queue, "LLEN q") == 0
        assert await fill(await connect("n2", CACHE), 36, value=VALUE * 50, at_once=2) == []
        await trio.sleep(0.5)
        cluster.network.faults.delay("n2", "n3", 0.1, 0.1)
        cluster["n3"].node.system.suspend("ordered")  # it then needs a copy, which stops no push
        assert await ask(queue, "RPUSH", "q", VALUE) == 1
        await trio.sleep(0.06)
        for _ in range(8):
            await ask(queue, "RPUSH", "q", VALUE * 50)
        cluster["n3"].node.system.resume("ordered")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(sample)
            assert await push_until_refused(queue, 1, VALUE * 50) >= 30
            await trio.sleep(2)
            nursery.cancel_scope.cancel()
        assert max(held_bytes) <= 1.1 * limit_bytes
        assert size_at(cluster, "n3", QUEUE) > 0.8 * limit_bytes


@virtual()
async def test_a_new_cache_gets_room_from_an_idle_one():
    async with ordered(**OPTIONS) as (cluster, connect):
        assert await fill(await connect("n1", CACHE)) == []
        assert await fill(await connect("n2", SECOND_CACHE)) == []
        await trio.sleep(3)
        for database in (CACHE, SECOND_CACHE):
            assert 0.3 * MEMORY_BYTES < size_at(cluster, "n3", database) < 0.4 * MEMORY_BYTES


@virtual()
async def test_an_idle_cache_gives_way_to_native_state():
    async with ordered(**OPTIONS) as (cluster, connect), cluster.client() as native:
        assert await fill(await connect("n1", CACHE)) == []
        await trio.sleep(3)
        for number in range(FITTING * 6 // 10):
            assert await native.add(f"state{number}", VALUE)
        await trio.sleep(1)
        assert size_at(cluster, "n1") < 0.35 * MEMORY_BYTES


@pytest.mark.parametrize("declared", [(), (1,)])
@virtual()
async def test_nothing_is_evicted_while_an_owner_differs_even_if_it_is_down(declared):
    async with ordered(**OPTIONS) as (cluster, connect):
        await restart(cluster, "n3", resp_ordered_evict=declared)
        await cluster.serving()
        cache = await connect("n1", CACHE)
        assert "OOM" in str(await fill(cache))
        assert "nothing is evicted" in str(await doctor(cluster))
        cluster.kill("n3")
        await trio.sleep(5)
        assert "OOM" in str(await fill(cache, 100, "more"))
        assert counted(cluster, "evicted_total") == 0

        await restart(cluster, "n3")
        await trio.sleep(3)
        assert await fill(cache, prefix="new") == []


@virtual()
async def test_an_eviction_is_a_change_like_any_other():
    async with ordered(notify_keyspace_events="Eex", **OPTIONS) as (_, connect):
        cache, watcher, events, popper = [await connect("n2", CACHE) for _ in range(4)]
        await say(events, "PSUBSCRIBE __keyevent@*")
        await ask(cache, "RPUSH", "list", *["v" * 100] * 2_000)
        await say(cache, "SET expiring 1 EX 100", "HSET hash f 1", "HEXPIRE hash 100 FIELDS 1 f")
        await say(watcher, "WATCH list")
        await popper.send(["BLPOP", "empty", 0])
        await push_until_refused(await connect("n1", QUEUE))

        found = [(await events.receive())[-2:] for _ in range(3)]
        assert {channel.rpartition(":")[2] for channel, _ in found} == {"evicted"}
        assert {key for _, key in found} == {"list", "expiring", "hash"}
        assert await say(watcher, "MULTI", "LLEN list", "EXEC") is None
        await say(await connect("n1", QUEUE), "DEL q")
        await trio.sleep(3)
        assert await say(cache, "RPUSH empty 1") == 1
        assert await popper.receive() == ["empty", "1"]


@pytest.mark.parametrize("is_evicted", [False, True])
@virtual()
async def test_a_popped_element_comes_back_even_if_its_list_was_evicted(is_evicted):
    async with ordered(resp_redeliver="all", **OPTIONS) as (cluster, connect):
        cache, queue = await connect("n2", CACHE), await connect("n2", QUEUE)
        assert await say(cache, "LLEN jobs") == await say(queue, "LLEN q") == 0
        worker = await connect("n1", CACHE)
        await worker.send(["BLPOP", "jobs", 0])
        assert await fill(cache) == []
        assert await say(cache, "RPUSH jobs a b") == 2
        assert await worker.receive() == ["jobs", "a"]
        cluster.kill("n1")
        if is_evicted:
            await push_until_refused(queue)
            assert await say(cache, "DBSIZE") == 0
            await say(queue, "DEL q")
        await trio.sleep(12)
        assert await say(cache, "LRANGE jobs 0 -1") == (["a"] if is_evicted else ["a", "b"])


@virtual()
async def test_the_garbage_of_one_large_collection_goes_before_any_other_key():
    async with ordered(1, **OPTIONS) as (_, connect):
        cache = await connect("n1", CACHE)
        assert await ask(cache, "RPUSH", "list", *["v" * 100] * 5_000) == 5_000
        assert await fill(cache, 20) == []
        await say(cache, *["EXISTS " + " ".join(f"k{number}" for number in range(20))] * 5)
        await trio.sleep(1)
        assert await fill(await connect("n1", QUEUE), 60) == []
        await trio.sleep(1)
        assert await say(cache, "EXISTS list") == 0
        assert await say(cache, "DBSIZE") >= 19  # one sample has two victims


@virtual()
async def test_a_write_runs_once_if_its_leader_fails_between_evictions(monkeypatch):
    monkeypatch.setattr(eviction, "STEP_ROWS", 2)
    monkeypatch.setattr(victims, "VICTIMS_MAX", 1)
    async with ordered(**OPTIONS) as (cluster, connect):
        assert await fill(await connect("n1", CACHE)) == []
        link, entries = await connect("n2", CACHE), itertools.count(1)
        assert await say(link, *["STRLEN log"] * 20) == 0

        def append(term, real=LeaderTerm._append):
            if next(entries) == 2:
                raise StoreFailedError("no quorum")
            return real(term)

        await trio.sleep(3)
        takeovers = counted(cluster, "takeovers_total")
        monkeypatch.setattr(LeaderTerm, "_append", append)
        assert await ask(link, "APPEND", "log", VALUE * 15) == 15 * len(VALUE)
        assert counted(cluster, "takeovers_total") > takeovers
        assert await say(link, "STRLEN log") == 15 * len(VALUE)
