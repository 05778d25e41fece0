"""Checks that no Redis command waits for an owner that its node cannot reach.

A machine that falls silent closes no connection. So each part of a node that chooses among owners
has to follow the failure detector, or its first request to that machine waits until the deadline.
That is why no command is repeated here.
"""

from typing import Final

from chaos.clients.redis.link import Command, ErrorReply, RedisLink
from chaos.history.violation import LIVENESS, Violation
from chaos.world import World
from cluster.errors import ClusterError

ANSWER_S: Final = 0.9
"""Seconds that a command may take: less than a client needs to notice a silent node by itself."""
KEYS_TRIED_MAX: Final = 200
"""Keys to try in search of one whose first owner is the absent node."""
NODES_MAX: Final = 3
"""Most nodes whose port is tried."""


async def demand_commands_without(world: World, away: str) -> None:
    """Report a command that fails or waits at a node which reaches all members but one.

    No other fault may be left, and the other nodes have to be a majority of the owners of each key.
    """
    nodes = [node for node in world.up() if await _misses_only(world, node, away)]
    key = await _key_of(world, nodes[0], away) if nodes else None
    if key is None:
        world.event("phase", f"no ready node misses only {away}, or that owns no keys")
        return
    for node in nodes[:NODES_MAX]:
        async with world.redis_link(world.new_client()) as link:
            fault = await _fault_at(node, link, key)
        if fault:
            text = f"{node} knows that {away} is away, and reaches all others, but {fault}"
            world.found([Violation(LIVENESS, text, key, world.now_s(), nodes=(node,))])


async def _misses_only(world: World, node: str, away: str) -> bool:
    """Whether a node is ready, and reaches all members but this one."""
    members = (await world.ask(node, "members"))["members"]
    absent = [each["id"] for each in members if each["state"] != "alive"]
    return absent == [away] and bool((await world.ask(node, "status"))["ready"])


async def _key_of(world: World, node: str, owner: str) -> str | None:
    """Return an unused key with this first owner, by the ring of a node."""
    for number in range(KEYS_TRIED_MAX):
        key = f"absent-{number}"
        if (await world.ask(node, "ring", key=key))["owners"][0] == owner:
            return key
    return None


async def _fault_at(node: str, link: RedisLink, key: str) -> str:
    """Describe the first command that fails at a node; empty if all succeed."""
    commands: list[Command] = [
        ["DEL", key],
        ["SET", key, 1, "NX"],
        ["EVAL", "return redis.call('incr', KEYS[1])", 1, key],
        ["SET", key, 3],
        ["GET", key],
    ]
    for command in commands:
        try:
            await link.open(node)
            (answer,) = await link.ask([command], ANSWER_S)
        except ClusterError as error:
            return f"{command[0]} failed: {error}"
        if isinstance(answer, ErrorReply):
            return f"{command[0]} returned {answer.text}"
    return ""
