"""Registers expire and are purged while their replicas move, and ordinary writes meet them.

The marker of an expired register outranks every ordinary write. The replicas purge it one after the
other, minutes after the expiry, and none does while a ring change moves the key. No write
acknowledged meanwhile may be lost to a remaining marker, and no expired value may come back.
"""

from chaos.world import World

NODES = 3
OPTIONS = {"tombstone_ttl_ms": 60_000}
KEYS = 300
ENDS = {"set_ttl": 4, "delete": 1}
ORDINARY = {"set": 2, "get": 1}
FORGOTTEN_S = 130
"""Seconds after which most expired registers are purged, where that is allowed."""


async def scenario(world: World) -> None:
    """Let registers expire while n3 is cut off; write the same keys during a long ring change.

    Then do the same with the new owners, of which one leaves in the end.
    """
    joiner = await world.add_node()
    empty = world.drop("n*", joiner, rate=1.0, message="TransferReply")
    await world.change("join", joiner)
    ending = {"levels": ("LINEARIZABLE",), "mixed": True, "ttl_s": (0.5, 2.0), "timeout_s": 0.5}
    for _ in range(2):
        away = world.isolate("n3")
        async with world.workload(keys=KEYS, rate=120, mix=ENDS, **ending):
            await world.sleep(3)
        await world.sleep(12)  # so that n3 purges later than the others
        away.stop()
        await world.sleep(50)
        async with world.workload(keys=KEYS, rate=5, mix=ORDINARY):
            await world.sleep(FORGOTTEN_S - 50)
        empty.stop()
        await world.changed()
    await world.change("leave", "n1")
    await world.changed()
    await world.sleep(2 * FORGOTTEN_S)
    await world.settle()
    world.check_all()
