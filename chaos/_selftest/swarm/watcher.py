"""A client that watches a key of the near caches' load, through both phases of a plan."""

import logging
from contextlib import suppress
from math import inf
from typing import Final

import trio

from chaos._selftest.swarm.plan import DEMAND_S
from chaos.checkers import watched_keys
from chaos.clients.hypercache import Client
from chaos.history.violation import WATCHED_KEYS, Violation
from chaos.world import World
from cluster.client import Entry
from cluster.errors import ClusterError

KEY: Final = "near1"
STEADY_KEY: Final = "watched"
"""Written once. For `KEY`, some expiry or unanswered delete explains nearly any absence."""
EVERY_S: Final = 1.0
LOOK_EVERY_S: Final = 0.25
_QUIET: Final = logging.NullHandler()


class KeyWatcher:
    """Watches from its creation until `scope` is cancelled."""

    def __init__(self, world: World) -> None:
        self.scope: Final = trio.CancelScope()
        self._world: Final = world
        self._shown: Final = list[str]()
        logging.getLogger("cluster.client").addHandler(_QUIET)  # faults make it warn
        world.spawn(self._run, world.new_client())

    async def _run(self, name: str) -> None:
        with self.scope:
            connecting = self._world.client(name=name, timeout_s=1.0, patience_s=inf)
            async with connecting as client, trio.open_nursery() as nursery:
                nursery.start_soon(_watch, client, KEY, self._shown)
                with suppress(ClusterError):  # the history has the outcome
                    await client.set(STEADY_KEY, "steady", level="QUORUM")
                await _watch(client, STEADY_KEY, [])

    async def judge(self, client: Client) -> None:
        """Report a violation unless the watch soon shows what another client reads."""
        world = self._world
        until_s = self._world.now_s() + EVERY_S + DEMAND_S
        while True:
            try:
                last = _state(await client.cache.get_entry(KEY))
                found = watched_keys.check(KEY, self._shown, last, world.now_s())
            except ClusterError as error:
                found = [Violation(WATCHED_KEYS, f"a read fails: {error}", KEY, world.now_s())]
            if not found or world.now_s() >= until_s:
                world.found(found)
                return
            await world.sleep(LOOK_EVERY_S)


async def _watch(client: Client, key: str, shown: list[str]) -> None:
    states = client.cache.watch(key, every=EVERY_S)
    while True:
        shown.append(_state(await client.next_state(key, states)))


def _state(entry: Entry | None) -> str:
    return "no value" if entry is None else f"{entry.value} ({entry.stamp})"
