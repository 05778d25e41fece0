"""Takes locks by `cache.lock`, and records their blocks for `chaos.checkers.locks`."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

from chaos.checkers.locks import Hold
from chaos.clients.hypercache import Client


@asynccontextmanager
async def recorded_lock(
    client: Client,
    name: str,
    holds: list[Hold],
    moment_s: Callable[[], float],
    *,
    ttl_s: float,
    wait_s: float,
) -> AsyncIterator[None]:
    """Hold a lock while a block runs, and add the block to `holds` when it ends."""
    asked_s = moment_s()
    async with client.cache.lock(name, ttl=ttl_s, timeout=wait_s) as lock:
        entered_s = moment_s()
        try:
            yield
        finally:
            hold = Hold(
                client=client.name,
                token=str(lock.token),
                asked_s=asked_s,
                entered_s=entered_s,
                left_s=moment_s(),
            )
            holds.append(hold)
