"""A repaired void member returns on a lossy network, unless only its own links are slow."""

import pytest

from chaos.runner.scenario import Scenario, run_simulated
from chaos.simulated.watch import void_members

OPTIONS = {"data_dir": "disk", "tombstone_bytes_max": "64KiB", "virtual_nodes": 256}


@pytest.mark.nightly
@pytest.mark.parametrize(("lossy", "rate", "returns"), [("n*", 0.25, True), ("n3", 0.5, False)])
def test_a_degraded_member_returns_if_its_peers_are_degraded_too(lossy, rate, returns):
    """If a node loses only a quarter of its frames, its degradation often lapses by chance."""

    async def scenario(world):
        async with world.cache() as cache:
            full_disk = world.full_disk("n3")
            await cache.set("unsaved", 1)
            await world.sleep(35)
            await cache.delete_many([f"old:{number}" for number in range(900)])
        await world.sleep(100)
        world.drop(lossy, "n*", rate)
        await world.sleep(40)
        assert void_members(world.cluster)
        full_disk.stop()
        await world.sleep(40)
        assert bool(void_members(world.cluster)) != returns

    assert not run_simulated(
        Scenario("lossy", scenario, options=OPTIONS), seed=1, flows=False
    ).error
