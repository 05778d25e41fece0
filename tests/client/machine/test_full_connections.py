"""Requests that wait because a connection is full."""

import pytest
import trio

from cluster.errors import Timeout, Unavailable
from tests.client.kit.fake_cluster import everywhere, in_time

VALUES = {f"k{number}": bytes([number]) * 100_000 for number in range(60)}


async def set_all(cache) -> None:
    async with trio.open_nursery() as nursery:
        for key, value in VALUES.items():
            nursery.start_soon(cache.set, key, value)


@pytest.mark.slow
@everywhere()
async def test_more_than_a_connection_takes_at_once_arrives_whole(town):
    async with town.connect(direct=False) as cache:
        await set_all(cache)
        assert {key: await cache.get(key) for key in VALUES} == VALUES


@pytest.mark.slow
@in_time
async def test_requests_leave_as_fast_as_a_slow_connection_takes_them(town):
    async with town.connect(*town.addresses, direct=False) as cache:
        town.network.faults.slow_link(["client"], ["n1", "n2", "n3"], 2_000_000)
        started = trio.current_time()
        await set_all(cache)
        assert 1 < trio.current_time() - started < 4
        assert town.nodes[0].table.keys() == {key.encode() for key in VALUES}


@in_time
async def test_a_client_closes_at_once_though_a_connection_takes_nothing(town):
    async with town.connect(direct=False) as cache:
        town.network.faults.clog(["client"], ["n1", "n2", "n3"])
        for value in VALUES.values():
            with pytest.raises((Timeout, Unavailable)):
                await cache.set("k", value, ttl=None, timeout=0.01)
        left = trio.current_time()
    assert trio.current_time() - left < 0.1
