"""Checks that no Redis command waits for an owner that its node cannot reach.

A host that fails silently does not close its connections. Any code that chooses among owners must
therefore consult the failure detector, or its first request to that host waits until the deadline.
Commands are never retried here, because a retry would hide that wait.
"""

from typing import Final

from chaos.clients.redis.link import Command, ErrorReply, RedisLink
from chaos.history.violation import LIVENESS, Violation
from chaos.world import World
from cluster.errors import ClusterError

ANSWER_S: Final = 0.9
"""Seconds allowed per command. This is less than a client needs to detect a silent node itself."""
KEYS_TRIED_MAX: Final = 200
"""Maximum number of keys to try when looking for one whose primary is the absent node."""
NODES_MAX: Final = 3
"""Maximum number of nodes to check."""


async def demand_commands_without(world: World, away: str) -> None:
    """Report a violation if a command fails or times out while the node `away` is unreachable.

    Commands are sent to ready nodes that can reach every member except `away`. No other fault may
    be active, and the remaining nodes must include a quorum for every key.
    """
    nodes = [node for node in world.up() if await _misses_only(world, node, away)]
    key = await _key_of(world, nodes[0], away) if nodes else None
    if key is None:
        world.event("phase", f"no ready node misses only {away}, or that owns no keys")
        return
    for node in nodes[:NODES_MAX]:
        async with world.redis_link(world.new_client()) as link:
            fault = await _first_failure(node, link, key)
        if fault:
            text = f"{node} knows that {away} is away, and reaches all others, but {fault}"
            world.found([Violation(LIVENESS, text, key, world.now_s(), nodes=(node,))])


async def _misses_only(world: World, node: str, away: str) -> bool:
    """Whether a node is ready, and `away` is the only member that it does not see as alive."""
    members = (await world.ask(node, "members"))["members"]
    absent = [each["id"] for each in members if each["state"] != "alive"]
    return absent == [away] and bool((await world.local_status(node))["ready"])


async def _key_of(world: World, node: str, owner: str) -> str | None:
    """Return a key whose primary is `owner` in the ring at `node`, or None if none is found."""
    for number in range(KEYS_TRIED_MAX):
        key = f"absent-{number}"
        if (await world.ask(node, "ring", key=key))["owners"][0] == owner:
            return key
    return None


async def _first_failure(node: str, link: RedisLink, key: str) -> str:
    """Describe the first command that fails at a node, or return "" if all succeed."""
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
