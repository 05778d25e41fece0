"""A drill for a running cluster: cuts off, delays and slows each node in turn, under a light load.

Each fault affects one node, and begins only when the others can do without that node. It ends early
if another node fails. The load uses keys, locks and, if the nodes have an ordered port, a queue.
"""

from chaos.world import World
from chaos.world.game_day import play_game_day

NODES = 3
CHECKS_HEALTH = True
OPTIONS = {"resp_ordered": "0.0.0.0:6379"}


async def scenario(world: World) -> None:
    """Check the cluster, run the faults under load, and count what each one did."""
    await play_game_day(world)
