"""Counters in a client with a serializer."""

import json
import pickle

import pytest

from actors.testing import virtual
from cluster.errors import BatchError, WrongValue
from tests.cluster.kit.memory_cluster import memory_cluster


@pytest.mark.parametrize("serializer", [json, pickle])
@virtual()
async def test_the_error_names_the_serializer_and_its_advice_works(serializer):
    async with memory_cluster(1) as cluster, cluster.client(serializer=serializer) as cache:
        await cache.set("stock", 10)
        with pytest.raises(WrongValue, match="serializer"):
            await cache.decr("stock")
        with pytest.raises(BatchError, match="serializer"):
            await cache.incr_many({"stock": 1})
        assert await cache.get("stock") == 10
        await cache.delete("stock")
        await cache.incr("stock", 10)
        assert await cache.decr("stock") == await cache.get("stock") == 9


@virtual()
async def test_an_expected_value_matches_a_counter_and_a_serialized_integer():
    async with memory_cluster(1) as cluster, cluster.client(serializer=json) as cache:
        await cache.incr("stock", 9)
        assert not await cache.replace("stock", 1, expected_value=8)
        assert await cache.replace("stock", 2, expected_value=9)
        assert await cache.replace("stock", 3, expected_value=2)
        assert await cache.get("stock") == 3
