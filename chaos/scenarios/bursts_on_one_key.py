"""Many clients write and read one key at once, while a replica is down, recovers or is replaced.

Clocks differ and nodes are busy, so concurrent writes conflict. They must still take effect in a
single order. A majority stays healthy, so every operation must succeed.
"""

from functools import partial

from chaos.world import World

NODES = 3
OPTIONS = {"resp": "0.0.0.0:6379"}


async def scenario(world: World) -> None:
    """Run a burst while n3 is healthy, down, recovering, and being replaced."""
    burst = partial(
        world.burst, callers=12, ways=("direct", "coordinator", "redis"), is_steady=True
    )
    spare = await world.add_node()
    world.busy_nodes(4)
    world.clocks_apart(50)
    await burst()
    await world.crash("n3")
    await world.sleep(3)
    await burst(away="n3")
    await world.restart("n3")
    recovery_freeze = world.freeze_actor("n3", "rebalancer")
    await burst(away="n3")
    recovery_freeze.stop()
    await world.sleep(3)
    move_freeze = world.freeze_actor(spare, "rebalancer")
    await world.change("replace", "n3", spare)
    await burst(away="n3")
    move_freeze.stop()
    await world.changed()
    await world.settle(timeout=30, idle_s=2)
    world.check_all()
