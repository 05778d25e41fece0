"""The steady load keeps its rate, and notices failures and stale reads."""

import pytest
import trio

from actors.testing import virtual
from cluster.bench.load.steady import Done, SteadyLoad, failures, number_of, p95_ms, value_of
from cluster.errors import Timeout, Unavailable

RATE = 100.0
KEYS = 20


class FakeStore:
    """A store that answers after a while or never."""

    def __init__(self, took_s=0.01):
        self.held = {}
        self.took_s = took_s
        self.failing = None
        self.forgets = False

    async def set(self, key, value, *, ttl, timeout):  # noqa: ASYNC109 - as the client's
        assert ttl is None
        await self._answer(timeout)
        if not self.forgets:
            self.held[key] = value

    async def set_many(self, items):
        self.held.update(items)

    async def get(self, key, *, timeout):  # noqa: ASYNC109 - as the client's
        await self._answer(timeout)
        return self.held.get(key)

    async def _answer(self, timeout_s):
        if self.took_s >= timeout_s:
            await trio.sleep(timeout_s)
            raise Timeout("nobody knows")
        await trio.sleep(self.took_s)
        if self.failing is not None:
            raise self.failing


def load_on(store, **options):
    return SteadyLoad(store, rate=RATE, keys=KEYS, **options)


@virtual()
async def test_half_of_the_operations_write_and_half_read_what_was_written():
    store = FakeStore()
    load = load_on(store)
    await load.fill()
    async with load.running():
        await trio.sleep(2.0)
    assert len(load.done) == pytest.approx(2 * RATE, abs=2)
    assert failures(load.done) == load.stale == []
    assert {number_of(value) for value in store.held.values()} == set(load.acked.values())
    assert p95_ms(load.done) == pytest.approx(10)


@virtual()
async def test_a_store_that_stands_still_is_asked_no_less_often():
    store = FakeStore(took_s=60.0)
    load = load_on(store, timeout_s=3.0)
    begin_s = trio.current_time()
    async with load.running():
        await trio.sleep(1.0)
    done = load.between(begin_s, begin_s + 1.0)
    assert len(done) == RATE
    assert len(failures(done)) == RATE
    assert p95_ms(done) == pytest.approx(3_000)
    assert all("Timeout: nobody knows" in each.failure for each in done)


@virtual()
async def test_a_failure_is_dated_by_its_begin():
    store = FakeStore()
    load = load_on(store)
    async with load.running():
        await trio.sleep(0.5)
        store.failing = Unavailable("too few")
        failing_s = trio.current_time()
        await trio.sleep(0.5)
        store.failing = None
        mended_s = trio.current_time()
        await trio.sleep(0.5)
    assert len(failures(load.between(failing_s, mended_s))) > 0.4 * RATE
    assert failures(load.between(mended_s, mended_s + 1)) == []
    assert failures(load.between(0, failing_s - store.took_s)) == []


@virtual()
async def test_a_store_that_forgets_what_it_acknowledged_is_found_out():
    store = FakeStore()
    load = load_on(store)
    await load.fill()
    store.forgets = True
    async with load.running():
        await trio.sleep(2.0)
    assert "read write 0 after write" in load.stale[0]
    store.held.clear()
    async with load.running():
        await trio.sleep(1.0)
    assert "read nothing after write" in load.stale[-1]


@virtual()
async def test_a_write_of_unknown_outcome_may_come_late():
    """Reading a write that timed out is not stale, even after later ones were acknowledged.

    A refused write does not count as unknown.
    """
    store = FakeStore()
    load = load_on(store)
    await load.fill()
    store.failing = Timeout("nobody knows")
    async with load.running():
        await trio.sleep(0.5)
    unknown = dict(load.unknown)
    store.failing = None
    async with load.running():
        await trio.sleep(0.5)
    name = next(iter(unknown))
    assert load.acked[name] > max(unknown[name])
    assert not load.is_older(name, value_of(max(unknown[name])), load.acked[name])
    assert load.is_older(name, value_of(0), load.acked[name])
    assert load.is_older(name, None, load.acked[name])
    store.failing = Unavailable("nothing was done")
    async with load.running():
        await trio.sleep(0.5)
    assert load.unknown == unknown


@virtual()
async def test_too_many_that_wait_are_failures_and_are_not_begun(monkeypatch):
    monkeypatch.setattr("cluster.bench.load.steady.IN_FLIGHT_MAX", 10)
    load = load_on(FakeStore(took_s=1.0))
    async with load.running():
        await trio.sleep(0.5)
    assert len(failures(load.done)) > 30
    assert failures(load.done)[0].failure == "10 operations wait already"


def test_values_carry_their_number():
    assert len(value_of(0)) == len(value_of(123_456)) == 100
    assert number_of(value_of(123_456)) == 123_456


def test_an_operation_knows_its_end():
    assert Done(began_s=1.0, took_s=0.5).ended_s == 1.5
