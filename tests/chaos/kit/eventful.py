"""A scenario with many events at once, for comparing runs: see `test_determinism`."""

NODES = 5


async def scenario(world):
    kinds = {"get": 4, "set": 3, "delete": 1, "set_ttl": 1, "touch": 1, "get_many": 1}
    async with (
        world.workload(clients=3, keys=12, rate=60, mix=kinds, ttl_s=(0.5, 3), timeout_s=0.5),
        world.workload(clients=2, keys=12, rate=40, levels=("ALL", "ONE"), timeout_s=0.5),
    ):
        world.drop("n*", "*", 0.05)
        world.delay("n1", "n*", 5, 80, distribution="exponential", both=True)
        world.reorder("*", "n2", 0.2, 50)
        world.duplicate("*", "*", 0.05)
        world.corrupt("n3", "n4", 0.01)
        await world.sleep(1.5)
        partition = world.partition({"n1", "n2"}, {"n3", "n4", "n5"})
        world.skew("n2", 150)
        lag = world.lag("n5", 30)
        await world.sleep(1)
        await world.crash("n4")
        pause = world.pause("n3")
        await world.sleep(1)
        partition.stop()
        pause.stop()
        await world.restart("n4")
        world.freeze_actor("n1", "replicator")
        await world.sleep(1)
        lag.stop()
        world.slow_link("n2", "n*", 20_000)
        world.fill_mailbox("n2", "replicator")
        world.jump("n5", -100)
        await world.sleep(1)
        world.heal()
    await world.stop_node("n5")
    await world.restart("n5")
    await world.sleep(2)
    world.check_all()
