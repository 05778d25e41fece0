"""Plans in which pages that no client reads fill nodes that evict.

Pages are written under all faults. In the trial, more of them come beside sessions that are read
all the time, counters and held locks. A flood of small values or of deduplication keys follows.
Then a node goes away, and a client reads evicted pages.
"""

import itertools
import math
import random
from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from typing import Any, Final

import trio

from chaos._selftest.availability import popular_keys, refused_registers
from chaos._selftest.availability.popular_keys import WantedKeys
from chaos._selftest.swarm.trials.absence import TIMEOUT_S, WAYS, absent, spare_node
from chaos._selftest.swarm.trials.weaker_levels import compare_levels
from chaos.clients.redis.link import Command, ErrorReply
from chaos.world import World
from cluster.client import Cache, Consistency
from cluster.client.caching import cached
from cluster.errors import ClusterError, Contended, LockLost, StoreFull, Unavailable

FULL_CACHE: Final = "full_cache"

LIMIT_BYTES: Final = 1 << 20
PAGE: Final = "p" * 8_000
PAGE_TTL_S: Final = 60.0
PAGES_OF_A_NODE: Final = LIMIT_BYTES // len(PAGE)
VALUE_MAX_BYTES: Final = 16 << 10
TOMBSTONE_MAX_BYTES: Final = (0, 32 << 20)
"""With the first, markers count for the limit, so that nodes replace them by watermarks."""
PAGE_MOVES_FACTOR: Final = 1_000
"""How much faster replicas move: pages have that many times the bytes of the keys of other
plans."""

BATCH_PAGES: Final = 8
BATCH_PAUSE_S: Final = 0.25
"""During the faults, so many pages are written at a time, so often."""

SESSIONS: Final = [f"session:{number}" for number in range(12)]
SESSION: Final = "s" * 200
LEVELS: Final = (Consistency.ONE, Consistency.QUORUM, Consistency.ALL)
"""Sessions are read at one of these."""
LOCKS: Final = [f"held:{number}" for number in range(4)]
REDIS_LOCKS: Final = 8
ADDED_LOCKS: Final = 8
COUNTERS: Final = 8
LOCK_TTL_S: Final = 600
"""It outlasts the trial, which can take a minute on nodes with disks."""
FIRST_READS: Final = 30
"""Reads of each session before the first page of the trial; one more follows each page."""
TURNOVER: Final = 1.5
"""The pages of the trial would fill the cluster so many times."""
PAGE_PAUSE_S: Final = 0.02
OLD_PAGES: Final = [f"old-page:{number}" for number in range(10)]
"""Pages that the reader at `ONE` writes first, so that they are evicted."""

FLOOD: Final = "flood:"
SMALL_VALUE: Final = "v" * 129
"""Too long for a lock, and so short that evicting it frees little more than its marker takes."""
SEEN: Final = "seen:"
PROTECTED_BYTES_MIN: Final = LIMIT_BYTES * 3 // 4
"""A deduplication key may be refused if counters and locks take this much at a node."""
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
        self._jobs: Final = (f"job:{number}" for number in itertools.count())

    async def run(self) -> None:
        """Write pages until cancelled."""
        world = self._world
        name = world.new_client()
        async with world.client(name=name, timeout_s=1.0, patience_s=math.inf) as client:
            while True:
                pages = dict.fromkeys(itertools.islice(self._pages, BATCH_PAGES), PAGE)
                with suppress(ClusterError):  # faults may be in the way
                    await client.cache.set_many(pages, PAGE_TTL_S)
                await trio.sleep(BATCH_PAUSE_S)

    async def judge(self) -> None:
        """Play the trial on a healthy cluster."""
        world = self._world
        rng = self._rng
        async with world.cache(timeout=TIMEOUT_S) as reader:
            await reader.set_many(dict.fromkeys(OLD_PAGES, PAGE))
            await self.demand_popular_keys(rng.choice(LEVELS), self.push_out_pages)
            flood = rng.choice((self.flood, self.flood_with_locks))
            await self.demand_popular_keys(rng.choice(LEVELS), flood)
            await self._demand_room(reader)
            if node := await spare_node(world, rng):
                async with absent(world, node, rng.choice(WAYS)):
                    await compare_levels(world, reader, OLD_PAGES)

    async def demand_popular_keys(
        self, level: Consistency, load: Callable[[Cache, Consistency], Awaitable[None]]
    ) -> None:
        """Let a load fill the memory, and report the wanted keys that it pushes out."""
        world = self._world
        if level is Consistency.ALL and world.up() != list(world.nodes):
            level = Consistency.QUORUM
        redis_locks = self._names(REDIS_LOCKS if world.has_redis else 0)
        released = trio.Event()
        lost_locks: set[str] = set()
        async with world.cache(timeout=TIMEOUT_S) as cache, trio.open_nursery() as nursery:
            for name in LOCKS:
                await nursery.start(_hold, cache, name, released, lost_locks)
            taken_by_redis = await self._take_by_redis(redis_locks)
            taken_by_add = await self._take_by_add(cache, self._names(ADDED_LOCKS))
            counters = await cache.incr_many(dict.fromkeys(self._names(COUNTERS), 1))
            await _make_sessions_popular(cache, level)
            await load(cache, level)
            sessions = await cache.get_many(SESSIONS)
            lost_locks.update([name for name in LOCKS if await _is_free(cache, name)])
            lost_by_redis = await self._missing_in_redis(taken_by_redis)
            lost_by_add = await _missing(cache, taken_by_add)
            lost_counters = await _missing(cache, counters)
            unread = len([key for start in ("page:", FLOOD) async for key in cache.keys(start)])
            released.set()
        lost_sessions = tuple(key for key in SESSIONS if key not in sessions)
        wanted = [
            WantedKeys(
                kind=f"keys that are read at {level.name} all the time",
                count=len(SESSIONS),
                lost=lost_sessions,
            ),
            _protected("held locks", LOCKS, sorted(lost_locks)),
            _protected("held locks of Redis clients", taken_by_redis, lost_by_redis),
            _protected("held locks of `add`", taken_by_add, lost_by_add),
            _protected("counters", counters, lost_counters),
        ]
        world.found(popular_keys.check(wanted, unread, world.now_s()))

    async def push_out_pages(self, cache: Cache, level: Consistency) -> None:
        """Read the sessions while a cached function replaces all pages."""
        world = self._world

        @cached(cache, ttl=PAGE_TTL_S, name="page:rendered", key=str)
        async def render(_key: str) -> str:
            return PAGE

        capacity = PAGES_OF_A_NODE * await self._nodes_for_each_replica()
        for key in itertools.islice(self._pages, round(TURNOVER * capacity)):
            await render(key)
            await cache.get_many(SESSIONS, consistency=level)
            await world.sleep(PAGE_PAUSE_S)

    async def flood(self, cache: Cache, level: Consistency) -> None:
        """Read the sessions while small, evictable registers fill the whole memory."""
        await self._add_keys(cache, level, FLOOD, SMALL_VALUE)

    async def flood_with_locks(self, cache: Cache, level: Consistency) -> None:
        """Add deduplication keys until they are refused. All must stay, until they are deleted."""
        added = await self._add_keys(cache, level, SEEN, "1")
        lost = _protected("deduplication keys", added, await _missing(cache, added))
        self._world.found(popular_keys.check([lost], unread=0, at_s=self._world.now_s()))
        for first in range(0, len(added), FLOOD_BATCH):
            await cache.delete_many(added[first : first + FLOOD_BATCH])

    async def _add_keys(
        self, cache: Cache, level: Consistency, prefix: str, value: str
    ) -> list[str]:
        """Add more keys than fit, unless they are refused, and return those that were added."""
        count = round(FLOOD_OF_A_NODE * await self._nodes_for_each_replica())
        keys = (f"{prefix}{number:0{FLOOD_KEY_DIGITS}}" for number in itertools.count())
        added: list[str] = []
        refusals = 0

        async def add(key: str) -> None:
            await cache.add(key, value, FLOOD_TTL_S)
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
        """Demand that markers or locks have used up their room, and that pages are still stored."""
        world = self._world
        statuses = [await world.ask(node, "status") for node in world.up()]
        counted = max(each["tombstone_bytes"] for each in statuses) - self._tombstone_max_bytes
        if max(each["protected_bytes"] for each in statuses) < PROTECTED_BYTES_MIN:
            world.found(refused_registers.check(counted, LIMIT_BYTES, world.now_s()))
        await cache.set(next(self._pages), PAGE, PAGE_TTL_S)

    async def _demand_room(self, cache: Cache) -> None:
        """Wait until the markers of the flood are purged far enough for a batch of registers.

        Raises:
            StoreFull: that takes too long.
        """
        world = self._world
        until_s = world.now_s() + PURGED_S
        while True:
            try:
                for name in self._names(FLOOD_BATCH):
                    await cache.add(name, PAGE, PAGE_TTL_S)
            except StoreFull:
                if world.now_s() >= until_s:
                    raise
                await world.sleep(PURGE_LOOK_S)
            else:
                return

    async def _nodes_for_each_replica(self) -> float:
        """How many times as much as one node the cluster holds."""
        world = self._world
        replicas = len((await world.ask(world.someone(), "ring", key="any"))["owners"])
        return len(world.up()) / replicas

    def _names(self, count: int) -> list[str]:
        """Return names that no client has used yet."""
        return list(itertools.islice(self._jobs, count))

    async def _take_by_add(self, cache: Cache, names: list[str]) -> list[str]:
        """Try to take locks as users of Django do, and return those that were free."""
        token = self._rng.randbytes(16).hex()
        return [name for name in names if await cache.add(name, token, LOCK_TTL_S)]

    async def _take_by_redis(self, names: list[str]) -> list[str]:
        """Try to take locks as redis-py does, and return those that were free."""
        takes: list[Command] = [
            ["SET", name, self._rng.randbytes(16).hex(), "NX", "PX", LOCK_TTL_S * 1000]
            for name in names
        ]
        answers = await self._ask_redis(takes)
        return [name for name, answer in zip(names, answers, strict=True) if answer is not None]

    async def _missing_in_redis(self, names: list[str]) -> list[str]:
        """Return the locks that are gone."""
        answers = await self._ask_redis([["GET", name] for name in names])
        return [name for name, answer in zip(names, answers, strict=True) if answer is None]

    async def _ask_redis(self, commands: list[Command]) -> list[object]:
        """Send commands to a ready node, one at a time, and return their answers."""
        if not commands:
            return []
        world = self._world
        ready = [node for node in world.up() if (await world.ask(node, "status"))["ready"]]
        answers: list[object] = []
        async with world.redis_link(world.new_client()) as link:
            await link.open(self._rng.choice(ready))
            for command in commands:
                (answer,) = await link.ask([command], TIMEOUT_S)
                if isinstance(answer, ErrorReply):
                    raise Unavailable(answer.text)
                answers.append(answer)
        return answers


def _protected(kind: str, keys: Collection[str], lost: list[str]) -> WantedKeys:
    return WantedKeys(kind=kind, count=len(keys), lost=tuple(lost), is_protected=True)


async def _missing(cache: Cache, keys: Collection[str]) -> list[str]:
    found = await cache.get_many(keys)
    return [key for key in keys if key not in found]


async def _make_sessions_popular(cache: Cache, level: Consistency) -> None:
    for _ in range(FIRST_READS):  # a key that is not popular yet may be evicted
        found = await cache.get_many(SESSIONS, consistency=level)
        missing = {key: SESSION for key in SESSIONS if key not in found}
        await cache.set_many(missing, FLOOD_TTL_S)  # without a TTL, they would be evicted last


async def _hold(
    cache: Cache,
    name: str,
    released: trio.Event,
    lost: set[str],
    task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
) -> None:
    try:
        async with cache.lock(name, LOCK_TTL_S):
            task_status.started()
            await released.wait()
    except LockLost:
        lost.add(name)


async def _is_free(cache: Cache, name: str) -> bool:
    try:
        async with cache.lock(name, timeout=PAGE_PAUSE_S):
            return True
    except Contended:
        return False
