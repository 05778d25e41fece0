"""get_or_load: one loader per key in the cluster, however it ends."""

from contextlib import AsyncExitStack

import pytest
import trio

from cluster.core.messages.operations import Atomic, Read
from cluster.errors import Contended, InvalidKey, InvalidValue
from tests.client.kit.fake_cluster import LOOPS, everywhere, in_both, in_time
from tests.client.kit.fakes import VALUE_MAX
from tests.kit.waiting import until

CALLERS = 20


class Source:
    """A loader that counts its calls, and how many run at a time. The first `fails` calls raise."""

    def __init__(self, takes_s=1.0, fails=0):
        self.calls = self.running = self.most_running = 0
        self.takes_s = takes_s
        self.fails = fails

    async def load(self):
        self.calls += 1
        self.running += 1
        self.most_running = max(self.most_running, self.running)
        number = self.calls
        try:
            await trio.sleep(self.takes_s)
        finally:
            self.running -= 1
        if number <= self.fails:
            raise ZeroDivisionError(f"loader {number}")
        return {"load": number}


async def ask_all(caches, source, results, **options):
    """Let `CALLERS` callers ask at once; add each value or error text to `results`."""

    async def ask(cache):
        try:
            results.append(await cache.get_or_load("report", source.load, **options))
        except ZeroDivisionError as error:
            results.append(str(error))

    async with trio.open_nursery() as nursery:
        for number in range(CALLERS):
            nursery.start_soon(ask, caches[number % len(caches)])


@everywhere()
async def test_it_is_loaded_once_and_then_there(town):
    async with town.connect() as cache:
        source = Source(0.01)
        assert await cache.get_or_load("report", source.load, ttl=60) == {"load": 1}
        assert await cache.get_or_load("report", source.load, ttl=60) == {"load": 1}
        assert await cache.get("report") == {"load": 1}
        assert await cache.get("report:load") is None, "the lease is gone"
        none = await cache.get_or_load("nothing", _nothing)
        assert none is None
        assert (await cache.get_entry("nothing")).value is None, "None is a value"


async def _nothing():
    await trio.lowlevel.checkpoint()


@pytest.mark.slow
@in_time
async def test_of_all_callers_in_the_cluster_one_loads(town):
    async with town.client("a") as one, town.client("b") as other:
        source, results = Source(), []
        await ask_all([one, other], source, results, ttl=60)
        assert results == [{"load": 1}] * CALLERS
        assert source.calls == 1
        assert trio.current_time() < 2
        assert len(town.requests(Atomic)) < 20, "one caller of each client asks for the lease"


@pytest.mark.slow
@in_time
async def test_a_slow_loader_keeps_its_lease(town):
    async with town.client("a") as one, town.client("b") as other:
        source, results = Source(20.0), []
        await ask_all([one, other], source, results, ttl=60)
        assert source.calls == 1


@pytest.mark.slow
@in_time
async def test_an_exception_reaches_its_caller_and_the_others_get_the_next_value(town):
    async with town.client("a") as one, town.client("b") as other:
        source, results = Source(fails=1), []
        await ask_all([one, other], source, results, ttl=60)
        assert results.count("loader 1") == 1
        assert len([result for result in results if isinstance(result, dict)]) == CALLERS - 1
        assert source.calls <= 3, "one more attempt for each process"


@pytest.mark.slow
@in_time
async def test_while_a_source_fails_slowly_nobody_waits_for_more_than_two_others(town):
    async with AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(town.client(name)) for name in "abcdef"]
        source, results = Source(5.0, fails=1000), []
        before = trio.current_time()
        await ask_all(clients, source, results, ttl=60)
        assert all(result.startswith("loader") for result in results)
        assert trio.current_time() - before < 3 * 5.0 + 2
        assert source.calls <= 2 * len(clients)


@pytest.mark.slow
@in_time
async def test_processes_do_not_queue_for_a_value_that_is_too_large_to_be_kept(town):
    async with AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(town.client(name)) for name in "abcdef"]
        results, calls = [], []

        async def load():
            calls.append(1)
            await trio.sleep(5)
            return b"x" * (VALUE_MAX + 1)

        async def ask(cache):
            results.append(len(await cache.get_or_load("report", load)))

        for loads in (2, 1):  # the second time, each process knows that waiting is of no use
            with trio.fail_after(loads * 5.0 + 2):
                async with trio.open_nursery() as nursery:
                    for number in range(CALLERS):
                        nursery.start_soon(ask, clients[number % len(clients)])
        assert results == [VALUE_MAX + 1] * 2 * CALLERS
        assert len(calls) == 2 * len(clients)


@pytest.mark.slow
@in_time
async def test_a_value_without_a_copy_delays_nobody_by_more_than_one_loader(town):
    async with AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(town.client(name)) for name in "abcd"]
        took = []

        async def load():
            await trio.sleep(5)
            return object()

        async def ask(cache, after_s):
            await trio.sleep(after_s)
            asked_at = trio.current_time()
            await cache.get_or_load("report", load)
            took.append(trio.current_time() - asked_at)

        async with trio.open_nursery() as nursery:
            for cache in clients[:3]:
                for after_s in (0, 0, 0, 3, 7):
                    nursery.start_soon(ask, cache, after_s)
            nursery.start_soon(ask, clients[3], 6)
        assert len(took) == 16
        assert max(took) < 2 * 5 + 1


@pytest.mark.slow
@in_time
async def test_an_invalidation_during_a_load_costs_one_more_load(town):
    async with AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(town.client(name)) for name in "abcde"]
        source = Source()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(ask_all, clients, source, [])
            await until(lambda: source.running)
            await clients[0].delete("report")
        assert source.calls == 2
        assert await clients[0].get("report") == {"load": 2}


@pytest.mark.slow
@in_time
async def test_waiting_callers_get_the_value_of_an_overdue_loader(town):
    async with town.client("a") as cache, trio.open_nursery() as nursery:
        results = []
        nursery.start_soon(ask_all, [cache], Source(27.0), results)
        await trio.sleep(29)
        assert results == [{"load": 1}] * (CALLERS - 1), "all but the one that has taken over"


@pytest.mark.slow
@in_time
async def test_an_overdue_loader_that_fails_leaves_the_claim_to_its_successor(town):
    async def hang():
        with pytest.raises(ZeroDivisionError):
            await cache.get_or_load("report", Source(27.0, fails=1).load)

    async with town.client("a") as cache, trio.open_nursery() as nursery:
        nursery.start_soon(hang)
        await trio.sleep(1)
        await cache.get_or_load("report", Source(5.0).load)
        assert await cache.get("report") == {"load": 1}


@pytest.mark.slow
@in_time
async def test_a_timeout_that_covers_one_loader_is_enough_if_nothing_is_stored(town):
    async def load():
        await trio.sleep(2)
        return b"x" * (VALUE_MAX + 1)

    async def ask():
        assert len(await cache.get_or_load("report", load, ttl=None, timeout=3)) == VALUE_MAX + 1

    async with town.client("a") as cache, trio.open_nursery() as nursery:
        for _ in range(4):
            nursery.start_soon(ask)
            await trio.sleep(0.1)


@pytest.mark.slow
@everywhere()
async def test_callers_waiting_for_a_failing_loader_share_its_failures(town):
    async with town.connect() as cache:
        source, results = Source(0.1, fails=1000), []
        await ask_all([cache], source, results, ttl=60)
        assert len(results) == CALLERS
        assert source.calls <= CALLERS // 2, "two, and more for late callers on a busy machine"


@pytest.mark.slow
@in_time
async def test_when_the_process_of_a_loader_dies_another_one_loads(town):
    async with town.client("a") as one, town.client("b") as other, trio.open_nursery() as nursery:
        doomed, source = Source(8.0), Source()
        returned = []

        async def load():
            returned.append(await one.get_or_load("report", doomed.load, ttl=60))

        nursery.start_soon(load)
        await until(lambda: doomed.running == 1)
        town.network.kill("a")
        killed_at = trio.current_time()
        assert await other.get_or_load("report", source.load, ttl=60) == {"load": 1}
        assert 4 < trio.current_time() - killed_at < 8
        await other.set("report", "newer")
        await until(lambda: returned)
        assert await other.get("report") == "newer", "a loader without its lease stores nothing"


@pytest.mark.slow
@in_time
async def test_the_old_value_is_served_while_one_loads_anew(town):
    async with town.client("a") as one, town.client("b") as other:
        source = Source(0.5)
        how = {"ttl": 10, "stale": 30}
        assert await one.get_or_load("report", source.load, **how) == {"load": 1}
        await trio.sleep(9)
        assert await one.get_or_load("report", source.load, **how) == {"load": 1}
        assert source.calls == 1, "it is fresh"
        await trio.sleep(2)
        results = []
        await ask_all([one, other], source, results, **how)
        assert results.count({"load": 1}) == CALLERS - 1
        assert results[-1] == {"load": 2}, "only the caller that loads waits"
        assert await other.get_or_load("report", source.load, **how) == {"load": 2}
        await trio.sleep(41)
        assert await other.get("report") is None
        assert await other.get_or_load("report", source.load, **how) == {"load": 3}


@pytest.mark.slow
@in_time
async def test_waiting_is_bounded(town):
    async with town.client("a") as one, town.client("b") as other, trio.open_nursery() as nursery:
        source = Source(100.0)
        nursery.start_soon(one.get_or_load, "report", source.load)
        await until(lambda: source.running == 1)
        started = trio.current_time()
        for cache in (one, other):
            with pytest.raises(Contended, match="another caller was still loading"):
                await cache.get_or_load("report", source.load, ttl=None, timeout=3)
        assert 4 < trio.current_time() - started < 6.5
        nursery.cancel_scope.cancel()


@in_time
async def test_a_caller_that_leaves_hands_on(town):
    async with town.client("a") as cache, trio.open_nursery() as nursery:
        source, results = Source(), []

        async def leave():
            with trio.move_on_after(0.5):
                await cache.get_or_load("report", source.load)

        async def stay():
            results.append(await cache.get_or_load("report", source.load))

        nursery.start_soon(leave)
        await until(lambda: source.running == 1)
        nursery.start_soon(stay)
        await until(lambda: results)
        assert results == [{"load": 2}]
        assert source.most_running == 1
        assert trio.current_time() < 2


@everywhere()
async def test_a_hit_costs_one_read(town):
    async with town.connect() as cache:
        await cache.set("report", 1)
        for node in town.nodes:
            node.requests.clear()
        assert await cache.get_or_load("report", _nothing) == 1
        asked = len(town.requests(Read))
        assert asked == 1 or town.kind != "memory", "a busy machine may be taken for a late node"
        assert town.requests(Atomic) == []


@everywhere()
async def test_bad_arguments(town):
    async with town.connect() as cache:
        for options in ({"stale": 5}, {"ttl": 0}, {"ttl": 5, "stale": -1}, {"timeout": 0}):
            with pytest.raises(InvalidValue):
                await cache.get_or_load("k", _nothing, **options)
        with pytest.raises(InvalidKey):
            await cache.get_or_load("", _nothing)
        with pytest.raises(InvalidValue, match="without calling it"):
            await cache.get_or_load("k", {"the": "value"})
        assert await cache.get("k:load") is None


@in_both(worlds=LOOPS)
async def test_a_loader_that_is_not_async_is_refused(town):
    async with town.connect() as cache:
        with pytest.raises(InvalidValue, match="write `async def`"):
            await cache.get_or_load("k", lambda: 1)
        assert await cache.get("k:load") is None
