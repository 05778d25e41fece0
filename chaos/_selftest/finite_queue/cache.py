"""The episode of a cache beside the queue: it takes the free room, and then has to give way."""

from collections.abc import Sequence
from contextlib import suppress
from itertools import batched, count
from typing import Any, Final

import trio

from chaos._selftest.finite_queue.sizes import FULL
from chaos._selftest.finite_queue.trial import (
    CACHE,
    NOTICED_S,
    TIMEOUT_S,
    QueueEpisode,
    QueueTrial,
)
from chaos.clients.redis.link import Command, ErrorReply
from chaos.history.violation import CACHES_GIVE_WAY, Violation
from cluster.core.reserved_keys import DATABASES
from cluster.errors import ClusterError

UNDECLARED: Final = CACHE + 1
ELEMENTS: Final = 25
"""A list of this length leaves garbage when it is evicted."""
ELEMENT: Final = "e" * 3_000
BACKLOG_SHARES: Final = 0.4, 0.6, 0.8, FULL
KEPT: Final = [f"kept-{number}" for number in range(20)]


class _CacheUser:
    """Writes strings and lists of equal size, each by one command."""

    def __init__(self, trial: QueueTrial) -> None:
        self._trial: Final = trial
        self._numbers: Final = count()
        self._lists: Final = list[str]()

    def report(self, text: str) -> None:
        world = self._trial.world
        world.found([Violation(CACHES_GIVE_WAY, text, at_s=world.now_s())])

    async def ask(self, database: int, commands: Sequence[Command]) -> list[Any]:
        """Send a pipeline to a random node. Returns no answers if a fault interrupts it."""
        world = self._trial.world
        with suppress(ClusterError):
            async with world.redis_link(world.new_client()) as link:
                await link.open(self._trial.rng.choice(world.up()))
                return (await link.ask([["SELECT", database], *commands], TIMEOUT_S))[1:]
        return []

    async def write(self, share: float) -> None:
        """Write this part of the capacity, and demand that nothing is refused."""
        rng, writes = self._trial.rng, list[Command]()
        for _ in range(int(share * self._trial.sizes.capacity_bytes) // len(ELEMENT * ELEMENTS)):
            key = f"cached-{next(self._numbers)}"
            if rng.getrandbits(1):
                writes.append(["SET", key, ELEMENT * ELEMENTS, "EX", rng.choice((1, 3600))])
            else:
                writes.append(["RPUSH", key, *[ELEMENT] * ELEMENTS])
                self._lists.append(key)
        for some in batched(writes, rng.choice((3, 30)), strict=False):
            for answer in await self.ask(CACHE, some):
                if isinstance(answer, ErrorReply) and answer.text.startswith("OOM"):
                    return self.report(f"a write to the cache was refused: {answer.text}.")
        return None

    async def check_lists(self) -> None:
        """Demand that each list is whole or absent."""
        reads = list[Command]()
        for key in self._lists:
            reads += ["LLEN", key], ["LPOS", key, ELEMENT, "COUNT", 0]
        answers = await self.ask(CACHE, [["MULTI"], *reads, ["EXEC"]])
        found = answers[-1] if answers and isinstance(answers[-1], list) else None
        if found is None:
            self.report(f"the cache cannot be read: {answers[-1:]}.")
        elif {*zip(found[::2], map(len, found[1::2]), strict=True)} - {(0, 0), (ELEMENTS,) * 2}:
            self.report(f"a list of {ELEMENTS} elements in the cache is neither whole nor absent.")


async def _share_with_cache(trial: QueueTrial, sick: str) -> None:
    world, user = trial.world, _CacheUser(trial)
    await trial.set_backlog(0.2)
    await trio.sleep(NOTICED_S)
    await user.ask(UNDECLARED, [["SET", key, ELEMENT] for key in KEPT])
    await user.write(1.0)
    await world.power_cut(*trial.rng.choice(([sick], world.nodes)))
    if not world.up() or trial.rng.getrandbits(1):
        for node in world.nodes:
            if node not in world.living():
                await world.restart(node)
    await trio.sleep(NOTICED_S)
    await user.write(trial.rng.choice((0.0, 0.5)))
    for share in BACKLOG_SHARES:
        await trial.set_backlog(share)
        if share == BACKLOG_SHARES[1]:
            await user.check_lists()
    refusals = [each.error for each in trial.calls[-5:] if "OOM" in each.error]
    if refusals and (keys := await user.ask(CACHE, [["DBSIZE"]])) != [0]:
        user.report(f"the queue was refused while the cache had {keys} keys: {refusals[0]}.")
    await trio.sleep(1.0)
    if (kept := await user.ask(UNDECLARED, [["DEL", *KEPT]])) != [len(KEPT)]:
        user.report(f"a database that is no cache has {kept} of its {len(KEPT)} keys.")


CACHE_BESIDE_QUEUE: Final = QueueEpisode(
    "cache",
    "a cache fills the free room, nodes crash, and the backlog grows",
    _share_with_cache,
    options={"resp_ordered_evict": (DATABASES.index(CACHE),)},
)
