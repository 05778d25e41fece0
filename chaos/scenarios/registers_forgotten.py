"""Registers expire and are purged during a ring change, racing with ordinary writes.

The marker of an expired register outranks every ordinary write. The replicas purge the marker one
after the other, minutes after the expiry, but never while a ring change is moving the key. No write
acknowledged meanwhile may be lost to a remaining marker, and no expired value may come back.
"""

from chaos.world import World

NODES = 3
OPTIONS = {"tombstone_ttl_ms": 60_000}
KEYS = 300
ENDING_CALLS = {"set_ttl": 4, "delete": 1}
ORDINARY_CALLS = {"set": 2, "get": 1}
QUIET_S = 50
"""Seconds without calls, before the ordinary ones begin."""
PURGED_S = 130
"""Seconds after which most expired registers are purged, unless a ring change prevents it."""


async def scenario(world: World) -> None:
    """Write over expired registers during a long ring change, and again with the new owners."""
    joiner = await world.add_node()
    lost_transfers = world.drop("n*", joiner, rate=1.0, message="TransferReply")
    await world.change("join", joiner)  # cannot finish while transfers are dropped
    await _expire_registers_without_n3(world)
    await _write_while_purges_are_due(world)
    lost_transfers.stop()
    await world.changed()

    await _expire_registers_without_n3(world)
    await _write_while_purges_are_due(world)
    await world.change("leave", "n1")
    await world.changed()
    await world.sleep(2 * PURGED_S)
    await world.settle()
    world.check_all()


async def _expire_registers_without_n3(world: World) -> None:
    isolation = world.isolate("n3")
    async with world.workload(
        keys=KEYS,
        rate=120,
        mix=ENDING_CALLS,
        levels=("LINEARIZABLE",),
        mixed=True,  # use the same keys as the ordinary calls
        ttl_s=(0.5, 2.0),
        timeout_s=0.5,
    ):
        await world.sleep(3)
    await world.sleep(12)  # so that n3 purges later than the others
    isolation.stop()


async def _write_while_purges_are_due(world: World) -> None:
    await world.sleep(QUIET_S)
    async with world.workload(keys=KEYS, rate=5, mix=ORDINARY_CALLS):
        await world.sleep(PURGED_S - QUIET_S)
