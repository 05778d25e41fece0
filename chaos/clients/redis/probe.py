"""Tries each feature of a Redis port at rest.

Under faults any command may fail, so a port that fails or hangs always would pass otherwise.
"""

from typing import Any, Final

from chaos.clients.redis.link import Command, RedisLink
from chaos.clients.redis.stream import RESP_PORT
from chaos.clients.redis.subscriber import subscribe
from cluster.errors import ClusterError

TIMEOUT_S: Final = 5.0


def key_of(node: str) -> str:
    """Return the key and channel that are used at a node."""
    return f"probe-redis-{node}"


async def fault_at(node: str, link: RedisLink, subscriber: RedisLink, is_simulated: bool) -> str:
    """Return the first wrong answer of a node, or an empty text; both links are closed again."""
    key = key_of(node)
    script = "return redis.call('incr', KEYS[1])"
    dialogue: list[tuple[Command, Any]] = [
        (["SET", key, 1], "OK"),
        (["INCR", key], 2),
        (["WATCH", key], "OK"),
        (["MULTI"], "OK"),
        (["INCR", key], "QUEUED"),
        (["PUBLISH", key, "news"], "QUEUED"),
        (["EXEC"], [3, 1]),
        (["EVAL", script, 1, key], 4),
        (["GET", key], "4"),
    ]
    if is_simulated:  # on real nodes, the name and the answer depend on their options
        master: Command = ["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster"]
        dialogue.append((master, [node, str(RESP_PORT)]))
    try:
        await link.open(node)
        await subscriber.open(node)
        await subscribe(subscriber, "SUBSCRIBE", key, TIMEOUT_S)
        answers = await link.ask([command for command, _ in dialogue], TIMEOUT_S)
        for (command, wanted), answer in zip(dialogue, answers, strict=True):
            if answer != wanted:
                return f"{command[0]} returned {answer!r}, not {wanted!r}"
        (heard,) = await subscriber.ask([["PING"]], TIMEOUT_S)
    except ClusterError as error:
        return str(error)
    finally:
        await link.close()
        await subscriber.close()
    return "" if heard == ["message", key, "news"] else f"a subscriber got {heard!r} for a message"
