"""A node that has voted for the next ring forgets it, and is asked to vote for another one.

n3 misses the ring that n1 and n2 decide. Then n1 is cut off and n2 restarts empty, so it learns
only the previous ring from n3. If n2 and n3 could now decide a change, one epoch would have two
rings, with no way to tell which holds the acknowledged writes.
"""

from contextlib import suppress

from chaos.world import World
from cluster.errors import ClusterError, Timeout

NODES = 3
DEAD_S = 12.0
"""Seconds until n1 counts as dead, so that it may be removed."""


async def scenario(world: World) -> None:
    """Decide a ring without n3, restart n2 empty, and ask n3 for a conflicting change."""
    async with world.workload(clients=6, keys=50, rate=100, timeout_s=0.5):
        await world.sleep(2)
        news = ("RingState", "RingAccept")
        deaf = [world.drop("n*", "n3", rate=1.0, message=each) for each in news]
        with suppress(Timeout):  # n1 and n2 may wait for the vote of n3 until the timeout
            await world.change("weight", "n1", weight=2.0, at="n1")
        await world.sleep(1)
        away = world.partition("n1", ("n2", "n3"))
        await world.crash("n2")
        await world.restart("n2")
        await world.sleep(DEAD_S)
        try:  # without `accept_data_loss`, n3 would refuse before any vote, as n2 is recovering
            await world.change(
                "remove", "n1", at="n3", patience_s=0.0, force=True, accept_data_loss=True
            )
        except ClusterError:
            await world.sleep(1)  # expected: n2 cannot vote until it has heard from n1
        for each in (*deaf, away):
            each.stop()
        await world.changed(timeout=20)
        await world.sleep(3)
    await world.settle(timeout=20)
    world.check_all()
