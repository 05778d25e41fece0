"""One frame in ten is lost, everywhere, clients included.

Nodes resend their messages until the request's deadline. A client asks the node about overdue
requests, and resends those that were lost. Fewer than 2 % of the reads and of the writes at QUORUM
may fail. No acknowledged write is lost, none is executed twice, and reads stay monotonic.
"""

from chaos.world import World

MIX = {"get": 5, "set": 4, "delete": 1, "incr": 1}
FAILED_SHARE_MAX = 0.02


async def scenario(world: World) -> None:
    """Lose frames for 30 s of a mixed workload."""
    async with world.workload(clients=20, keys=20, rate=100, mix=MIX):
        world.drop("*", "*", rate=0.10)
        await world.sleep(30)
        world.heal()
    at_quorum = [call for call in world.history.operations if call.level == "QUORUM"]
    writes = [call for call in at_quorum if call.is_write]
    reads = [call for call in at_quorum if not call.is_write]
    for name, calls in (("writes", writes), ("reads", reads)):
        failed = sum(call.outcome != "ok" for call in calls)
        assert failed < FAILED_SHARE_MAX * len(calls), f"{failed} of {len(calls)} {name} failed"
    await world.settle(timeout=30)
    world.check_all()
