"""Calls for an open load by clients that record their operations. None of them is repeated."""

import random
from collections import defaultdict
from collections.abc import Callable, Sequence
from typing import Final

import trio

from chaos.checkers.locks import Hold
from chaos.clients.hypercache import Client
from chaos.clients.locks import recorded_lock
from chaos.clients.ordered.load import OrderedWorker
from chaos.clients.pool import ClientPool
from chaos.clients.redis.client import ORDINARY, RedisClient
from chaos.clients.workload import WorkloadPlan, perform
from cluster.errors import ClusterError, Unavailable

LOCK_TTL_S: Final = 2.0


async def call_python(
    clients: Sequence[Client], plan: WorkloadPlan, rng: random.Random, _number: int
) -> None:
    """Let any of the clients perform one operation of the plan."""
    await perform(plan, _any_of(clients, rng), rng, rng, ORDINARY)


async def call_redis(
    pool: ClientPool[RedisClient], plan: WorkloadPlan, rng: random.Random, _number: int
) -> None:
    """Perform one operation of the plan on a connection of the pool."""
    async with pool.lend() as client:
        try:
            await perform(plan, client, rng, rng, ORDINARY)
        except ClusterError:
            client.forget_node()
            raise


async def call_ordered(pool: ClientPool[OrderedWorker], _number: int) -> None:
    """Send one transaction to an ordered database, on a connection of the pool."""
    async with pool.lend() as worker:
        await worker.call()


async def call_lock(
    clients: Sequence[Client],
    plan: WorkloadPlan,
    rng: random.Random,
    holds: defaultdict[str, list[Hold]],
    moment_s: Callable[[], float],
    _number: int,
) -> None:
    """Let any of the clients take one of the plan's keys as a lock, and release it at once."""
    client = _any_of(clients, rng)
    name = plan.draw_key(rng)
    async with recorded_lock(
        client, name, holds[name], moment_s, ttl_s=LOCK_TTL_S, wait_s=plan.timeout_s
    ):
        await trio.lowlevel.checkpoint()


def _any_of(clients: Sequence[Client], rng: random.Random) -> Client:
    if not clients:
        raise Unavailable("no client has connected yet")
    return rng.choice(clients)
