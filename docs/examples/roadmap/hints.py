"""A node is cut off and declared dead; when it returns, hints bring it what it has missed."""

from chaos.world import World

NODES = 3
OPTIONS = {"no_anti_entropy": True, "no_read_repair": True}
KEYS = [f"cart:{number}" for number in range(20)]


async def scenario(world: World) -> None:
    """Write at QUORUM without n3, and count its replicas before and after its return."""
    world.partition("n3", ["n1", "n2"])
    await world.sleep(10)
    async with world.cache(direct=False) as cache:
        for key in KEYS:
            await cache.set(key, "milk", consistency="QUORUM")
    print("n3 is cut off, and has", await share_at_n3(world))
    world.heal()
    await world.hints_drained()
    print("the hints are drained, and n3 has", await share_at_n3(world))


async def share_at_n3(world: World) -> str:
    """Say how many of the keys n3 has."""
    replicas = [await world.copy_of("n3", key) for key in KEYS]
    if all(replicas):
        return "all keys"
    return "some keys" if any(replicas) else "no key"
