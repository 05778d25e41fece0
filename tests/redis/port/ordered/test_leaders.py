"""Changes of the leader of an ordered database, and the pages that it leaves behind."""

from contextlib import asynccontextmanager
from functools import partial

import pytest
import trio

from actors.testing import virtual
from chaos.simulated.watch import behaviour_of
from cluster.assembly import ordered_actor
from cluster.core.messages.operations import AtomicKind, FailureCode
from cluster.redis.core.ordered.leading import checkpoints
from cluster.redis.core.ordered.leading.execution import Executor
from cluster.redis.core.ordered.leading.leader import _Term
from cluster.redis.core.ordered.runtime.limits import OrderedLimits
from cluster.redis.core.ordered.storing import (
    DatabaseStore,
    StoreFailedError,
    page_prefix,
    register_key,
)
from cluster.redis.core.ordered.tree import EMPTY, PageCache
from cluster.redis.messages import ReadHead, ReadPages
from cluster.redis.ordered.actor import OrderedActor
from cluster.services.asking import ask as ask_actor
from cluster.services.messages.replicator import ScanKeys
from tests.cluster.kit.reserved_session import ReservedSession
from tests.redis.port.ordered.kit import ask, counted, ordered
from tests.redis.port.ports import say


async def count_on(link, until, numbers):
    """Increment a counter until this time, and append each answer to `numbers`."""
    while trio.current_time() < until:
        numbers.append(await say(link, "INCR n"))


async def at(cluster, name, actor, request):
    """Return the answer of an actor of the node `name` to a request."""
    return await ask_actor(cluster[name].node.system.ref(actor), request, 30.0)


async def pages_at(cluster, name):
    """Return the keys of the pages of database 16 that a node stores."""
    keys, cursor = [], "0."
    while cursor:
        page = await at(cluster, name, "replicator", ScanKeys(cursor, 1000, page_prefix(16)))
        keys, cursor = keys + page.keys, page.cursor
    return keys


@pytest.mark.slow
@virtual()
async def test_clients_of_other_nodes_do_not_notice_that_the_leader_dies():
    async with ordered() as (cluster, connect):
        cluster.network.faults.delay(cluster.names, cluster.names, 0.002, 0.004)
        await say(await connect("n1"), "GET n")
        numbers, until = [], trio.current_time() + 2
        async with trio.open_nursery() as nursery:
            for node in ("n2", "n2", "n3"):
                nursery.start_soon(count_on, await connect(node), until, numbers)
            await trio.sleep(0.5)
            before = len(numbers)
            cluster.kill("n1")
        assert sorted(numbers) == [*range(1, len(numbers) + 1)]
        assert len(numbers) > 2 * before


@virtual()
async def test_a_command_that_takes_longer_than_a_request_may_is_committed(monkeypatch):
    def slowly(*arguments, run=Executor.run, **options):
        trio.lowlevel.current_clock()._now += 4.5
        return run(*arguments, **options)

    async with ordered(1, request_timeout_s=2.0) as (_, connect):
        link = await connect("n1")
        monkeypatch.setattr(Executor, "run", slowly)
        assert await say(link, "INCR n") == 1


@pytest.mark.slow
@pytest.mark.parametrize("is_pipeline", [False, True])
@virtual()
async def test_a_new_leader_loads_few_pages_for_scattered_keys(is_pipeline):
    async with ordered() as (cluster, connect):
        one, two, value = await connect("n1"), await connect("n2"), "x" * 1000
        await ask(one, "MSET", *[word for key in range(3000) for word in (key, value)])
        cluster.kill("n1")
        commands = [["GET", key] for key in range(20)] if is_pipeline else [["MGET", *range(20)]]
        assert await two.ask(commands, 60) == ([value] * 20 if is_pipeline else [[value] * 20])
        assert counted(cluster, "pages_total", "loaded", nodes=["n2"]) < 100  # of more than 400


@pytest.mark.slow
@virtual()
async def test_without_a_majority_errors_say_whether_anything_may_have_happened():
    async with ordered() as (cluster, connect):
        link = await connect("n1")
        await say(link, "SET n 5")
        cluster.network.faults.partition("n1", ["n2", "n3"])
        assert "may or may not" in (await say(link, "INCR n")).text
        for line in ("INCR n", "GET n"):
            assert (await say(link, line)).text.startswith("LOADING")
        assert await say(await connect("n2"), "INCR n") == 6


@pytest.mark.slow
@virtual()
async def test_the_pages_of_a_dead_leader_of_expired_keys_and_of_a_flush_are_removed():
    async with ordered() as (cluster, connect):
        one, two = await connect("n1"), await connect("n2")
        for number in range(100):
            await ask(one, "SET", f"k{number}", "x" * 3000, "EX", 30)
        cluster.kill("n1")
        await say(two, "GET k")
        assert len(await pages_at(cluster, "n2")) > 30
        await trio.sleep(60)
        assert len(await pages_at(cluster, "n2")) == 1  # with the last answers of the nodes
        await ask(two, "RPUSH", "list", *["x" * 3000] * 100)
        await say(two, "FLUSHDB")
        await trio.sleep(5)
        assert await pages_at(cluster, "n2") == []


@pytest.mark.slow
@virtual()
async def test_the_pages_of_a_backup_stay_through_changes_and_a_change_of_the_leader():
    async with ordered() as (cluster, connect):
        one, two = await connect("n1"), await connect("n2")
        await ask(one, "RPUSH", "list", *["x" * 3000] * 100)
        root = (await at(cluster, "n2", "ordered", ReadHead(16, keep_s=60))).root
        assert root != EMPTY
        await say(one, "FLUSHDB")
        cluster.kill("n1")
        await say(two, "GET k")
        await trio.sleep(50)
        assert [*await at(cluster, "n2", "ordered", ReadPages(16, [root]))] == [root]
        await trio.sleep(20)
        assert await at(cluster, "n2", "ordered", ReadPages(16, [root])) == {}


@pytest.mark.slow
@virtual()
async def test_lost_pages_are_an_error_until_the_database_is_flushed():
    """Each record has one copy. A restart loses some pages, while another node keeps the head."""
    async with ordered(5, replication_factor=1) as (cluster, connect):
        head_owner = (await cluster.ask("n1", "ring", key_b64="/29yZGVyZWQ6MTY6aGVhZA=="))[
            "owners"
        ][0]
        leader, other, *_ = [name for name in cluster.names if name != head_owner]
        await ask(await connect(leader), "RPUSH", "list", *["x" * 3000] * 200)
        cluster.kill(leader)
        await cluster.start(leader, seeds=(other,), replication_factor=1)
        await trio.sleep(10)
        link = await connect(other)
        assert "is lost" in (await say(link, "LRANGE list 0 -1")).text
        assert counted(cluster, "damaged") == 1
        assert await say(link, "FLUSHDB") == "OK"
        assert await say(link, "RPUSH list a", "LRANGE list 0 -1") == ["a"]
        assert counted(cluster, "damaged") == 0


@pytest.mark.slow
@virtual()
async def test_a_large_answer_is_not_asked_for_again_while_it_arrives():
    async with ordered(value_max_bytes=30_000, frame_max_bytes=65_536) as (cluster, connect):
        one, two, values = await connect("n1"), await connect("n2"), ["x" * 30_000] * 20
        await ask(one, "RPUSH", "list", *values)
        await trio.sleep(1)  # its pages have reached all owners
        cluster.network.faults.slow_link("n1", "n2", 600_000)
        assert await say(two, "LRANGE list 0 -1") == values
        assert await say(two, "LLEN list") == len(values)
        assert (counted(cluster, "repeats_total"), counted(cluster, "takeovers_total")) == (0, 1)


@pytest.mark.slow
@virtual()
async def test_a_command_that_holds_up_each_leader_for_seconds_gets_through(monkeypatch):
    async with ordered() as (cluster, connect):
        run = _Term._run

        def slowly(self, node, transaction):
            if transaction.commands[0][0] == b"APPEND":
                name = self._host.node
                cluster[name].node.system.suspend("ordered")
                held.start_soon(resume, name)
                yield from self._scheduler.sleep(0.01)
            return (yield from run(self, node, transaction))

        async def resume(name):
            await trio.sleep(1.8)
            cluster[name].node.system.resume("ordered")

        cluster.network.faults.delay(cluster.names, cluster.names, 0.01, 0.02)
        link, numbers = await connect("n1"), []
        await say(link, "GET n")
        monkeypatch.setattr(_Term, "_run", slowly)
        async with trio.open_nursery() as held:
            for node in ("n2", "n3"):
                held.start_soon(count_on, await connect(node), trio.current_time() + 7, numbers)
            assert await say(link, "APPEND slow x") == 1
        assert sorted(numbers) == [*range(1, len(numbers) + 1)]


@pytest.mark.slow
@virtual()
async def test_a_checkpoint_loads_no_more_than_the_cache_allows(monkeypatch):
    monkeypatch.setattr(checkpoints, "LOADED_KEYS", 4)
    monkeypatch.setattr(ordered_actor, "OrderedLimits", partial(OrderedLimits, cache_bytes=100_000))
    sizes, add = [], PageCache.add

    def noting(self, *arguments):
        add(self, *arguments)
        sizes.append(self.memory_bytes)

    async with ordered(1) as (cluster, connect):
        link, keys = await connect("n1"), [f"k{number}" for number in range(200)]
        for key in keys:
            await ask(link, "SET", key, "x" * 20_000)
        monkeypatch.setattr(PageCache, "add", noting)
        assert await ask(link, "DEL", *keys) == len(keys)
        await trio.sleep(20)
        assert max(sizes) < 600_000
        assert len(await pages_at(cluster, "n1")) <= 2  # a leaf, and perhaps its parent


@asynccontextmanager
async def larger_than_the_cache(monkeypatch, options=lambda _: ()):
    """A connection to a database of 3,000 keys, whose leader keeps a thirtieth of the pages."""
    limits = partial(OrderedLimits, cache_bytes=40_000, page_bytes=2048, checkpoint_bytes=4096)
    monkeypatch.setattr(ordered_actor, "OrderedLimits", limits)
    async with ordered(1) as (_, connect):
        link = await connect("n1")
        for first in range(0, 3000, 20):
            sets = [["SET", n, "x" * 200, *options(n)] for n in range(first, first + 20)]
            assert await link.ask(sets, 60) == ["OK"] * 20
            await trio.sleep(0.01)
        yield link


@pytest.mark.slow
@virtual()
async def test_keys_expire_steadily_in_a_database_that_is_larger_than_the_cache(monkeypatch):
    failures = []
    monkeypatch.setattr(_Term, "_note", lambda _, error, what: failures.append((what, error)))
    async with larger_than_the_cache(monkeypatch, lambda n: ("PX", 5000 + 50 * n)) as link:
        await trio.sleep(10)
        assert 2850 < await say(link, "DBSIZE") < 2900
        assert failures == []


@pytest.mark.slow
@virtual()
async def test_a_script_reads_scattered_keys_of_a_database_larger_than_the_cache(monkeypatch):
    script = "local n = 0 for key = 1, 15 do n = n + redis.call('STRLEN', key) end return n"
    async with larger_than_the_cache(monkeypatch) as link:
        await trio.sleep(15)
        assert await ask(link, "EVAL", script, 0) == 15 * 200


@pytest.mark.slow
@virtual()
async def test_a_replaced_leader_that_is_idle_keeps_the_pages_of_a_running_backup():
    async with ordered() as (cluster, connect):
        link = await connect("n1")
        await ask(link, "RPUSH", "list", *["x" * 3000] * 100)
        root = (await at(cluster, "n2", "ordered", ReadHead(16, keep_s=20))).root
        await ask(link, "RPUSH", "list", *["x" * 3000] * 10)
        for turn in range(12):
            await trio.sleep(5)
            if turn == 3:
                actor_of(cluster, "n2")._core.sender(16).route.lead_instead("n1")
            await at(cluster, "n2", "ordered", ReadHead(16, keep_s=20))
            assert await at(cluster, "n2", "ordered", ReadPages(16, [root]))


@pytest.mark.slow
@virtual()
async def test_a_sweep_removes_a_page_that_only_one_owner_has():
    """Seed 1200102 of the swarm with `only_ordered`: such a page let every sweep fail."""
    async with ordered(no_hints=True, no_anti_entropy=True) as (cluster, connect):
        await trio.sleep(1)
        cluster.network.faults.partition("n1", ["n2", "n3"])
        await ReservedSession(cluster, "n1").write([page_prefix(16) + bytes(20)])
        cluster.network.faults.clear()
        await trio.sleep(5)
        assert [len(await pages_at(cluster, name)) for name in cluster.names] == [1, 0, 0]
        await say(await connect("n1"), "GET k")
        await trio.sleep(15)
        assert await pages_at(cluster, "n1") == []


@pytest.mark.slow
@virtual()
async def test_a_database_that_unused_pages_fill_gets_room_again():
    """Seed 1600306 of the swarm with `only_ordered`: an owner had brought removed pages back."""
    async with ordered(memory_max_bytes=150_000) as (cluster, connect):
        link = await connect("n1")
        await say(link, "GET k")
        await trio.sleep(15)  # the sweep of the takeover is over
        keys = [page_prefix(16) + number.to_bytes(20) for number in range(20)]
        assert await ReservedSession(cluster, "n1").write(keys, bytes(10_000)) is None
        await ask(link, "SET", "large", "x" * 20_000)  # its checkpoint asks for room
        await trio.sleep(1)
        assert (await say(link, "RPUSH q a")).text.startswith("OOM")
        await trio.sleep(10)
        assert await say(link, "RPUSH q a") == 1


def roles(cluster):
    """The owners of the register of database 16, and the other nodes."""
    owners = actor_of(cluster, "n1")._owners_of(register_key(16))
    return owners, [name for name in cluster.names if name not in owners]


def actor_of(cluster, name):
    return behaviour_of(cluster[name], "ordered", OrderedActor)


async def count_slowly(link, times, pause_s):
    for _ in range(times):
        await say(link, "INCR n")
        await trio.sleep(pause_s)


@pytest.mark.slow
@pytest.mark.parametrize(
    "lack",
    [
        {},
        {"_has_port": False},
        {"_has_lua": False},
        {"_limits": OrderedLimits(value_max=4096, timeout_s=2.0)},
    ],
)
@virtual()
async def test_a_busy_leader_without_a_copy_of_the_register_hands_over_to_an_able_owner(lack):
    """`lack` makes all owners unable to lead. Only if it is empty does one of them take over."""
    async with ordered(5) as (cluster, connect):
        owners, (first, second) = roles(cluster)
        for name in owners:
            vars(actor_of(cluster, name)).update(lack)
        cluster.network.faults.delay(cluster.names, cluster.names, 0.001, 0.002)
        link, waiter = await connect(first), await connect(second)
        await say(link, "GET n")
        await waiter.send(["BLPOP", "q", 0])
        numbers, until = [], trio.current_time() + 2
        async with trio.open_nursery() as nursery:
            for node in (first, second, *owners):
                nursery.start_soon(count_on, await connect(node), until, numbers)
        assert sorted(numbers) == [*range(1, len(numbers) + 1)]
        (leader,) = [name for name in cluster.names if counted(cluster, "led", nodes=[name])]
        assert leader in ([first] if lack else owners)
        assert counted(cluster, "takeovers_total") == (1 if lack else 2)
        await say(link, "RPUSH q a")
        with trio.fail_after(0.05):
            assert await waiter.receive() == ["q", "a"]


@pytest.mark.slow
@virtual()
async def test_owners_that_cannot_commit_are_seldom_asked_to_lead(monkeypatch):
    def failing(store, *given, commit=DatabaseStore.commit):
        if store._host.node in owners:
            raise StoreFailedError("overloaded")
        return (yield from commit(store, *given))

    async with ordered(5) as (cluster, connect):
        owners, (first, _) = roles(cluster)
        monkeypatch.setattr(DatabaseStore, "commit", failing)
        await count_slowly(await connect(first), 350, 0.002)
        assert counted(cluster, "takeovers_total", nodes=owners) == 1


@pytest.mark.slow
@virtual()
async def test_an_owner_that_was_displaced_unawares_leads_again():
    async with ordered(5) as (cluster, connect):
        (owner, *_), (first, _) = roles(cluster)
        actor_of(cluster, first)._owners_of = lambda _: [owner]
        link = await connect(first)
        await count_slowly(link, 110, 0.1)
        actor_of(cluster, first)._core.sender(16).route.lead_instead(owner)
        await count_slowly(link, 220, 0.1)
        assert (await at(cluster, first, "ordered", ReadHead(16))).leader == owner
        assert counted(cluster, "takeovers_total", nodes=[owner]) == 2


@pytest.mark.slow
@virtual()
async def test_a_request_to_lead_that_comes_with_an_answer_is_followed():
    def with_request(node, *message):
        del sender.on_message  # only the first message comes with a request
        sender.on_message(node, *message)
        sender.route.lead_instead(node)

    async with ordered(5) as (cluster, connect):
        (owner, *_), (first, _) = roles(cluster)
        await say(await connect(first), "GET n")
        sender = actor_of(cluster, owner)._core.sender(16)
        sender.on_message = with_request
        await count_slowly(await connect(owner), 1, 2.0)
        assert (await at(cluster, first, "ordered", ReadHead(16))).leader == owner


@pytest.mark.slow
@pytest.mark.parametrize(("away_s", "takeovers"), [(0.3, 1), (1.3, 2)])
@virtual()
async def test_a_leader_outlasts_a_short_refusal_of_its_commits(monkeypatch, away_s, takeovers):
    """A takeover ends each WATCH, so EXEC succeeds only if the first leader has stayed.

    Swarm seed 1400275 with `+only_ordered` had a takeover for each link that closed.
    """

    def refusing(store, kind, *given, change=DatabaseStore._change):
        if kind is AtomicKind.REPLACE and trio.current_time() < until:
            raise StoreFailedError("too few owners can be reached", FailureCode.UNAVAILABLE)
        return (yield from change(store, kind, *given))

    async with ordered() as (cluster, connect):
        link = await connect("n1")
        await say(link, "WATCH n")
        until = trio.current_time() + away_s
        monkeypatch.setattr(DatabaseStore, "_change", refusing)
        assert await say(link, "MULTI", "INCR n", "EXEC") == ([1] if takeovers == 1 else None)
        assert counted(cluster, "takeovers_total") == takeovers
