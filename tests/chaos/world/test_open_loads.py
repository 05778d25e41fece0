"""Open loads, limited processors, and what is demanded of a cluster under both."""

import math

import pytest
import trio

from chaos.clients import open_load
from chaos.errors import ScenarioError
from chaos.history.violation import SATURATION
from cluster.errors import Overloaded
from tests.chaos.kit.playing import play, texts

REDIS = {"resp": "0.0.0.0:6379"}


def sleeping(seconds):
    async def call(_):
        await trio.sleep(seconds)

    return call


@pytest.mark.slow
def test_calls_arrive_whether_or_not_others_have_ended_and_count_where_they_end():
    """All calls begin in the first period and end in the second; every tenth one fails."""

    async def call(number):
        await trio.sleep(1.0 if number % 2 else 1.5)
        if number % 10 == 0:
            raise Overloaded("busy")

    async def scenario(world):
        async with world.open_load(call) as load:
            first = await load.run(rate=200, seconds=0.9)
            assert (first.successes, first.success_share, first.latency_s()) == (0, 0, math.inf)
            assert 140 < (begun := load.under_way) < 220
            second = await load.run(rate=0.001, seconds=2)
        assert second.failures == {"Overloaded": begun // 10}
        assert second.goodput == pytest.approx((begun - begun // 10) / 2)
        assert (second.latency_s(), second.latency_s(1)) == pytest.approx((1.0, 1.5))
        assert second.last(0.95).latency_s(0.01) == pytest.approx(1.5)

    first, second = texts(play(scenario, nodes=1))
    assert first == "200 calls a second: 0 successes a second"
    assert "median 1000 ms, p99 1500 ms" in second


@pytest.mark.slow
def test_the_capacity_is_what_waiting_callers_get():
    async def scenario(world):
        async with world.open_load(sleeping(0.1)) as load:
            assert await load.measure_capacity(callers=3, seconds=3) == pytest.approx(30, abs=2)

    play(scenario, nodes=1)


@pytest.mark.slow
def test_calls_that_never_end_are_limited_and_cancelled(monkeypatch):
    monkeypatch.setattr(open_load, "UNDER_WAY_MAX", 5)

    async def scenario(world):
        async with world.open_load(sleeping(math.inf)) as load:
            period = await load.run(rate=100, seconds=1)
            assert load.under_way == 5
        assert period.failures["TooManyCalls"] > 50
        assert load.under_way == 0

    play(scenario, nodes=1)


def test_only_the_named_errors_count_as_failures():
    async def call(_):
        raise KeyError

    async def scenario(world):
        async with world.open_load(call, errors=(KeyError,)) as load:
            assert {*(await load.run(rate=100, seconds=0.1)).failures} == {"KeyError"}
        with pytest.RaisesGroup(KeyError):
            async with world.open_load(call) as load:
                await load.run(rate=100, seconds=0.1)

    play(scenario, nodes=1)


@pytest.mark.slow
def test_bad_arguments_are_refused():
    async def scenario(world):
        for nodes, share in ("n1", 0), ("n1", 2), ("c*", 0.5), ("n9", 0.5):
            with pytest.raises(ScenarioError):
                world.limit_cpu(nodes, share)
        for arguments in {"kind": "hashes"}, {"kind": "redis"}, {"clients": 0}:
            with pytest.raises(ScenarioError, match="recorded_calls"):
                await world.recorded_calls(**arguments).__aenter__()
        async with world.open_load(trio.sleep) as load:
            with pytest.raises(ScenarioError, match="rate must be a number above 0"):
                await load.run(rate=0, seconds=1)

    play(scenario, nodes=1)


@pytest.mark.slow
def test_limits_multiply_and_belong_to_the_machine():
    async def scenario(world):
        def shares():
            return [world.cluster.network.processor(node).share for node in world.nodes]

        everyone = world.limit_cpu("n*", 0.5)
        slower = world.limit_cpu("n1", 0.25)
        await world.crash("n1")
        await world.restart("n1")
        await world.add_node()
        assert shares() == [0.125, 0.5]
        everyone.stop()
        assert shares() == [0.25, None]
        slower.stop()
        assert shares() == [None, None]

    play(scenario, nodes=1)


@pytest.mark.nightly
@pytest.mark.parametrize("kind", ["values", "counters", "locks", "redis", "ordered"])
def test_the_capacity_for_each_kind_of_calls_follows_the_share(kind):
    async def scenario(world):
        async with world.recorded_calls(kind, clients=6) as call, world.open_load(call) as load:
            world.limit_cpu("n*", 0.1)
            fast = await load.measure_capacity(seconds=0.6)
            world.limit_cpu("n*", 0.25)
            slow = await load.measure_capacity(seconds=2.4)
        assert 2.5 < fast / slow < 8  # above 4, since background work does not shrink

    assert not play(scenario, options=REDIS, flows=False).violations


@pytest.mark.slow
def test_a_running_node_that_is_taken_for_dead_is_a_violation_and_a_killed_one_is_none():
    async def scenario(world):
        await world.crash("n3")
        await world.sleep(20)
        await world.demand_none_dead()
        assert not world.violations
        world.partition("n1", "n2")
        await world.sleep(60)
        await world.demand_none_dead()

    assert {each.property for each in play(scenario, flows=False).violations} == {SATURATION}
