"""The frames that a run keeps for its report."""

import pytest

from chaos.runner.scenario import Scenario, run_simulated
from cluster.errors import ClusterError


@pytest.mark.slow
def test_a_failed_direct_write_keeps_its_frames_and_earlier_calls_do_not():
    async def scenario(world):
        async with world.cache(timeout=1, direct=True) as cache:
            for number in range(20):
                await cache.set("key", number)
                await world.sleep(0.1)
            world.pause("n2")
            world.pause("n3")
            with pytest.raises(ClusterError):
                await cache.set("key", "late")
            world.resume("n2")
            world.resume("n3")
        await world.sleep(5)

    run = run_simulated(Scenario(name="late", play=scenario, nodes=3), seed=1, flows=True)
    *earlier, failed = run.own_calls
    frames = [(x.source, x.target, *x.types) for x in run.flows if failed.chain in x.chains]
    assert {("c1", "n1", "DirectWrite"), ("n1", "c1", "ReplicaWriteReply")} <= {*frames}
    assert not any(call.chain in each.chains for call in earlier for each in run.flows)
