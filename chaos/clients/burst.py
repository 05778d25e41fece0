"""A burst: several callers write and read one key at once, by all ways into the cluster.

A workload spreads its calls over keys and time, so its writes rarely cross. In a burst nearly all
of them do. Each call draws its way, so that successive writes get their stamps from different
clocks. After each wave of calls the key is read once more: a lost write shows only until the next
one covers it.

A key becomes a register only once. So a burst may end with *meetings*: on a new key each, ordinary
writes meet the first atomic operations.
"""

import random
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from typing import Final

import attrs
import trio

from chaos.clients.hypercache import Client
from chaos.clients.redis.client import RedisClient
from chaos.clients.workload import AnyClient
from chaos.errors import ScenarioError
from cluster.errors import ClusterError

DIRECT: Final = "direct"
COORDINATOR: Final = "coordinator"
REDIS: Final = "redis"
WAYS: Final = (DIRECT, COORDINATOR, REDIS)
KINDS: Final = (
    "get",
    "set",
    "delete",
    "touch",
    "set_many",
    "get_many",
    "replace",
    "expire",
    "add",
    "incr",
)
REDIS_KINDS: Final = ("get", "set", "delete", "expire", "add", "incr")
MEETING_MIX: Final = {
    "set": 8,
    "get": 1,
    "delete": 2,
    "expire": 2,
    "add": 1,
    "incr": 1,
    "replace": 1,
}
MEETING_CALLERS: Final = 6
DEFAULT_MIX: Final[Mapping[str, float]] = {"get": 3, "set": 5, "delete": 1}
BURST_S_MAX: Final = 3.0
"""No call of a burst begins later than this after the first one, in seconds."""
TOUCH_TTL_S: Final = 3600.0


@attrs.frozen(kw_only=True)
class BurstPlan:
    """The settings of a burst.

    Attributes:
        callers: how many calls are under way at a time.
        readers: how many further callers only get.
        calls: number of calls of each caller in each wave.
        waves: how often all callers begin together.
        meetings: number of further keys, on each of which a few calls of `MEETING_MIX` meet.
        ways: `direct` and `coordinator` each stand for a Python client, and
            `redis` for a pool of connections, which send `REDIS_KINDS`.
        mix: kinds of operations and their relative frequency; see `KINDS`. A batch has the key and
            a second one.
        levels: each call of a Python client draws one of these.
        pause_ms: longest pause before a call.
        timeout_s: timeout of every operation.
    """

    callers: int = 8
    readers: int = 0
    calls: int = 10
    waves: int = 1
    meetings: int = 0
    ways: tuple[str, ...] = (DIRECT, COORDINATOR)
    mix: Mapping[str, float] = attrs.field(default=DEFAULT_MIX)
    levels: tuple[str, ...] = ("QUORUM",)
    pause_ms: float = 0.0
    timeout_s: float = 1.0

    def __attrs_post_init__(self) -> None:
        for name, given, known in (("ways", self.ways, WAYS), ("mix", self.mix, KINDS)):
            if not given or not {*given} <= {*known}:
                raise ScenarioError(f"burst: {name} accepts {', '.join(known)}, not {given!r:.80}")
        if min(self.callers, self.calls, self.waves) < 1:
            raise ScenarioError("burst: callers, calls and waves must be at least 1")


def meeting_keys(plan: BurstPlan, key: str) -> list[str]:
    """Return the keys of the meetings that follow the burst on a key."""
    return [f"{key}-meeting{number}" for number in range(plan.meetings)]


async def play_burst(
    plan: BurstPlan, key: str, clients: Sequence[AnyClient], rng: random.Random
) -> None:
    """Perform the calls of a burst. More clients may be added while it runs."""
    until_s = trio.current_time() + BURST_S_MAX
    in_use: list[AnyClient] = []

    def is_able(client: AnyClient, kind: str) -> bool:
        return isinstance(client, Client) or (kind in REDIS_KINDS and client not in in_use)

    async def call(key: str, kinds: Sequence[str]) -> None:
        for kind in kinds:
            if trio.current_time() >= until_s:
                return
            if plan.pause_ms:
                await trio.sleep(plan.pause_ms / 1000 * rng.random() ** 2)
            if able := [client for client in clients if is_able(client, kind)]:
                client = rng.choice(able)
                in_use.append(client)
                with suppress(ClusterError):  # the history has the operation and its error
                    await _perform(client, kind, key, rng.choice(plan.levels))
                in_use.remove(client)

    for wave_key, callers in _waves(plan, key, rng):
        async with trio.open_nursery() as nursery:
            for kinds in callers:
                nursery.start_soon(call, wave_key, kinds)
        await call(wave_key, ["get"])


def _waves(plan: BurstPlan, key: str, rng: random.Random) -> Iterator[tuple[str, list[list[str]]]]:
    """Draw the waves and the meetings: the key of each, and the calls of each of its callers."""
    weights = [*plan.mix.values()]
    for _ in range(plan.waves):
        callers = [rng.choices([*plan.mix], weights, k=plan.calls) for _ in range(plan.callers)]
        yield key, callers + [["get"] * plan.calls] * plan.readers
    for new_key in meeting_keys(plan, key):
        kinds = rng.choices([*MEETING_MIX], [*MEETING_MIX.values()], k=MEETING_CALLERS)
        yield new_key, [[kind] for kind in kinds]


async def _perform(client: AnyClient, kind: str, key: str, level: str) -> None:
    batch = key, f"{key}-beside"
    match kind:
        case "get":
            await client.get(key, level=level)
        case "set":
            await client.set(key, client.new_number(), level=level)
        case "delete":
            await client.delete(key, level=level)
        case "get_many":
            await client.get_many(batch, level=level)
        case "set_many":
            await client.set_many({each: client.new_number() for each in batch}, level=level)
        case "replace":
            await client.replace(key, client.new_number(), expected=client.seen(key))
        case "expire":
            await client.expire(key, TOUCH_TTL_S, level=level)
        case "add":
            await client.add(key, client.new_number())
        case "incr":
            await client.incr(key)
        case _:
            assert not isinstance(client, RedisClient), "Redis has no such touch"
            await client.touch(key, TOUCH_TTL_S, level=level)
