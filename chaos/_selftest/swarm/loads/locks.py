"""Clients that compete for one lock by `cache.lock`; `chaos.checkers.locks` judges their blocks."""

import math
from contextlib import AbstractAsyncContextManager, AsyncExitStack, ExitStack, suppress
from typing import Final

import attrs
import trio

from chaos.checkers import locks
from chaos.clients.hypercache import Client
from chaos.clients.locks import recorded_lock
from chaos.history.violation import LIVENESS, Violation
from chaos.world import World
from cluster.environment import random_stream
from cluster.errors import ClusterError

WAIT_S: Final = 1.0
"""Seconds for which a client waits for the lock, and for each answer."""
SHORT_S: Final = 0.02
LONG_TTLS: Final = 1.5
"""A short block takes `SHORT_S`, and a long one so many times to live: it needs renewals."""
CUT_OFF_SHARE: Final = 0.4
"""Part of the long blocks whose client loses its network, so that the lock has to expire."""
TURN_S: Final = 0.7
TURNS: Final = 4
"""After the faults, one client takes the lock again at once, for at most so many blocks of `TURN_S`
seconds. The other clients have to get their turn meanwhile."""


@attrs.define(kw_only=True, eq=False)
class LockLoad:
    """The clients of one lock.

    Attributes:
        world: the world.
        lock: the name of the lock.
        clients: number of clients.
        rate: attempts per second of all clients together, while none has to wait.
        ttl_s: time to live of the lock.
        long_share: part of the blocks that take longer than that.
        holds: the blocks that have ended.
    """

    world: World
    lock: str
    clients: int = 3
    rate: float = 6.0
    ttl_s: float = 1.0
    long_share: float = 0.0
    holds: list[locks.Hold] = attrs.field(factory=list, init=False)

    async def run(self) -> None:
        """Let the clients take the lock again and again, until cancelled."""
        async with trio.open_nursery() as nursery:
            for _ in range(self.clients):
                nursery.start_soon(self._compete, self.world.new_client())

    async def _compete(self, name: str) -> None:
        world = self.world
        rng = random_stream(world.seed, f"locks/{name}")
        async with world.client(name=name, timeout_s=WAIT_S, patience_s=math.inf) as client:
            while True:
                is_long = rng.random() < self.long_share
                # Faults or other holders may be in the way, and a holder may lose the lock.
                with suppress(ClusterError), ExitStack() as faults:
                    async with self.held_by(client):
                        if is_long and rng.random() < CUT_OFF_SHARE:
                            await trio.sleep(rng.uniform(0.0, self.ttl_s / 2))
                            faults.callback(world.partition(name, world.nodes).stop)
                        await trio.sleep(LONG_TTLS * self.ttl_s if is_long else SHORT_S)
                await trio.sleep(rng.expovariate(self.rate / self.clients))

    def held_by(self, client: Client, wait_s: float = WAIT_S) -> AbstractAsyncContextManager[None]:
        """Hold the lock while a block runs, and record that."""
        moment_s = self.world.moment_s
        return recorded_lock(
            client, self.lock, self.holds, moment_s, ttl_s=self.ttl_s, wait_s=wait_s
        )

    async def judge(self) -> None:
        """Demand that the lock is free, renewable and fair after the faults; check all blocks."""
        world = self.world
        wait_s = self.ttl_s + world.clocks_apart_s + WAIT_S
        try:
            async with world.client(timeout_s=WAIT_S) as client, self.held_by(client, wait_s):
                await world.sleep(LONG_TTLS * self.ttl_s if self.long_share else SHORT_S)
            if self.clients > 1:
                await self._demand_turns()
        except* ClusterError as errors:
            text = f"a lock cannot be taken and kept after the faults: {errors.exceptions[0]}"
            world.found([Violation(LIVENESS, text, self.lock, world.now_s())])
        world.found(locks.check(self.lock, self.holds, world.clocks_apart_s, world.doubts()))

    async def _demand_turns(self) -> None:
        """Let the other clients wait for the lock while one takes it again and again."""
        world = self.world
        earlier_holds = len(self.holds)
        wait_s = (TURNS + self.clients) * (TURN_S + WAIT_S)

        async def take(client: Client) -> None:
            async with self.held_by(client, wait_s):
                await world.sleep(TURN_S)

        async with AsyncExitStack() as stack:
            greedy, *others = [
                await stack.enter_async_context(world.client(timeout_s=WAIT_S))
                for _ in range(self.clients)
            ]
            async with trio.open_nursery() as nursery:
                async with self.held_by(greedy, wait_s):
                    for client in others:
                        nursery.start_soon(take, client)
                    await world.sleep(TURN_S)
                for _ in range(TURNS - 1):
                    if nursery.child_tasks:  # another client has not had its turn yet
                        await take(greedy)
        world.found(locks.check_turns(self.lock, self.holds[earlier_holds:]))
