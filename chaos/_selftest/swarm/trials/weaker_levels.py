"""A client that makes calls at `ONE`, and repeats at `QUORUM` those that fail."""

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Final, TypeAlias

from chaos._selftest.availability import weaker_levels
from chaos._selftest.availability.weaker_levels import LevelCall
from chaos._selftest.swarm.trials.absence import TIMEOUT_S
from chaos.world import World
from cluster.client import Cache
from cluster.errors import ClusterError

TTL_S: Final = 3600.0
OTHER_KEY: Final = "weaker-never-written"
"""A read of this key shows that `QUORUM` works, and tells the session nothing of other keys."""
KEYS: Final = [f"weaker-{number}" for number in range(6)]

_Call: TypeAlias = Callable[..., Awaitable[object]]
"""A call that still lacks its `consistency`."""


async def demand_weaker_levels(world: World) -> None:
    """Compare the levels on new keys, of which a second client deletes every other one."""
    connect = partial(world.client, timeout_s=TIMEOUT_S, patience_s=0.0)
    with suppress(ClusterError):  # QUORUM does not work either; liveness judges that
        async with connect() as reader, connect() as other:
            await reader.cache.set_many(dict.fromkeys(KEYS, "written at QUORUM"))
            await other.cache.delete_many(KEYS[::2])
            await compare_levels(world, reader.cache, KEYS)


async def compare_levels(world: World, cache: Cache, keys: Sequence[str]) -> None:
    """Read and write keys at `ONE`, and report a call that succeeds only at `QUORUM`.

    No fault may begin or end meanwhile. The session may know the keys, but only from calls that
    were acknowledged at `QUORUM`: else its newest version may be at an owner that is away.
    """
    calls: list[LevelCall] = []

    async def succeeds(method: str, key: str, level: str, call: _Call) -> bool:
        error = ""
        try:
            await call(consistency=level)
        except ClusterError as why:
            error = f"{type(why).__name__}: {why}"
        calls.append(
            LevelCall(method=method, key=key, level=level, at_s=world.now_s(), error=error)
        )
        return not error

    key, *others = keys
    planned: list[tuple[str, str, _Call]] = [
        *(("get", each, partial(cache.get, each)) for each in others),
        ("get_many", key, partial(cache.get_many, keys)),
        ("exists", key, partial(cache.exists, key)),
        ("touch", key, partial(cache.touch, key, TTL_S)),
        ("set", key, partial(cache.set, key, "written at ONE", TTL_S)),
        ("delete", key, partial(cache.delete, key)),
    ]
    for method, subject, call in planned:
        await succeeds("get", OTHER_KEY, "QUORUM", partial(cache.get, OTHER_KEY))
        if not await succeeds(method, subject, "ONE", call):
            await succeeds(method, subject, "QUORUM", call)
    world.found(weaker_levels.check(calls))
