"""Plans whose trial keeps one node away for many minutes, under a load that leaves markers.

`--tombstone-bytes-max` and the memory limit are so small that these minutes stand for days.
"""

import random
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any, Final

from chaos._selftest.availability import long_absence
from chaos._selftest.availability.long_absence import SPAN_S
from chaos._selftest.swarm.trials.absence import ISOLATE, TIMEOUT_S, WAYS, absent, spare_node
from chaos._selftest.swarm.trials.weaker_levels import compare_levels
from chaos.clients.hypercache import Client
from chaos.clients.loading_twice import load_twice
from chaos.clients.redis.link import ErrorReply
from chaos.history.memory_samples import MemorySample
from chaos.history.result import FailedCall
from chaos.history.violation import LONG_ABSENCE, Violation
from chaos.world import World
from cluster.client import Cache
from cluster.client.limiting import RateLimit
from cluster.errors import ClusterError, Unavailable

ABSENCE: Final = "long_absence"

COMMON_OPTIONS: Final[dict[str, Any]] = {
    "tombstone_max_bytes": 16 << 10,
    "value_max_bytes": 4096,
    "probe_interval_s": 1.0,
    "probe_timeout_s": 0.5,
    "sync_interval_s": 10.0,
}
"""The timers are the usual ones, since shorter ones would take most of the time of a run."""
LIMIT_BYTES: Final = 512 << 10
TOMBSTONE_TTL_S: Final = 610
"""The shortest time for which nodes without a limit can be told to keep tombstones."""
MEMORY_OPTIONS: Final[dict[str, dict[str, Any]]] = {
    "lfu": {"eviction": "lfu", "memory_max_bytes": LIMIT_BYTES},
    "none": {"eviction": "none", "memory_max_bytes": LIMIT_BYTES},
    "no limit": {"hint_ttl_s": 2.0, "tombstone_ttl_ms": TOMBSTONE_TTL_S * 1000},
}

ROUND_S: Final = 5.0
"""Seconds between two rounds of the load. Each has one call of every kind, on a new key."""
TTL_S: Final = 20.0
RESULT: Final = "r" * 200
DATABASE: Final = 16
ROWS: Final = 5
"""The ordered database, and its number of keys."""

FIRST_LOOK_S: Final = 400.0 + 2 * SPAN_S
LAST_LOOK_S: Final = 900.0 + 2 * SPAN_S
"""Memory has to be level at some look between these times: markers have to pile up first, and a
purge takes up to six minutes. Without a limit, both come `TOMBSTONE_TTL_S` later."""
LOOK_EVERY_S: Final = 50.0
BACK_S: Final = 60.0
"""Seconds within which the node has to serve again."""
RELAPSE_KEYS: Final = 300
RELAPSE_S: Final = 90.0
"""So many deletes make an absent node void within this time."""
NEEDED_S: Final = 20.0
"""Seconds within which a healthy void node has to return once the others need it."""
KEYS: Final = 10
"""Keys that are deleted during the absence, and as many that are kept."""


def absence_options(rng: random.Random) -> dict[str, Any]:
    """Draw the options of such a plan."""
    return COMMON_OPTIONS | rng.choice(list(MEMORY_OPTIONS.values()))


class LongAbsence:
    """The trial of such a plan. The usual checkers judge the keys that it keeps and deletes."""

    def __init__(self, world: World, rng: random.Random) -> None:
        self._world: Final = world
        self._rng: Final = rng
        self._failed: Final = list[FailedCall]()
        self._redis_client: Final = world.new_client()

    async def judge(self, *, has_limit: bool, way: str = "") -> None:
        """Play the trial on a healthy cluster; without a `way`, draw how the node goes away."""
        world = self._world
        rng = self._rng
        node = await spare_node(world, rng)
        if node is None:
            return
        doomed = [f"doomed-{number}" for number in range(KEYS)]
        kept = [f"kept-{number}" for number in range(KEYS)]
        seen = [f"seen-{number}" for number in range(KEYS)]
        async with (
            world.client(timeout_s=TIMEOUT_S) as client,
            world.cache(timeout=TIMEOUT_S) as reader,
        ):
            await client.set_many(_values(client, doomed + kept), level="ALL")
            await reader.set_many(dict.fromkeys(seen, RESULT))
            async with absent(world, node, way or rng.choice(WAYS)):
                await client.delete_many(doomed)
                await client.set_many(_values(client, kept[::2]))
                await client.cache.delete_many(seen)
                await self._work_without(node, client.cache, 0 if has_limit else TOMBSTONE_TTL_S)
                await compare_levels(world, reader, seen)
            await self._demand_return(node, client, doomed + kept)
            if not world.violations:
                await self.relapse(node, client.cache)

    async def relapse(self, node: str, cache: Cache) -> None:
        """Make a node void again, and demand that a second fault ends its backoff."""
        world = self._world
        async with absent(world, node, ISOLATE):
            await cache.delete_many([f"relapse-{number}" for number in range(RELAPSE_KEYS)])
            await world.sleep(RELAPSE_S)
        await world.sleep(BACK_S)
        members = (await world.ask(node, "ring"))["nodes"]
        others = [each["id"] for each in members if each["id"] != node]
        one, other = self._rng.sample([each for each in others if each in world.up()], 2)
        fault = world.partition(one, other)
        await world.sleep(NEEDED_S)
        members = (await world.ask(node, "ring"))["nodes"]
        if any(each["void"] for each in members if each["id"] == node):
            text = f"{node} is healthy but still void, {NEEDED_S:g} s after {one} has lost {other}."
            world.found([Violation(LONG_ABSENCE, text, at_s=world.now_s(), nodes=(node,))])
        fault.stop()
        await world.settle(idle_s=0.0)

    async def _work_without(self, away: str, cache: Cache, tombstone_ttl_s: float) -> None:
        """Play the load until memory is level. Report it if a call fails or the time is up."""
        world = self._world
        since_s = self._world.now_s()
        next_look_s = since_s + tombstone_ttl_s + FIRST_LOOK_S
        number = 0
        while not self._failed:
            await self._play_round(away, cache, number)
            number += 1
            await world.sleep(ROUND_S)
            if world.now_s() < next_look_s:
                continue
            next_look_s += LOOK_EVERY_S
            growing = long_absence.check_memory(self._samples(away, since_s))
            if not growing or world.now_s() >= since_s + tombstone_ttl_s + LAST_LOOK_S:
                world.found(growing)
                break
        world.found(long_absence.check_calls(away, since_s, self._failed))

    def _samples(self, away: str, since_s: float) -> list[MemorySample]:
        samples = self._world.memory_samples
        return [each for each in samples if each.at_s >= since_s and each.node != away]

    async def _play_round(self, away: str, cache: Cache, number: int) -> None:
        calls: dict[str, Callable[[Cache, str], Awaitable[object]]] = {
            "a cached function": partial(load_twice, result=RESULT, ttl_s=TTL_S),
            "a rate limit": _hit,
            "a lock": _take_lock,
            "a delete": _write_and_delete,
        }
        for place, (what, call) in enumerate(calls.items()):
            await self._attempt(what, call(cache, f"steady-{number}-{place}"))
        if self._world.has_redis:
            await self._attempt("an ordered database", self._write_row(away, number))

    async def _attempt(self, what: str, call: Awaitable[object]) -> None:
        began_s = self._world.now_s()
        try:
            await call
        except ClusterError as error:
            self._failed.append(FailedCall(began_s, f"{what} failed: {error}", chain=0))

    async def _write_row(self, away: str, number: int) -> None:
        world = self._world
        async with world.redis_link(self._redis_client) as link:
            await link.open(self._rng.choice([node for node in world.up() if node != away]))
            for command in (("SELECT", DATABASE), ("SET", f"row-{number % ROWS}", number)):
                (answer,) = await link.ask([command], 2 * TIMEOUT_S)
                if isinstance(answer, ErrorReply):
                    raise Unavailable(answer.text)

    async def _demand_return(self, node: str, client: Client, keys: list[str]) -> None:
        """Report a node that does not serve again by itself; then read the keys from all owners."""
        world = self._world
        until_s = world.now_s() + BACK_S
        while True:
            try:
                await client.get_many(keys, level="ALL")
                reason = (await world.status(node))["reason"]
            except ClusterError as error:
                reason = str(error)
            if not reason:
                break
            if world.now_s() >= until_s:
                text = f"{node} does not serve {BACK_S:g} s after its return: {reason}"
                world.found([Violation(LONG_ABSENCE, text, at_s=world.now_s(), nodes=(node,))])
                return
            await world.sleep(1.0)
        await world.settle(idle_s=0.0)


def _values(client: Client, keys: list[str]) -> dict[str, str]:
    return {key: client.new_value() for key in keys}


async def _hit(cache: Cache, name: str) -> None:
    await RateLimit(cache, name, 1, TTL_S, strict=True).hit()


async def _take_lock(cache: Cache, name: str) -> None:
    async with cache.lock(name, TTL_S):
        pass


async def _write_and_delete(cache: Cache, key: str) -> None:
    await cache.set(key, RESULT)
    await cache.delete(key)
