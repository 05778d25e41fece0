"""One-time codes that are imported, popped and cleared on nodes that sync every write.

Each code is written once, so no read may find it after a `pop` has returned it, a `clear` has
succeeded, or a listing has omitted it. A failed `clear` is repeated, as its error advises, and then
finds tombstones that may be on no disk.
"""

import itertools
import math
from collections.abc import Awaitable, Callable
from contextlib import suppress
from types import SimpleNamespace
from typing import Final, cast

import trio

from chaos.history.violation import LIVENESS, NO_RESURRECTION, Violation
from chaos.world import World
from cluster.cli.backups.importing import Importer, record_of
from cluster.cli.shell import Shell
from cluster.client import Cache
from cluster.core.messages.operations import Purpose
from cluster.core.storage.record import STR
from cluster.environment import random_stream
from cluster.errors import ClusterError
from cluster.management.exports.export_file import ExportPart

TIMEOUT_S: Final = 1.0
BATCH_PAUSE_S: Final = 0.7
LIFE_S: Final = (0.1, 4.0)
"""Bounds of the time from an import to its clear, so that faults begin in between."""
CLEARS_MAX: Final = 4
POP_PAUSE_S: Final = 0.001


class Codes:
    """A client that handles batches of two codes, each batch under a prefix of its own."""

    def __init__(self, world: World) -> None:
        self._world: Final = world
        self._rng: Final = random_stream(world.seed, "codes")
        self.gone: Final[dict[str, str]] = {}
        """For each code that must stay deleted, the answer that said so."""

    async def run(self) -> None:
        """Start new batches until cancelled."""
        connecting = self._world.client(timeout_s=TIMEOUT_S, patience_s=math.inf)
        async with connecting as client, trio.open_nursery() as nursery:
            for number in itertools.count():
                for task in self.redeem, self._issue_and_revoke:
                    nursery.start_soon(task, client.cache, f"codes-{number}:")
                await trio.sleep(self._rng.expovariate(1 / BATCH_PAUSE_S))

    async def _issue_and_revoke(self, cache: Cache, prefix: str) -> None:
        with suppress(ClusterError):  # the writes of a failed import may arrive after any clear
            await self.issue(cache, prefix)
            await trio.sleep(self._rng.uniform(*LIFE_S))
            await self.revoke(cache, prefix)

    async def issue(self, cache: Cache, prefix: str) -> None:
        """Import a batch as protected keys."""
        keys = _codes_of(prefix)
        records = [record_of(bytes([STR]) + b"voucher", 0, Purpose.STATE)] * len(keys)
        options, output = SimpleNamespace(timeout_s=TIMEOUT_S), SimpleNamespace(remark=str)
        shell = cast("Shell", SimpleNamespace(options=options, output=output, wall_s=float))
        importer = Importer(shell, cache._driver, cache.control)  # noqa: SLF001 - as the command does
        await importer.write(ExportPart(keys=[*map(str.encode, keys)], records=records), _once)

    async def redeem(self, cache: Cache, prefix: str) -> None:
        """Pop the first code of a batch as soon as it appears."""
        key, _ = _codes_of(prefix)
        with suppress(ClusterError), trio.move_on_after(TIMEOUT_S):
            while not await cache.pop(key):  # noqa: ASYNC110 - polling is the load
                await trio.sleep(POP_PAUSE_S)
            self._note_gone(key, "pop returned it")

    async def revoke(self, cache: Cache, prefix: str) -> None:
        """Clear a batch, and look at its listing after each attempt that fails."""
        for _ in range(CLEARS_MAX):
            with suppress(ClusterError):
                await cache.clear(prefix)
                for key in _codes_of(prefix):
                    self._note_gone(key, "clear succeeded")
                return
            with suppress(ClusterError):
                listed = [key async for key in cache.keys(prefix)]
                for key in _codes_of(prefix):
                    if key not in listed:
                        self._note_gone(key, "a listing omitted it")

    def _note_gone(self, key: str, answer: str) -> None:
        self.gone.setdefault(key, f"{answer} at {self._world.now_s():.3f} s")

    async def judge(self) -> None:
        """Report the first code that has returned. The cluster must be healthy."""
        world = self._world
        try:
            async with world.client(timeout_s=5.0) as client:
                found = await client.cache.get_many(self.gone)
        except ClusterError as error:
            world.found(
                [Violation(LIVENESS, f"the codes cannot be read: {error}", "", world.now_s())]
            )
            return
        if key := next((key for key in self.gone if key in found), ""):
            text = f"{key} exists, although {self.gone[key]}"
            world.found([Violation(NO_RESURRECTION, text, key, world.now_s())])


def _codes_of(prefix: str) -> list[str]:
    return [f"{prefix}redeemed", f"{prefix}unused"]


async def _once[T](step: Callable[[], Awaitable[T]]) -> T:
    """Run an import step without the retries that may write a key again."""
    return await step()
