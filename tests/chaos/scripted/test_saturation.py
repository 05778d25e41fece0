"""Scripts for the turns of saturated nodes.

`@shows({bug: property})` is the expectation: with that bug planted, the checkers have to report
that property as violated. Without a bug, they have to report nothing.
"""

import pytest

from chaos.checkers.nodes.saturation import check_goodput
from chaos.history.violation import FAILED_NEVER_HAPPENS, SATURATION
from tests.chaos.planted.saturation import saturation_bugs as bugs
from tests.chaos.scripted.kit import shows


@pytest.mark.swarm
@shows({bugs.shed_requests_are_executed: FAILED_NEVER_HAPPENS})
async def test_a_flood_of_writes_is_partly_refused(world):
    calls = world.recorded_calls("values", clients=2, keys=100, timeout_s=0.4)
    async with calls as call, world.open_load(call) as load:
        limit = world.limit_cpu("n*", 0.02)
        await load.run(rate=500, seconds=1)
        await world.sleep(0.5)
    limit.stop()
    await world.settle(idle_s=0)


@pytest.mark.swarm
@shows({bugs.one_frame_of_a_peer_in_a_turn: SATURATION})
async def test_many_clients_compete_with_the_frames_of_peers(world):
    async with world.recorded_calls("counters") as call, world.open_load(call) as load:
        world.limit_cpu("n*", 0.03)
        period = await load.run(rate=200, seconds=3)
    # At least 120 calls a second have to succeed. Sound nodes serve all, faulty ones under 80.
    world.found(check_goodput(period.last(1).goodput, 150, 200 / 150, world.now_s()))


@pytest.mark.nightly
@shows({bugs.nothing_is_shed: SATURATION})
async def test_far_more_calls_arrive_than_can_be_served_in_time(world):
    """Each call has many keys, so that batches cannot make it cheap."""
    values = {f"key-{number}": number for number in range(50)}
    async with world.cache(timeout=1, direct=False) as cache:

        async def call(_):
            await cache.set_many(values)

        async with world.open_load(call) as load:
            world.limit_cpu("n*", 0.02)
            # With the default duration, the result would be up to a third too low or too high.
            capacity = await load.measure_capacity(callers=2, seconds=9)
            period = await load.run(rate=5 * capacity, seconds=12)
    # Answers come in bursts, so a few seconds say little about the rate.
    world.found(check_goodput(period.last(10).goodput, capacity, 5, world.now_s()))
