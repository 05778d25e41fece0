"""Fake nodes in another thread, for test programs that do not use trio."""

import threading
from contextlib import contextmanager
from functools import partial

import trio

from tests.client.kit.fake_cluster import NODES, town_of

token_here = trio.lowlevel.current_trio_token


@contextmanager
def nodes_beside(count: int = NODES, **options):
    """Run nodes that serve websockets; yields the `Town`, for its addresses and scripts."""
    ready, found = threading.Event(), []

    async def main():
        async with town_of("websocket", count, **options) as town:
            over = trio.Event()
            from_here = partial(partial, trio_token=token_here())
            town.stop = from_here(trio.from_thread.run_sync, town.stop)
            town.open = from_here(trio.from_thread.run, town.serve)
            found.append((town, token_here(), over))
            ready.set()
            await over.wait()

    thread = threading.Thread(target=trio.run, args=(main,))
    thread.start()
    ready.wait()
    town, token, over = found[0]
    try:
        yield town
    finally:
        token.run_sync_soon(over.set)
        thread.join()
