"""Plans in which tombstones fill nodes that have a memory limit.

Nodes that evict replace tombstones by watermarks, and all nodes with a limit purge them early.
Neither may bring a value back. A node that ends takes its last evictions with it, so the usual
checkers get plain writes only with `--eviction none`. `Deletes` judges keys of its own instead:
each is written once and deleted once.
"""

import itertools
import math
import random
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Any, Final

import attrs
import trio

from chaos._selftest.swarm.plan import Plan
from chaos.clients.workload import ATOMIC_KINDS
from chaos.history.violation import DURABILITY, LIVENESS, NO_RESURRECTION, Violation
from chaos.world import World
from cluster.client import Cache, Consistency
from cluster.environment import random_stream
from cluster.errors import ClusterError

DELETES: Final = "deletes"

LIMITS: Final = {"lfu": 70_000, "none": 200_000}
"""`--memory-max` by `--eviction`. Nodes that cannot evict get full only in the last phase."""

STATE_MIX: Final = {"get": 2} | dict.fromkeys((*ATOMIC_KINDS, "touch", "expire"), 1)
"""Calls that write only state, which no node may evict."""

VALUE: Final = "." * 100
WRITERS: Final = 2
LIFE_S: Final = (0.1, 4.0)
"""Bounds of the time from a write to its delete, so that faults begin in between."""
WRITE_PAUSE_S: Final = 0.2
REGISTER_SHARE: Final = 0.25

FLOOD_KEYS: Final = 30
FLOOD_PAUSE_S: Final = 0.2
"""So many absent keys are deleted at a time, so often."""

MOVES_FACTOR: Final = 10
"""How much faster replicas move. At the slowest rate of other plans, the tombstones of this flood
alone would take 40 s, which is more than a ring change is given."""

LAST_KEYS: Final = 10
"""Keys that are deleted, and as many that are kept, while a node is away in the last phase."""
AWAY_S: Final = (3.0, 3.0, 130.0)
"""How long it is away: briefly, or until the others could have purged without it."""
NOTICED_S: Final = 30.0
BACK_S: Final = 12.0
ROOM_WITHIN_S: Final = 400.0
ROOM_PAUSE_S: Final = 20.0
ROOM_SHARE: Final = 3
"""A third of the limit has to be free for values so long after the last delete. Nodes that do
not evict must each have another third free beside these values."""
ROOM_VALUE: Final = "." * 850
ROOM_RECORD_BYTES: Final = 1_000
ROUGH_TOMBSTONE_BYTES: Final = 100
USUAL_REPLICAS: Final = 3
RESTART_SHARE: Final = 0.5


def deleting_loads(rng: random.Random, options: dict[str, Any]) -> list[dict[str, Any]]:
    """Draw the recorded clients of such a plan. Set the memory limit in `options`."""
    options["eviction"] = rng.choice(("lfu", "lfu", "none"))
    options["memory_max_bytes"] = LIMITS[options["eviction"]]
    options["tombstone_max_bytes"] = rng.choice((0, 10_000))
    options["value_max_bytes"] = 1024
    if rate := options.get("rebalance_rate"):
        options["rebalance_rate"] = rate * MOVES_FACTOR
    return loads_beside_limit(may_evict=options["eviction"] == "lfu")


def loads_beside_limit(*, may_evict: bool) -> list[dict[str, Any]]:
    """Return recorded clients that write no value which nodes could evict."""
    writes = {} if may_evict else {"set": 3}
    load = {
        "clients": 3,
        "keys": 20,
        "rate": 40,
        "mix": {"get": 3, "delete": 2} | writes,
        "levels": ("QUORUM",),
    }
    state = {"clients": 3, "keys": 4, "rate": 15, "mix": STATE_MIX, "levels": ("LINEARIZABLE",)}
    return [load, state, {"lock": "token", "clients": 2, "rate": 4}]


@attrs.frozen
class _Deleted:
    """When the acknowledged write of a key began, and when its delete was acknowledged."""

    written_s: float
    deleted_s: float


class Deletes:
    """Clients that write keys and delete them, beside a flood of deletes of absent keys."""

    def __init__(self, world: World, plan: Plan) -> None:
        self._world: Final = world
        self._plan: Final = plan
        self._rng: Final = random_stream(plan.seed, DELETES)
        self._evicts: Final = plan.options["eviction"] == "lfu"
        self._numbers: Final = itertools.count()
        self._deleted: Final[dict[str, _Deleted]] = {}
        self._returned_s: Final[dict[str, float]] = {}
        """When a read first found a deleted key."""

    async def run(self) -> None:
        """Write and delete until cancelled."""
        async with trio.open_nursery() as nursery:
            for number in range(WRITERS):
                nursery.start_soon(self._process, self._world.new_client(), number == 0)

    async def judge(self) -> None:
        """Play the last phase on a healthy cluster, and report the keys that have returned."""
        world = self._world
        try:
            async with world.client(timeout_s=5.0) as client:
                await self._look_for_deleted(client.cache, list(self._deleted))
                if world.up() == list(world.states) and not self._has_ring_changed:
                    await self._outlast_a_node(client.cache)
                    await self._demand_room(client.cache)
                    await self._look_for_deleted(client.cache, list(self._deleted))
        except ClusterError as error:
            self._report(LIVENESS, "", f"a call fails after the deletes: {error}")
        for key, at_s in self._returned_s.items():
            if not self._may_be_lost(self._deleted[key]):
                deleted_s = self._deleted[key].deleted_s
                text = f"{key} was deleted at {deleted_s:.3f} s, and read at {at_s:.3f} s"
                self._report(NO_RESURRECTION, key, text)
                return

    @property
    def _has_ring_changed(self) -> bool:
        """Whether the cluster may be too small by now to do without a node."""
        return any(step.method == "change" for step in self._plan.steps)

    def _may_be_lost(self, one: _Deleted) -> bool:
        """Whether a power cut may have lost writes between this key's write and its delete."""
        doubts = self._world.doubts()
        return any(one.deleted_s > each.from_s and one.written_s < each.until_s for each in doubts)

    def _report(self, violated: str, key: str, text: str) -> None:
        self._world.found([Violation(violated, text, key, self._world.now_s())])

    # ------------------------------------------------------------------ during the faults

    async def _process(self, name: str, floods: bool) -> None:
        connecting = self._world.client(name=name, timeout_s=1.0, patience_s=math.inf)
        async with connecting as client, trio.open_nursery() as nursery:
            if floods and self._evicts:
                nursery.start_soon(self._flood, client.cache, math.inf)
            while True:
                await trio.sleep(self._rng.expovariate(1 / WRITE_PAUSE_S))
                nursery.start_soon(self._write_and_delete, client.cache)

    async def _write_and_delete(self, cache: Cache) -> None:
        rng = self._rng
        key = f"deleted-{next(self._numbers)}"
        level = Consistency.LINEARIZABLE if rng.random() < REGISTER_SHARE else Consistency.QUORUM
        written_s = self._world.now_s()
        with suppress(ClusterError):  # a key is judged only if both calls have succeeded
            await cache.set(key, VALUE, consistency=level)
            await trio.sleep(rng.uniform(*LIFE_S))
            await cache.delete(key)
            self._deleted[key] = _Deleted(written_s, self._world.now_s())
            await trio.sleep(rng.uniform(*LIFE_S))
            await self._look_for_deleted(cache, [key])

    async def _flood(self, cache: Cache, batches: float) -> None:
        while batches > 0:
            batches -= 1
            keys = [f"absent-{next(self._numbers)}" for _ in range(FLOOD_KEYS)]
            with suppress(ClusterError):  # faults may be in the way, and nodes may be full
                await cache.delete_many(keys)
            await trio.sleep(FLOOD_PAUSE_S)

    async def _look_for_deleted(self, cache: Cache, keys: list[str]) -> None:
        began_s = self._world.now_s()
        for key in await cache.get_many(keys):
            self._returned_s.setdefault(str(key), began_s)

    # ------------------------------------------------------------------ the last phase

    async def _outlast_a_node(self, cache: Cache) -> None:
        """Delete keys while a node is away, and fill the others with tombstones.

        After its return, look for the deleted keys. If nodes do not evict, also demand the keys
        that were written meanwhile.
        """
        world = self._world
        rng = self._rng
        doomed = {f"doomed-{number}": VALUE for number in range(LAST_KEYS)}
        kept = {f"kept-{number}": VALUE for number in range(LAST_KEYS)}
        written_s = world.now_s()
        await cache.set_many(doomed, consistency="ALL")
        node = rng.choice(world.up())
        away_s = rng.choice(AWAY_S)
        cut = world.isolate(node)
        await self._insist(partial(cache.set_many, kept))
        await self._insist(partial(cache.delete_many, doomed))
        self._deleted.update(dict.fromkeys(doomed, _Deleted(written_s, world.now_s())))
        tombstones_per_node = self._plan.options["memory_max_bytes"] / ROUGH_TOMBSTONE_BYTES
        tombstones = tombstones_per_node * len(world.up()) / USUAL_REPLICAS
        await self._flood(cache, tombstones / FLOOD_KEYS)
        await world.sleep(away_s)
        restarts = world.has_disks and rng.random() < RESTART_SHARE
        if restarts:
            await world.crash(node)
        cut.stop()
        if restarts:
            await world.restart(node)
        await world.sleep(BACK_S)
        await self._insist(partial(self._look_for_deleted, cache, list(doomed)))
        if self._evicts:
            return
        found = await cache.get_many(kept)
        if lost := sorted(kept.keys() - found):
            self._report(DURABILITY, lost[0], f"{lost[0]} is lost, though nodes may not evict")

    async def _insist(self, call: Callable[[], Awaitable[object]]) -> None:
        """Repeat a call until client and nodes have noticed which node is away."""
        until_s = self._world.now_s() + NOTICED_S
        while self._world.now_s() < until_s:
            with suppress(ClusterError):
                await call()
                return
            await self._world.sleep(FLOOD_PAUSE_S)
        await call()

    async def _demand_room(self, cache: Cache) -> None:
        count = self._plan.options["memory_max_bytes"] // ROOM_SHARE // ROOM_RECORD_BYTES
        values = {f"room-{number}": ROOM_VALUE for number in range(count)}
        until_s = self._world.now_s() + ROOM_WITHIN_S
        while fault := await self._why_not_kept(cache, values):
            if self._world.now_s() > until_s:
                self._report(LIVENESS, "", f"the memory of deleted keys was not freed: {fault}")
                return
            await self._world.sleep(ROOM_PAUSE_S)

    async def _why_not_kept(self, cache: Cache, values: dict[str, str]) -> str:
        """Write the values, and return what shows a lack of room; empty if nothing does."""
        try:
            await cache.set_many(values)
        except ClusterError as error:
            return str(error)
        await self._world.sleep(1.0)
        kept = len(await cache.get_many(values))
        if kept < len(values):
            return f"{kept} of {len(values)} values are kept"
        return "" if self._evicts else await self._why_full()

    async def _why_full(self) -> str:
        """Name a node without room. A majority may keep the values while it is still purging."""
        for node in self._world.up():
            metrics = (await self._world.ask(node, "stats"))["metrics"]
            (series,) = metrics["hypercache_dist_memory_bytes"]["series"]
            if series["value"] > self._plan.options["memory_max_bytes"] * (1 - 1 / ROOM_SHARE):
                return f"{node} still holds {series['value']} bytes"
        return ""
