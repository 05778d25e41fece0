"""Plans in which pages that no client reads fill nodes that evict.

Pages and state are written under all faults. In the trial, popular pages first displace all that
may be evicted. Unread pages then come beside sessions that are read all the time, followed by a
flood of small values or of deduplication keys, and by pages in a database of `--resp-evict`.
Finally a node goes away, and a client reads evicted pages.
"""

import itertools
import math
import random
from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from functools import partial
from typing import Any, Final

import trio

from chaos._selftest.availability import popular_keys, refused_registers
from chaos._selftest.swarm.trials.absence import TIMEOUT_S, WAYS, absent, spare_node
from chaos._selftest.swarm.trials.state import StateLoad, connected
from chaos._selftest.swarm.trials.state_calls import REDIS
from chaos._selftest.swarm.trials.weaker_levels import compare_levels
from chaos.history.violation import STATE_IS_KEPT, Violation
from chaos.world import World
from cluster.client import Cache, Consistency
from cluster.client.caching import cached
from cluster.errors import ClusterError, StoreFull

FULL_CACHE: Final = "full_cache"

LIMIT_BYTES: Final = 1 << 20
PAGE: Final = "p" * 8_000
PAGE_TTL_S: Final = 60.0
PAGES_OF_A_NODE: Final = LIMIT_BYTES // len(PAGE)
VALUE_MAX_BYTES: Final = 16 << 10
TOMBSTONE_MAX_BYTES: Final = (0, 32 << 20)
"""With the first, markers count for the limit, so that nodes replace them by watermarks."""
CACHE_DATABASES: Final = ((), (1,), (0, 1), tuple(range(16)))
PAGE_MOVES_FACTOR: Final = 1_000
"""How much faster replicas move: pages have that many times the bytes of the keys of other
plans."""

BATCH_PAGES: Final = 8
BATCH_PAUSE_S: Final = 0.25
"""During the faults, so many pages are written at a time, and so often once a node is full."""

SESSIONS: Final = [f"session:{number}" for number in range(12)]
SESSION: Final = "s" * 200
LEVELS: Final = (Consistency.ONE, Consistency.QUORUM, Consistency.ALL)
"""Sessions are read at one of these."""
FIRST_READS: Final = 30
"""Reads of each session before the first page of the trial; one more follows each page."""
TURNOVER: Final = 1.5
"""The pages of the trial would fill the cluster so many times."""
POPULAR_READS: Final = 12
"""So many reads make a page more popular than any key that is written as state."""
PAGE_PAUSE_S: Final = 0.02
OLD_PAGES: Final = [f"old-page:{number}" for number in range(10)]
"""Pages that the reader at `ONE` writes first, so that they are evicted."""

FLOOD: Final = "flood:"
SMALL_VALUE: Final = "v" * 129
"""So short that evicting it frees little more than its marker takes."""
SEEN: Final = "seen:"
PROTECTED_BYTES_MIN: Final = LIMIT_BYTES * 3 // 4
"""A deduplication key may be refused if state takes this much at a node."""
FLOOD_TTL_S: Final = 14 * 24 * 3600
FLOOD_KEY_DIGITS: Final = 1_000
"""Its keys are long, so that few calls fill the memory."""
FLOOD_OF_A_NODE: Final = LIMIT_BYTES // FLOOD_KEY_DIGITS
"""So many of its values take more than the memory of a node."""
FLOOD_BATCH: Final = 10
"""Values that are stored at a time, unless the nodes of a plan take only a few requests at once."""
FLOOD_REFUSALS: Final = 2
"""It ends when so many of its batches were refused."""
PURGED_S: Final = 600.0
PURGE_LOOK_S: Final = 20.0
"""Seconds after the flood within which new registers have room again, and between two attempts."""


def full_options(rng: random.Random) -> dict[str, Any]:
    """Draw the options of such a plan."""
    return {
        "eviction": "lfu",
        "memory_max_bytes": LIMIT_BYTES,
        "tombstone_max_bytes": rng.choice(TOMBSTONE_MAX_BYTES),
        "value_max_bytes": VALUE_MAX_BYTES,
        "resp_evict": rng.choice(CACHE_DATABASES),
    }


class FullCache:
    """The clients of such a plan."""

    def __init__(
        self,
        world: World,
        rng: random.Random,
        tombstone_max_bytes: int,
        sites: Collection[str] = (),
    ) -> None:
        self._world: Final = world
        self._flood_batch: Final = 1 if "replicator_takes_few_requests" in sites else FLOOD_BATCH
        self._tombstone_max_bytes: Final = tombstone_max_bytes
        self._rng: Final = rng
        self._pages: Final = (f"page:{number}" for number in itertools.count())
        self._state: Final = StateLoad(world)

    async def run(self) -> None:
        """Write pages and state until cancelled."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._state.run)
            await self._write_pages()

    async def _write_pages(self) -> None:
        world = self._world
        name = world.new_client()
        async with world.client(name=name, timeout_s=1.0, patience_s=math.inf) as client:
            for written in itertools.count(step=BATCH_PAGES):
                pages = dict.fromkeys(itertools.islice(self._pages, BATCH_PAGES), PAGE)
                with suppress(ClusterError):  # faults may be in the way
                    await client.cache.set_many(pages, PAGE_TTL_S)
                await trio.sleep(PAGE_PAUSE_S if written < PAGES_OF_A_NODE else BATCH_PAUSE_S)

    async def judge(self) -> None:
        """Play the trial on a healthy cluster."""
        world = self._world
        rng = self._rng
        await self.demand_state()
        async with world.cache(timeout=TIMEOUT_S) as reader:
            await reader.set_many(dict.fromkeys(OLD_PAGES, PAGE))
            await self.demand_popular_keys(rng.choice(LEVELS), self.push_out_pages)
            flood = rng.choice((self.flood, self.flood_with_locks))
            await self.demand_popular_keys(rng.choice(LEVELS), flood)
            await self._demand_room(partial(self._add_pages, reader))
            await self.overfill_cache_database()
            await self._state.judge()
            if node := await spare_node(world, rng):
                async with absent(world, node, rng.choice(WAYS)):
                    await compare_levels(world, reader, OLD_PAGES)

    async def demand_state(self) -> None:
        """Write state, fill the memory with more popular pages, and report the state that goes."""
        world = self._world
        await self._state.write_each()
        pages = list(itertools.islice(self._pages, await self._pages_of_a_turnover()))
        async with world.cache(timeout=TIMEOUT_S) as cache:
            for batch in itertools.batched(pages, BATCH_PAGES, strict=False):
                await cache.set_many(dict.fromkeys(batch, PAGE))
                for _ in range(POPULAR_READS):
                    await cache.get_many(batch, consistency=Consistency.ONE)
                await world.sleep(BATCH_PAUSE_S)
            await cache.delete_many(pages)
        await self._state.judge()

    async def demand_popular_keys(
        self, level: Consistency, load: Callable[[Cache, Consistency], Awaitable[None]]
    ) -> None:
        """Let a load fill the memory, and report the sessions that it pushes out."""
        world = self._world
        if level is Consistency.ALL and world.up() != list(world.nodes):
            level = Consistency.QUORUM
        async with world.cache(timeout=TIMEOUT_S) as cache:
            await _make_sessions_popular(cache, level)
            await load(cache, level)
            lost = await _missing(cache, SESSIONS)
            unread = len([key for start in ("page:", FLOOD) async for key in cache.keys(start)])
        world.found(popular_keys.check(level.name, len(SESSIONS), lost, unread, world.now_s()))

    async def push_out_pages(self, cache: Cache, level: Consistency) -> None:
        """Read the sessions while a cached function replaces all pages."""
        world = self._world

        @cached(cache, ttl=PAGE_TTL_S, name="page:rendered", key=str)
        async def render(_key: str) -> str:
            return PAGE

        for key in itertools.islice(self._pages, await self._pages_of_a_turnover()):
            await render(key)
            await cache.get_many(SESSIONS, consistency=level)
            await world.sleep(PAGE_PAUSE_S)

    async def flood(self, cache: Cache, level: Consistency) -> None:
        """Read the sessions while small, evictable registers fill the whole memory."""
        await self._add_keys(cache, level, FLOOD, SMALL_VALUE, evictable=True)

    async def flood_with_locks(self, cache: Cache, level: Consistency) -> None:
        """Add deduplication keys until they are refused. All must stay, until they are deleted."""
        added = await self._add_keys(cache, level, SEEN, "1", evictable=None)
        if lost := await _missing(cache, added):
            text = f"{len(lost)} of {len(added)} deduplication keys are gone."
            self._world.found([Violation(STATE_IS_KEPT, text, lost[0], self._world.now_s())])
        for first in range(0, len(added), FLOOD_BATCH):
            await cache.delete_many(added[first : first + FLOOD_BATCH])

    async def _add_keys(
        self, cache: Cache, level: Consistency, prefix: str, value: str, evictable: bool | None
    ) -> list[str]:
        """Add more keys than fit, unless they are refused, and return those that were added."""
        count = round(FLOOD_OF_A_NODE * await self._nodes_for_each_replica())
        keys = (f"{prefix}{number:0{FLOOD_KEY_DIGITS}}" for number in itertools.count())
        added: list[str] = []
        refusals = 0

        async def add(key: str) -> None:
            await cache.add(key, value, FLOOD_TTL_S, evictable=evictable)
            added.append(key)

        for _ in range(count // self._flood_batch):
            try:
                async with trio.open_nursery() as nursery:
                    for key in itertools.islice(keys, self._flood_batch):
                        nursery.start_soon(add, key)
            except* StoreFull:
                refusals += 1
                await self._judge_refusal(cache)
            if refusals == FLOOD_REFUSALS:
                break
            await cache.get_many(SESSIONS, consistency=level)
            await self._world.sleep(PAGE_PAUSE_S)
        return added

    async def _judge_refusal(self, cache: Cache) -> None:
        """Demand that markers or state have used up their room, and that pages are still stored."""
        world = self._world
        statuses = [await world.local_status(node) for node in world.up()]
        counted = max(each["tombstone_bytes"] for each in statuses) - self._tombstone_max_bytes
        if max(each["protected_bytes"] for each in statuses) < PROTECTED_BYTES_MIN:
            world.found(refused_registers.check(counted, LIMIT_BYTES, world.now_s()))
        await cache.set(next(self._pages), PAGE, PAGE_TTL_S)

    async def overfill_cache_database(self) -> None:
        """Write more than fits into a declared database, by commands that otherwise write state."""
        world = self._world
        if not (world.has_redis and world.cache_databases):
            return
        calls = [call for call in REDIS.writes if "value" in call.name]
        async with connected(world, min(world.cache_databases)) as caller:
            for key in itertools.islice(self._pages, await self._pages_of_a_turnover()):
                call = self._rng.choice(calls)
                await self._demand_room(partial(call.send, caller, key, PAGE, FLOOD_TTL_S))
                await world.sleep(PAGE_PAUSE_S)

    async def _add_pages(self, cache: Cache) -> None:
        for key in itertools.islice(self._pages, FLOOD_BATCH):
            await cache.add(key, PAGE, PAGE_TTL_S, evictable=True)

    async def _demand_room(self, write: Callable[[], Awaitable[object]]) -> None:
        """Repeat a write of evictable registers until enough markers are purged for it.

        Raises:
            StoreFull: that takes too long.
        """
        world = self._world
        until_s = world.now_s() + PURGED_S
        while True:
            try:
                await write()
            except StoreFull:
                if world.now_s() >= until_s:
                    raise
                await world.sleep(PURGE_LOOK_S)
            else:
                return

    async def _pages_of_a_turnover(self) -> int:
        return round(TURNOVER * PAGES_OF_A_NODE * await self._nodes_for_each_replica())

    async def _nodes_for_each_replica(self) -> float:
        """How many times as much as one node the cluster holds."""
        world = self._world
        replicas = len((await world.ask(world.someone(), "ring", key="any"))["owners"])
        return len(world.up()) / replicas


async def _missing(cache: Cache, keys: Collection[str]) -> list[str]:
    found = await cache.get_many(keys)
    return [key for key in keys if key not in found]


async def _make_sessions_popular(cache: Cache, level: Consistency) -> None:
    for _ in range(FIRST_READS):  # a key that is not popular yet may be evicted
        found = await cache.get_many(SESSIONS, consistency=level)
        missing = {key: SESSION for key in SESSIONS if key not in found}
        await cache.set_many(missing, FLOOD_TTL_S)
