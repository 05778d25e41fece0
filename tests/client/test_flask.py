"""How Flask-Caching uses the settings of an application."""

import datetime as dt
from math import inf
from weakref import WeakSet

import pytest

pytest.importorskip("cachelib")

from cachelib import BaseCache

from cluster.client import flask
from cluster.client.flask import Cache, caching
from cluster.errors import ConfigError, InvalidKey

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
    assert [cache._ttl(given) for given in (None, 5, 0, -1, minute)] == [60, 5, None, None, 60]
    assert Cache(*NODES, default_timeout=-1)._ttl(None) is None
    assert cache._ttl(dt.timedelta(milliseconds=500)) == 1, "0 would be never"


@pytest.fixture
def backend(hypercache_node, monkeypatch):
    """A function that creates the backend of a new application, or one that has none."""
    flask_caching = pytest.importorskip("flask_caching")
    monkeypatch.setattr(flask, "_caches", WeakSet())
    made = []

    def create(prefix, app=None):
        if app is None:
            made.append(Cache(hypercache_node.address, key_prefix=prefix, timeout=60))
            return made[-1]
        config = {
            "CACHE_TYPE": "cluster.client.flask.caching",
            "CACHE_ARGS": [hypercache_node.address],
            "CACHE_KEY_PREFIX": prefix,
            "CACHE_OPTIONS": {"timeout": 60},
        }
        extension = flask_caching.Cache(app, config=config)
        made.append(app.extensions["cache"][extension])
        return made[-1]

    yield create
    for cache in made:
        cache._client.close()


@pytest.mark.slow
def test_clear_is_refused_if_it_would_clear_another_cache(backend):
    app = pytest.importorskip("flask").Flask("shop")
    sessions = app.config["SESSION_CACHELIB"] = backend("shop_")
    pages, outer, inner = backend("shop_", app), backend("api:"), backend("api:v2:")
    for cache, neighbour in ((pages, sessions), (sessions, pages), (outer, inner)):
        neighbour.set("ada", 1)
        with pytest.raises(ConfigError, match="another cache"):
            cache.clear()
        assert neighbour.get("ada") == 1
    with pytest.raises(InvalidKey, match="separator"):
        backend("tenant1").clear()
    assert inner.clear()
    assert inner.get("ada") is None


@pytest.mark.slow
def test_each_application_of_a_factory_can_clear_its_cache(backend):
    earlier, later = (backend("shop_", pytest.importorskip("flask").Flask("shop")) for _ in "12")
    earlier.set("page", 1)
    assert later.clear()
    assert earlier.get("page") is None


@pytest.mark.slow
def test_a_counter_expires_only_if_it_was_stored_with_a_timeout(backend):
    cache = backend("shop_")
    cache.add("attempts", 0, 600)
    assert [cache.inc("orders"), cache.dec("stock"), cache.inc("attempts")] == [1, -1, 1]
    assert cache._client.ttl("shop_orders") == cache._client.ttl("shop_stock") == inf
    assert 300 < cache._client.ttl("shop_attempts") <= 600


@pytest.mark.slow
def test_only_add_and_counters_are_state(backend):
    framework = pytest.importorskip("flask")
    app = framework.Flask("shop")
    cache = backend("shop_", app)
    app.config.update(SESSION_TYPE="cachelib", SESSION_CACHELIB=cache)
    pytest.importorskip("flask_session").Session(app)
    (extension,) = app.extensions["cache"]
    price = extension.memoize(600)(lambda item: len(item))  # noqa: PLW0108 - it needs a signature
    page = extension.cached(600)(lambda: str(price("tea") + price("milk")))
    app.before_request(lambda: framework.session.update(user="ada"))
    app.add_url_rule("/", "page", page)
    assert app.test_client().get("/").text == "7"
    assert cache.add("webhook", {"body": "long" * 1000})
    cache.inc("orders")
    keys = list(cache._client.keys("shop_"))
    assert len(keys) == 7, "also a session, a page, two results and their version"
    assert set(filter(cache._store.holds_state, keys)) == {"shop_webhook", "shop_orders"}


@pytest.mark.slow
def test_an_application_with_a_serializer_loads_no_pickle(backend):
    app, pickling = pytest.importorskip("flask").Flask("shop"), backend("json:")
    app.config["CACHE_SERIALIZER"] = pytest.importorskip("cachelib.serializers").JSONSerializer
    cache = backend("json:", app)
    cache.set("own", {"a": 1})
    assert cache.get("own") == {"a": 1}
    assert cache._client.get("json:own") == b'{"a": 1}'
    pickling.set("foreign", {"a": 1})
    assert cache.get("foreign") is None
    assert cache.get_many("foreign") == [None]
