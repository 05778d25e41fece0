"""A client reads its own writes at level ONE, even if only one node has them.

n1 is cut off from the other nodes but not from clients, so only n1 holds the writes that it
coordinates. When another replica returns an older value, the session notices and asks the next one.
Once n1 is killed, such a read must be a miss, not an error or a stale value.
"""

from chaos.world import World

NODES = 3
KEYS = 12


async def scenario(world: World) -> None:
    """Write keys at ONE and read them back. Then kill n1, which alone holds some of the writes."""
    async with (
        world.workload(clients=3, keys=20, rate=150, levels=("ONE", "ONE+QUORUM")),
        world.client(level="ONE", timeout_s=1.0) as client,
    ):
        for number in range(KEYS):
            await client.set(f"own{number}", client.new_value(), level="ALL")
        cut = world.partition("n1", ("n2", "n3"))
        for _ in range(5):
            for number in range(KEYS):
                key = f"own{number}"
                value = client.new_value()
                await client.set(key, value)
                for _ in range(3):
                    assert await client.get(key) == value
            found = await client.get_many([f"own{number}" for number in range(KEYS)])
            assert len(found) == KEYS
        await world.sleep(3)  # the session must find its writes even after n1 becomes degraded
        assert await client.get_many(list(found)) == found
        await world.crash("n1")
        found = await client.get_many([f"own{number}" for number in range(KEYS)])
        assert 0 < len(found) < KEYS, "n1 alone held some of them"
        cut.stop()
    await world.settle(timeout=30)
    world.check_all()
