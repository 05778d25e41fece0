"""Real nodes send invalidations to all kinds of clients with a near cache."""

import time

import pytest
import trio

from cluster.client import connect
from tests.client.kit.remote import WORLDS
from tests.process.kit.raw import PATIENCE_S

pytestmark = pytest.mark.process

LONG = 3600


@pytest.mark.parametrize("world", ["trio", *WORLDS])
async def test_a_write_by_another_client_is_visible_long_before_the_lease_ends(
    world, shared_cluster
):
    seeds, key = shared_cluster.addresses, f"near-{world}"
    connect_reader = WORLDS.get(world, connect)
    async with (
        connect(*seeds, timeout=PATIENCE_S) as writer,
        connect_reader(*seeds, timeout=PATIENCE_S, near=LONG) as reader,
    ):
        until, value = time.monotonic() + PATIENCE_S, 0
        while reader.statistics().near.ended_by_push < 2:
            value += 1
            await writer.set(key, value)
            while await reader.get(key) != value:
                assert time.monotonic() < until, "no invalidation has reached the reader"
                await trio.sleep(0.01)
        assert reader.statistics().near.misses <= value + 2
