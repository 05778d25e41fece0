"""A cluster that starts from copies of the disks of another one, in the same network.

Its clients delete the keys that the clients of the original use. So if it reaches the original, or
sends its clients there, the checkers of the original miss values.
"""

from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any, Final

import trio

from chaos.simulated.cluster import SimulatedCluster
from cluster.errors import ClusterError

NODES_MAX: Final = 5
"""Most nodes that are copied. The others are missing in the clone."""
KEYS_MAX: Final = 16
PAUSE_S: Final = 0.3
"""How long a client works. After each one, another node starts."""


async def run_clone(
    clone: SimulatedCluster,
    prefix: str,
    options: Mapping[str, Any],
    keys: Callable[[], Sequence[str]],
    wrong_seed: str,
) -> None:
    """Start a node for each disk of the clone, and let clients delete keys, until cancelled.

    Args:
        clone: has the copies of the disks, and no nodes yet.
        prefix: of the names of its hosts.
        options: of its nodes.
        keys: returns the keys to delete.
        wrong_seed: a host of the original, which the last node to start gets as another seed.
    """
    waiting = list(clone.disks)
    seeds = tuple(prefix + name for name in waiting)
    try:
        while True:
            if waiting:
                name = waiting.pop()
                wrong = (wrong_seed,) if len(seeds) > 1 and not waiting else ()
                await clone.start(name, host=prefix + name, seeds=seeds + wrong, **options)
            with trio.move_on_after(PAUSE_S):
                with suppress(ClusterError):  # the clone may lack a majority
                    async with clone.client_at(f"{prefix}client{trio.current_time()}") as cache:
                        await trio.sleep(PAUSE_S / 2)  # it connects to all members that it hears of
                        await cache.delete_many(keys())
                await trio.sleep_forever()
    finally:
        for name in clone.names:
            clone.kill(name)
