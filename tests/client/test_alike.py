"""The clients for trio, asyncio and threads have the same methods and arguments."""

import inspect

import pytest

from cluster.client import asyncio, blocking, trio
from cluster.errors import ConfigError, InvalidValue
from tests.client.kit.fake_cluster import PATIENCE_S
from tests.client.kit.threaded_nodes import nodes_beside


def arguments_of(function):
    found = inspect.signature(function).parameters.values()
    return [(each.name, each.kind, each.default) for each in found]


def methods_of(cache):
    return {
        name: arguments_of(member) if callable(member) else type(member)
        for name, member in inspect.getmembers(cache)
        if not name.startswith("_")
    }


@pytest.mark.parametrize("other", [asyncio, blocking])
def test_no_client_lacks_a_method_or_an_argument_of_one(other):
    methods = methods_of(other.Cache)
    del methods["close"]  # on trio, the end of the block does that
    assert methods == methods_of(trio.Cache)
    assert len(methods) > 20


@pytest.mark.parametrize("other", [asyncio, blocking])
def test_all_connect_with_the_same_arguments(other):
    of_trio_alone = ("environment", "transport")
    expected = [each for each in arguments_of(trio.connect) if each[0] not in of_trio_alone]
    assert arguments_of(other.connect) == expected
    assert other.__all__ == trio.__all__


def test_the_level_of_reads_is_checked_and_has_to_suit_a_near_cache():
    with pytest.raises(InvalidValue):
        blocking.connect("127.0.0.1:1", required=False, read_consistency="TWO")
    with pytest.raises(ConfigError, match="read_consistency=ONE"):
        blocking.connect("127.0.0.1:1", required=False, read_consistency="ONE", near=60)


def test_only_the_blocking_client_can_tell_whether_a_key_is_in_it():
    with nodes_beside() as town, blocking.connect(*town.addresses, timeout=PATIENCE_S) as cache:
        cache.set("none", None)
        assert "none" in cache
        assert "other" not in cache
    for client in (asyncio, trio):
        with pytest.raises(TypeError, match=r"await cache\.exists\(key\)"):
            _ = "key" in object.__new__(client.Cache)
