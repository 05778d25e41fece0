"""get_or_load returns a value, whatever happens to the cluster."""

from functools import partial

import pytest
import trio

from cluster.core.messages.operations import Atomic, FailureCode, Refused
from cluster.errors import InvalidValue, StoreFull, Unavailable, ValueTooLarge
from tests.client.kit.fake_cluster import everywhere, in_time
from tests.kit.waiting import until

CALLERS = 20


class Source:
    """A loader that counts its calls, and returns once all expected callers wait for it."""

    def __init__(self, value, takes_s=0.0, fails=None):
        self.value, self.takes_s, self.fails = value, takes_s, fails
        self.calls = 0
        self.are_all_here = lambda: True

    async def load(self):
        self.calls += 1
        await until(self.are_all_here)
        await trio.sleep(self.takes_s)
        if self.fails is not None:
            raise self.fails
        return self.value


def callers_of(cache):
    """Return a list that grows with each caller that misses a value."""
    loads, came = getattr(cache, "_session", cache)._loads, []
    get_missing = loads._get_missing

    def counted(*arguments):
        came.append(arguments)
        return get_missing(*arguments)

    loads._get_missing = counted
    return came


async def ask_at_once(cache, source, **options):
    """Let `CALLERS` callers ask, with a loader that waits for all of them; return their values."""
    results, callers = [], callers_of(cache)
    source.are_all_here = lambda: len(callers) >= CALLERS

    async def ask():
        results.append(await cache.get_or_load("report", source.load, **options))

    async with trio.open_nursery() as nursery:
        for _ in range(CALLERS):
            nursery.start_soon(ask)
    return results


@pytest.mark.slow
@everywhere()
async def test_while_no_node_can_be_reached_the_loader_is_called_at_once(town):
    async with town.connect(timeout=60.0) as cache:
        await cache.set("report", "cached")
        for node in town.nodes:
            town.stop(node)
        source = Source({"from": "the database"}, takes_s=0.1)
        with trio.fail_after(30):
            results = await ask_at_once(cache, source, ttl=60)
        assert results == [source.value] * CALLERS
        assert source.calls <= 2, "one more for callers that came during the first"
        calls = source.calls
        results[0]["from"] = "a caller"
        assert results[1] == {"from": "the database"}, "nobody shares an object"
        loads = cache.statistics().loads
        assert loads.without_cluster == calls
        assert all(address in loads.last_fault for address in town.addresses)
        with pytest.raises(Unavailable, match="no node can be reached"):
            await cache.get_or_load("report", source.load, strict=True)
        assert source.calls == calls


@pytest.mark.slow
@in_time
async def test_nodes_that_say_nothing_cost_a_caller_one_timeout_at_most(town):
    async with town.client("a", timeout=2.0) as cache:
        await until(lambda: all(link.state == "up" for link in cache.statistics().links))
        town.network.faults.cut(["a"], ["n1", "n2", "n3"])
        town.network.faults.cut(["n1", "n2", "n3"], ["a"])
        waits = []
        while trio.current_time() < 60:
            before = trio.current_time()
            assert await cache.get_or_load("report", Source(1).load, ttl=None, timeout=1.0) == 1
            waits.append((before, trio.current_time() - before))
            await trio.sleep(0.5)
        assert max(wait for _, wait in waits) < 1.1
        assert len([wait for _, wait in waits if wait > 0.11]) <= 3, "the others are spared"
        assert [wait for at, wait in waits if at > 12 and wait > 0.001] == [], "known to be down"


@in_time
async def test_nodes_that_fall_silent_cost_what_is_loaded_little_more_than_a_timeout(town):
    async with town.client("a", timeout=1.0) as cache:
        loaded_at = []

        async def load():
            town.network.faults.cut(["n1", "n2", "n3"], ["a"])
            loaded_at.append(trio.current_time())
            return "loaded"

        assert await cache.get_or_load("report", load, ttl=60) == "loaded"
        assert trio.current_time() - loaded_at[0] < 1.6


@pytest.mark.slow
@in_time
async def test_a_cluster_that_is_only_slow_is_used_again(town):
    async with town.client("a", timeout=2.0) as cache:
        await cache.set("report", "cached")
        town.network.faults.cut(["n1", "n2", "n3"], ["a"])
        assert await cache.get_or_load("report", Source("loaded").load) == "loaded"
        town.network.faults.clear()
        town.network.faults.delay(["n1", "n2", "n3"], ["a"], 0.3, 0.4)
        seen = []

        async def ask_often():
            while trio.current_time() < 20:
                seen.append(await cache.get_or_load("report", Source("loaded").load))

        async with trio.open_nursery() as nursery:
            for _ in range(10):
                nursery.start_soon(ask_often)
        assert "loaded" in seen
        assert seen[-100:] == ["cached"] * 100


@pytest.mark.slow
@everywhere(value_max=100)
@pytest.mark.filterwarnings("error")
async def test_a_loaded_value_that_cannot_be_stored_still_reaches_its_callers(town):
    async with town.connect() as cache:
        calls = 0
        for value, error in [((1, 2), InvalidValue), (b"x" * 101, ValueTooLarge)]:
            source = Source(value, takes_s=0.05)
            assert await ask_at_once(cache, source, ttl=60) == [value] * CALLERS
            if error is InvalidValue:
                assert source.calls == CALLERS, "nobody shares an object"
            else:
                assert source.calls <= 2, "one more for callers that came during the first"
            calls += source.calls
            assert await cache.get("report") is None
            with pytest.raises(error):
                await cache.get_or_load("report", source.load, strict=True)
        assert cache.statistics().loads.not_stored == calls


@pytest.mark.slow
@everywhere()
async def test_a_full_store_does_not_keep_a_value_from_its_caller(town):
    async with town.connect() as cache:
        calls = []
        for refused in (b"report", b"report:load"):  # the value, or the lease already
            for node in town.nodes:
                node.script = partial(refuse_as_full, refused)
            source = Source(1, takes_s=0.05)
            assert await ask_at_once(cache, source) == [1] * CALLERS
            assert source.calls <= 2
            calls.append(source.calls)
            assert "n1 is full" in cache.statistics().loads.last_fault
            with pytest.raises(StoreFull):
                await cache.get_or_load("report", Source(1).load, strict=True)
        assert cache.statistics().loads.not_stored == calls[0]
        assert cache.statistics().loads.without_cluster == calls[1]


def refuse_as_full(key, message):
    if isinstance(message, Atomic) and message.keys == [key] and message.bodies:
        return Refused(message.request_id, FailureCode.FULL, "n1 is full")
    return NotImplemented


@everywhere()
async def test_the_longest_keys_can_be_loaded(town):
    async with town.connect() as cache:
        key = "k" * 1024
        assert await cache.get_or_load(key, Source(1).load) == 1
        assert await cache.get(key) == 1


@pytest.mark.slow
@in_time
async def test_waiting_callers_share_one_load_when_the_cluster_goes_down(town):
    async with town.connect() as cache:
        source = Source("loaded", takes_s=10.0)
        results = []

        async def ask():
            results.append(await cache.get_or_load("report", source.load, ttl=60))

        async with trio.open_nursery() as nursery:
            for _ in range(CALLERS):
                nursery.start_soon(ask)
            await until(lambda: source.calls)
            for node in town.nodes:
                town.stop(node)
        assert results == ["loaded"] * CALLERS
        assert source.calls == 1


class Release:
    """The value format of one release of a program."""

    def __init__(self, number):
        self.mark = b"%d" % number

    def dumps(self, value):
        return self.mark + repr(value).encode()

    def loads(self, data):
        if data[:1] != self.mark:
            raise ValueError("a format of another release")
        return eval(data[1:])


@everywhere()
async def test_a_value_in_the_format_of_an_older_release_is_loaded_anew(town):
    async with town.connect(serializer=Release(1)) as old:
        await old.set("report", {"of": 1}, ttl=60)
    async with town.connect(serializer=Release(2)) as cache:
        source = Source({"of": 2})
        with pytest.raises(InvalidValue, match="another release"):
            await cache.get_or_load("report", source.load, strict=True)
        assert await cache.get_or_load("report", source.load, ttl=60) == {"of": 2}
        assert await cache.get("report") == {"of": 2}
        assert await cache.get_or_load("report", source.load, ttl=60) == {"of": 2}
        assert source.calls == 1
        assert cache.statistics().loads.unreadable > 0


@pytest.mark.slow
@everywhere()
async def test_errors_of_the_loader_are_its_own(town):
    async with town.connect() as cache:
        for away in (False, True):
            source = Source(None, fails=Unavailable("another cluster"))
            with pytest.raises(Unavailable, match="another cluster"):
                await cache.get_or_load("report", source.load)
            assert source.calls == 1, "no cause to load again"
            if not away:
                for node in town.nodes:
                    town.stop(node)


@in_time
async def test_a_stale_value_is_returned_soon_while_a_slow_reload_runs(town):
    async with town.client("a") as cache:
        how = {"ttl": 10, "stale": 60}
        await cache.get_or_load("report", Source("old").load, **how)
        await trio.sleep(11)
        before = trio.current_time()
        slow = Source("new", takes_s=5.0)
        assert await cache.get_or_load("report", slow.load, **how) == "old"
        assert trio.current_time() - before < 1.1
        assert await cache.get_or_load("report", slow.load, **how) == "old"
        assert trio.current_time() - before < 1.2
        await trio.sleep(5)
        assert await cache.get_or_load("report", slow.load, **how) == "new"
        assert slow.calls == 1


@pytest.mark.slow
@in_time
async def test_a_value_that_is_there_is_served_if_its_refresh_fails(town):
    async with town.client("a") as cache:
        how = {"ttl": 10, "stale": 60}
        await cache.get_or_load("report", Source("old").load, **how)
        await trio.sleep(11)
        quick = Source(0, takes_s=0.1, fails=ZeroDivisionError())
        assert await cache.get_or_load("report", quick.load, **how) == "old"
        with pytest.raises(ZeroDivisionError):
            await cache.get_or_load("report", quick.load, strict=True, **how)
        await trio.sleep(2)
        failing = Source(0, takes_s=3.0, fails=ZeroDivisionError())
        assert await cache.get_or_load("report", failing.load, **how) == "old"
        await until(lambda: cache.statistics().loads.failed_refreshes == 3)
        await trio.sleep(2)
        assert await cache.get_or_load("report", Source("new").load, **how) == "new"


@in_time
async def test_a_stale_value_will_do_where_no_lease_is_to_be_had(town):
    async with town.client("a") as cache:
        how = {"ttl": 10, "stale": 60}
        await cache.get_or_load("report", Source("old").load, **how)
        await trio.sleep(11)
        # First the request for the lease gets no answer, then it is refused.
        for node in town.nodes:
            node.script = lambda m: None if isinstance(m, Atomic) else NotImplemented
        before = trio.current_time()
        assert await cache.get_or_load("report", Source("new").load, **how) == "old"
        assert trio.current_time() - before < 1.1
        for node in town.nodes:
            node.script = partial(refuse_as_full, b"report:load")
        assert await cache.get_or_load("report", Source("new").load, **how) == "old"
