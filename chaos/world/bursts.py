"""Runs bursts of concurrent calls on one key, and checks that they make progress."""

import random
from collections.abc import AsyncIterator, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from itertools import cycle, islice
from typing import Any, Final

import trio

from chaos.checkers.nodes import progress
from chaos.clients.burst import DIRECT, REDIS, BurstPlan, meeting_keys, play_burst
from chaos.clients.redis.client import RedisClient
from chaos.clients.workload import AnyClient
from chaos.errors import ScenarioError
from chaos.world.base import RING
from chaos.world.faults import FaultHandle, Faults
from cluster.environment import random_stream
from cluster.errors import ClusterError

CONNECT_S: Final = 0.3
"""Seconds that clients get to connect before a burst starts. Slower clients join later."""
LEAD_MS_MAX: Final = 150
"""Maximum clock jump in a burst. It is small because the expiry checks must allow for it."""
KEYS_TRIED: Final = 20
"""Maximum number of keys to try when looking for one with a given owner."""


class Bursts(Faults):
    """Provides `burst`; see `chaos.clients.burst`."""

    _bursts = 0

    async def burst(
        self, *, away: str = "", apart_ms: int = 0, is_steady: bool = False, **options: Any
    ) -> None:
        """Have several callers write and read one new key concurrently, and wait for them.

        Args:
            away: a node that is down, cut off, recovering or being replaced. It holds a replica of
                the key, and Redis clients connect to the other nodes that hold one.
            apart_ms: approximate clock and latency differences between the key's nodes.
            is_steady: whether a majority of replicas stays healthy, so that every operation must
                succeed.
            options: fields of `chaos.clients.burst.BurstPlan`.

        Raises:
            ScenarioError: an option is unknown or invalid.
        """
        try:
            plan = BurstPlan(**options)
        except TypeError as error:
            raise ScenarioError(f"burst: {error}") from None
        await self.confirmed()
        self._bursts += 1
        name = f"burst{self._bursts}"
        begin_s = trio.current_time() + CONNECT_S
        rng = random_stream(self.seed, name)
        key = name
        nodes = [node for node in self.up() if node != away]
        if not nodes:
            return
        with trio.move_on_after(CONNECT_S / 2), suppress(ClusterError):
            key, owners = await self._owned_key(name, away, rng.choice(nodes))
            nodes = [node for node in nodes if node in owners] or nodes
        rng.shuffle(nodes)
        # Calls through a third node would resynchronize the clocks that `_set_apart` separates.
        redis_nodes = nodes[:2] if apart_ms else nodes
        clients: list[AnyClient] = []
        async with trio.open_nursery() as nursery:
            for way in plan.ways:
                if way == REDIS:
                    for node in islice(
                        cycle(redis_nodes), plan.callers + plan.readers + len(nodes)
                    ):
                        redis = self._plain_redis_client(rng, plan.timeout_s, node)
                        nursery.start_soon(_connect_into, redis, clients)
                else:
                    python = self.client(timeout_s=plan.timeout_s, direct=way == DIRECT)
                    nursery.start_soon(_connect_into, python, clients)
            await trio.sleep_until(begin_s)
            if not clients:  # none has connected yet
                await trio.sleep(plan.timeout_s)
            faults = self._set_apart([*nodes, away] if away else nodes, apart_ms, rng)
            await play_burst(plan, key, clients, rng)
            for fault in faults:
                fault.stop()
            nursery.cancel_scope.cancel("the burst is over")
        if is_steady:
            keys = (key, *meeting_keys(plan, key))
            calls = [call for each in keys for call in self.history.of_key(each)]
            self.found(progress.check(calls, self.now_s()))

    async def _owned_key(self, prefix: str, owner: str, asked: str) -> tuple[str, list[str]]:
        """Return a key that `owner` holds (any key if `owner` is empty), and the key's owners.

        If no such key is found, use the last key that was tried.
        """
        for number in range(KEYS_TRIED):
            key = f"{prefix}-{number}"
            owners = (await self.ask(asked, RING, key=key))["owners"]
            if not owner or owner in owners:
                break
        return key, owners

    def _set_apart(self, owners: Sequence[str], ms: int, rng: random.Random) -> list[FaultHandle]:
        """Inject faults that make the second owner's stamps lag behind the first owner's.

        The first owner's clock is set ahead. Its frames are also delayed, longest to the second
        owner, because receiving them would advance that owner's hybrid clock.
        """
        known = [node for node in owners if node in self.states]
        if not ms or len(known) <= 1:
            return []
        ahead, behind, *others = known
        links: list[tuple[str, str, float]] = [(ahead, behind, ms)]
        links += [(ahead, node, ms * rng.uniform(0.1, 0.5)) for node in others]
        links += [(behind, node, ms * rng.uniform(0.5, 3.0)) for node in others]
        lead_ms = max(self._skews.get(behind, 0) - self._skews.get(ahead, 0), 0) + 2 * ms
        delays = [
            self.delay(source, target, delay_ms, delay_ms) for source, target, delay_ms in links
        ]
        return [self.jump(ahead, min(lead_ms, LEAD_MS_MAX)), *delays]

    @asynccontextmanager
    async def _plain_redis_client(
        self, rng: random.Random, timeout_s: float, node: str = ""
    ) -> AsyncIterator[RedisClient]:
        """Create a Redis client connected to `node`. Without `node`, it connects on first use."""
        name = self.new_client()
        async with self.redis_link(name) as link:
            if node:
                await link.open(node)
            yield RedisClient(
                name, link, self._recorder, rng, timeout_s,
                begins_readonly=self.begins_readonly, writes_cache=0 in self.cache_databases,
                is_plain=True,
            )  # fmt: skip


async def _connect_into(
    connecting: AbstractAsyncContextManager[AnyClient], pool: list[AnyClient]
) -> None:
    """Connect a client, add it to a pool, and keep it open until the task is cancelled."""
    with suppress(ClusterError):
        async with connecting as client:
            pool.append(client)
            await trio.sleep_forever()
