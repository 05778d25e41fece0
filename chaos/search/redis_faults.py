"""Draws random faults for the in-memory Redis servers. Each is a call that a test can make too."""

import random
import re
from typing import Final

from chaos.errors import NotPossible
from chaos.simulated.workers.redis.memory_server import MemoryServer
from chaos.simulated.world import SimulatedWorld
from chaos.world import FaultHandle
from chaos.world.redis import LOSS_S_MAX

DEFAULT_KINDS: Final = ("failover",)
OPTIONAL_KINDS: Final = ("lose_writes", "evict", "evict_volatile", "oom")
"""Whether an application has to survive these depends on how its Redis is configured."""
LOST_WRITES_MAX: Final = 4
ROUNDING_S: Final = 1e-9
AIMED_SHARE: Final = 0.7
"""How often an eviction hits a key of the latest command, if one can be evicted."""


def is_possible(world: SimulatedWorld, kind: str) -> bool:
    """Whether `inject` handles a kind in this world. Without nodes, `nodes` stalls a server."""
    is_ours = kind in (*DEFAULT_KINDS, *OPTIONAL_KINDS, "network", "nodes")
    return is_ours and bool(world.redis_servers)


def inject(world: SimulatedWorld, kind: str, rng: random.Random, since_s: float) -> FaultHandle:
    """Start a fault that loses no write from before `since_s`. Raises `NotPossible`."""
    server: MemoryServer = rng.choice([*world.redis_servers.values()])
    name, error = server.name, rng.choice(("READONLY", "LOADING"))
    match kind:
        case "nodes":
            return world.pause(name)
        case "network":
            source, target = rng.sample(("c*", name), 2)
            if rng.choice((True, False)):
                return world.drop(source, target, rate=round(rng.uniform(0.2, 1.0), 2))
            return world.delay(source, target, 0, rng.choice((20, 200, 2000)))
        case "failover":
            return world.fail_over(name, error=error)
        case "lose_writes":
            return world.fail_over(name, error=error, lose_s=_loss_s(world, server, rng, since_s))
        case "oom":
            return world.fill_memory(name)
    return _evict(world, server, rng, volatile=kind == "evict_volatile")


def _loss_s(
    world: SimulatedWorld, server: MemoryServer, rng: random.Random, since_s: float
) -> float:
    """Return a period that covers the last few writes."""
    writes = (write for each in server.databases.values() for write in each.unreplicated)
    ages_s = {world.now_s() - each.at_s + ROUNDING_S for each in writes if each.at_s > since_s}
    if not (recent_s := sorted(each for each in ages_s if each <= LOSS_S_MAX)):
        raise NotPossible("there is no write to lose")
    return rng.choice(recent_s[:LOST_WRITES_MAX])


def _evict(
    world: SimulatedWorld, server: MemoryServer, rng: random.Random, *, volatile: bool
) -> FaultHandle:
    if not (keys := [key for _, key in server.keys(b"*", volatile=volatile)]):
        raise NotPossible("there is no key to evict")
    command = world.supervisor.redis and world.supervisor.redis.command
    in_use = [key for key in keys if command and key in command.keys]
    key = rng.choice(in_use if in_use and rng.random() < AIMED_SHARE else keys)
    world.evict(re.sub(rb"[*?[\]\\]", rb"\\\g<0>", key), volatile=volatile, server=server.name)
    return FaultHandle(world.events[-1].text)
