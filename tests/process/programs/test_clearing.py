"""Clients for threads and asyncio list and delete keys, by the nodes that answer."""

from datetime import timedelta

import pytest

from cluster.core.key_limits import LISTED_KEYS_MAX
from cluster.errors import Unavailable
from cluster.launch import launch_cluster
from tests.client.kit.remote import WORLDS
from tests.process.kit.raw import PATIENCE_S, UNHURRIED

pytestmark = pytest.mark.process

SILENCE_S = 1.0
"""The timeout of requests while most nodes are killed."""


@pytest.mark.nightly
async def test_none_is_left_while_a_majority_answers():
    keys = sorted(f"shop:{number}" for number in range(2 * LISTED_KEYS_MAX))
    async with launch_cluster(3, options=UNHURRIED) as nodes:
        url = f"hypercache://{','.join(nodes.addresses)}"
        async with (
            WORLDS["threads"](url, timeout=PATIENCE_S, prefix="threads:") as in_threads,
            WORLDS["asyncio"](url, timeout=PATIENCE_S, prefix="asyncio:") as in_loop,
        ):
            for cache in (in_threads, in_loop):
                await cache.set_many(dict.fromkeys([*keys, "shops"], 1), ttl=timedelta(hours=1))
                assert 0 < await cache.ttl("shops") <= 3600
                assert (await cache.exists("shops"), await cache.exists("shop")) == (True, False)
            await nodes.nodes[2].kill()
            for cache in (in_threads, in_loop):
                assert sorted([key async for key in cache.keys("shop:")]) == keys
                await cache.clear("shop:")
                assert await cache.get_many([*keys, "shops"]) == {"shops": 1}
            await nodes.nodes[1].kill()
            with pytest.raises(Unavailable, match=r"may be left, clear again later: .*: n\d: "):
                await in_threads.clear("shop:", timeout=SILENCE_S)
