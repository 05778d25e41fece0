"""Plays the step `late_renewals`: sessions expire while a cut-off node tries to prolong them.

That node alone may hold the longer expiry. Another client finds the sessions expired, or deletes
them. Then the node returns, and the final reads show whether a session has come back with it. A
steady load hardly ever gets there, since its next write of the key covers the late renewal.
"""

import random
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AsyncExitStack, suppress
from functools import partial
from typing import Final

import trio

from chaos.clients.hypercache import Client
from chaos.clients.recorder import ATOMIC
from chaos.world import World
from cluster.errors import ClusterError

KEYS: Final = tuple(f"sliding{number}" for number in range(1, 13))
TTL_S: Final = 0.6
RENEWED_TTL_S: Final = 600.0
TIMEOUT_S: Final = 0.6
DURATION_S_MAX: Final = 4.0


async def play_late_renewals(world: World, node: str, rng: random.Random) -> None:
    """Write the sessions, cut the node off, renew them, and look at them after their expiry."""
    user_name = world.new_client()
    other_name = world.new_client()
    connect = partial(world.client, timeout_s=TIMEOUT_S, patience_s=TIMEOUT_S)
    # Other faults may keep the clients from connecting.
    with trio.move_on_after(DURATION_S_MAX), suppress(ClusterError):
        async with AsyncExitStack() as stack:
            stack.callback(world.partition(other_name, node).stop)
            user = await stack.enter_async_context(connect(name=user_name))
            other = await stack.enter_async_context(connect(name=other_name))
            await _together([partial(_write, user, key, rng) for key in KEYS])
            stack.callback(world.cut(node, "n*").stop)
            await _together([partial(_renew, user, key, rng) for key in KEYS])
            await world.sleep(TTL_S + min(world.clocks_apart_s, 1.0))
            await _together([partial(_look, other, key, rng) for key in KEYS])


async def _together(calls: Sequence[Callable[[], Awaitable[None]]]) -> None:
    async def attempt(call: Callable[[], Awaitable[None]]) -> None:
        with suppress(ClusterError):  # the history has the operation and its error
            await call()

    async with trio.open_nursery() as nursery:
        for call in calls:
            nursery.start_soon(attempt, call)


async def _write(client: Client, key: str, rng: random.Random) -> None:
    await client.set(key, client.new_value(), TTL_S, level=rng.choice((ATOMIC, ATOMIC, "QUORUM")))


async def _renew(client: Client, key: str, rng: random.Random) -> None:
    match rng.choice(("expire", "persist", "touch", "replace")):
        case "expire":
            await client.expire(key, RENEWED_TTL_S, level=ATOMIC)
        case "persist":
            await client.expire(key, None, level=ATOMIC)
        case "touch":
            await client.touch(key, RENEWED_TTL_S, level=rng.choice((ATOMIC, "QUORUM")))
        case _:
            await client.replace(key, client.new_value(), RENEWED_TTL_S, expected=client.seen(key))


async def _look(client: Client, key: str, rng: random.Random) -> None:
    level = rng.choice((ATOMIC, "QUORUM"))
    match rng.choice(("get", "get", "expire", "replace", "delete")):
        case "get":
            await client.get(key, level=level)
        case "expire":
            await client.expire(key, RENEWED_TTL_S, level=level)
        case "replace":
            await client.replace(key, client.new_value())
        case _:
            await client.delete(key, level=level)
