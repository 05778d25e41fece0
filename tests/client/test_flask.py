"""How Flask-Caching uses the settings of an application."""

import datetime as dt

import pytest

pytest.importorskip("cachelib")

from cachelib import BaseCache

from cluster.client.flask import Cache, caching

NODES = ("127.0.0.1:1", "127.0.0.1:2")


@pytest.mark.parametrize(
    "said", [list(NODES), ",".join(NODES), ", ".join(NODES), "hypercache://" + ",".join(NODES)]
)
def test_nodes_may_stand_in_a_list_or_in_one_text(said):
    cache = caching(None, {"CACHE_KEY_PREFIX": "page:"}, said, {"timeout": 0.1})
    assert cache._client._arguments[0] == NODES


def as_before_0_16(cache, default_timeout=300):
    """Stand in for `BaseCache.__init__` of cachelib before 0.16, which converts no timedelta."""
    cache.default_timeout = default_timeout


@pytest.mark.parametrize("init", [BaseCache.__init__, as_before_0_16])
def test_a_time_to_live_is_the_same_with_every_release_of_cachelib(monkeypatch, init):
    monkeypatch.setattr(BaseCache, "__init__", init)
    minute = dt.timedelta(minutes=1)
    cache = Cache(*NODES, default_timeout=minute)
    assert [cache._ttl(given) for given in (None, 5, 0, minute)] == [60, 5, None, 60]
    assert cache._ttl(dt.timedelta(milliseconds=500)) == 1, "0 would be never"
