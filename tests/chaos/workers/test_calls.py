"""`chaos.fault_point` lets faults reach a mocked service."""

import asyncio
import inspect
from contextlib import suppress
from functools import partial
from unittest.mock import AsyncMock, Mock

import pytest
import trio

import chaos
from tests.chaos.kit import applications

attempt, holds = (partial(each, nodes=0) for each in (applications.attempt, applications.holds))

SEEDS = range(1, 11)


class Declined(Exception):
    pass


class Payments:
    def __init__(self):
        self.charges = {}

    def charge(self, cents, key=None):
        self.charges.setdefault(key or len(self.charges), cents)
        return "paid"


def blocking(payments, key):
    charge = chaos.fault_point(payments.charge, error=TimeoutError)

    def pay():
        while True:
            with suppress(TimeoutError):
                return charge(500, key=key)

    return pay


def on_trio(payments, key, wrap=lambda function: AsyncMock(side_effect=function)):
    charge = chaos.fault_point(wrap(payments.charge))

    async def pay():
        while True:
            with suppress(ConnectionError):
                return await charge(500, key=key)

    return pay


def on_asyncio(payments, key):
    return lambda: asyncio.run(on_trio(payments, key)())


def returning_a_coroutine(payments, key):
    def wrap(function):
        return Mock(side_effect=AsyncMock(side_effect=function))

    return lambda: asyncio.run(on_trio(payments, key, wrap)())


async def checkout(world, style, key, kind):
    payments = Payments()
    async with world.random_faults(kind):
        assert await world.run_worker(style(payments, key)) == "paid"
    assert len(payments.charges) == 1


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["lose_replies", "crash"])
@pytest.mark.parametrize("style", [blocking, on_trio, on_asyncio, returning_a_coroutine])
def test_a_retry_needs_an_idempotency_key(style, kind):
    results = (attempt(checkout, seed, style=style, key=None, kind=kind) for seed in SEEDS)
    failed = next(each for each in results if not each.has_held)
    assert failed.origin.startswith("AssertionError")
    assert {each.call.partition("(")[2] for each in failed.faults} == {"500, key=None)"}
    assert holds(checkout, failed.run.seed, style=style, key="order-7", kind=kind).faults


@pytest.mark.slow
def test_a_lost_reply_does_not_hide_the_failed_check_of_a_mock():
    def call():
        with suppress(ConnectionError):
            chaos.fault_point(Mock(side_effect=AssertionError("charged twice")))()

    async def scenario(world):
        async with world.random_faults("lose_replies"):
            await world.run_worker(call)

    results = (attempt(scenario, seed) for seed in SEEDS)
    result = next(each for each in results if any("lost a reply" in f.text for f in each.faults))
    assert "charged twice" in result.run.error


@pytest.mark.slow
def test_a_call_fails_before_or_after_its_effect():
    effects = set()

    async def scenario(world):
        service = Mock()

        def call():
            try:
                chaos.fault_point(service, error=Declined("down"))()
            except Declined:
                effects.add(service.call_count)

        async with world.random_faults("lose_replies"):
            for _ in range(4):
                service.reset_mock()
                await world.run_worker(call)

    for seed in (3, 5, 8):
        holds(scenario, seed)
    assert effects == {0, 1}


@pytest.mark.slow
def test_workers_interleave_between_calls_and_get_the_services_own_errors():
    rows = {"n": 0}
    read, write = chaos.fault_point(rows.__getitem__), chaos.fault_point(rows.__setitem__)

    async def scenario(world):
        await world.run_workers(lambda: write("n", read("n") + 1))
        assert read("n") == 1
        with pytest.raises(KeyError):
            await world.run_worker(read, "missing")

    holds(scenario)


def test_outside_a_simulation_it_only_calls():
    class Client:
        @chaos.fault_point
        def double(self, number):
            return 2 * number

    wrapped = chaos.fault_point(AsyncMock(return_value=3))
    assert Client().double(2) == 4
    assert inspect.iscoroutinefunction(wrapped)
    assert trio.run(wrapped) == 3


@pytest.mark.parametrize(("function", "error"), [(3, OSError), (Payments, OSError), (len, "down")])
def test_wrong_arguments_are_refused(function, error):
    with pytest.raises(TypeError, match=r"chaos\.fault_point"):
        chaos.fault_point(function, error=error)
