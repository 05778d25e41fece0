"""A dead node is removed while another one, which restarted empty, waits for its replicas.

The removal finishes once the operator accepts that writes may be lost. No write is lost here,
because all owners had stored them.
"""

from chaos.world import World

NODES = 4
KEYS = 200


async def scenario(world: World) -> None:
    """Kill n3 and n4, restart n3, remove n4, and read and write all keys."""
    keys = [f"key-{number}" for number in range(KEYS)]
    async with world.client() as client:
        await client.set_many({key: client.new_value() for key in keys}, level="ALL")
        await world.crash("n3")
        await world.crash("n4")
        await world.restart("n3")
        await world.sleep(5)
        await world.change("remove", "n4", accept_data_loss=True)
        await world.changed()
        for key in keys:
            await client.get(key)
            await client.set(key, client.new_value())
    await world.settle()
    world.check_all()
