"""Lets void members return under the production rules, after a buggify site has excluded them."""

from typing import Final

import trio

from chaos._selftest.swarm.plan import GRACE_S
from chaos.simulated.watch import latest_members, members_in_backoff, void_members
from chaos.simulated.world import SimulatedWorld

RETURN_S: Final = 45.0
"""A void member waits while it is degraded, which ends 30 s after the last fault."""
POLL_S: Final = 0.1


async def wait_for_void_members(world: SimulatedWorld) -> None:
    """Wait until no running member is void. The caller's checks report one that still is.

    The backoff after a second exclusion is far longer than a run. It has to end as soon as the
    cluster needs the member, so a second fault cuts the link between two remaining owners.
    """
    cut = None
    with trio.move_on_after(RETURN_S):
        while void := void_members(world.cluster).intersection(world.up()):
            is_waiting = cut is None and void & members_in_backoff(world.cluster)
            if is_waiting and not await world.rings_apart():
                members = {each.id for each in latest_members(world.cluster)}
                owners = sorted(members.intersection(world.up()) - void)
                if len(owners) > 1:
                    cut = world.partition(owners[0], owners[1])
            await world.sleep(POLL_S)
    if cut is not None:
        cut.stop()
        await world.sleep(GRACE_S)
