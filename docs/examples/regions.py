"""Prints the latency of calls in a cluster that spans three regions."""

from collections.abc import Awaitable, Callable

import trio

from chaos.world import World

NODES = 3


async def measure(name: str, call: Callable[[str], Awaitable[object]]) -> None:
    """Make a call for each of 20 keys, and print the shortest and longest time."""
    times = []
    for number in range(20):
        began = trio.current_time()
        await call(f"key:{number}")
        times.append(round(1000 * (trio.current_time() - began), -1))
    print(f"{name}: {min(times):.0f} to {max(times):.0f} ms")


async def scenario(world: World) -> None:
    """The client is next to n1. The one-way delays are 10 ms to n2, and 40 ms to n3."""
    world.delay(["c*", "n1"], "n2", 10, 10, both=True)
    world.delay(["c*", "n1", "n2"], "n3", 40, 40, both=True)
    async with world.cache(direct=True) as cache:
        await world.sleep(1)
        await measure("set", lambda key: cache.set(key, "tea"))
        await measure("get", cache.get)
        await measure("get at ONE", lambda key: cache.get(key, consistency="ONE"))
        await measure("first incr", lambda key: cache.incr(f"{key}:views"))
        await measure("next incr", lambda key: cache.incr(f"{key}:views"))
        await world.crash("n2")
        await world.sleep(1)
        await measure("set without n2", lambda key: cache.set(key, "milk"))
