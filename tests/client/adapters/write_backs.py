"""Django and Flask on two hosts: `write_backs.py private|shared ADDRESS...`.

Each case fills the near cache of host B, changes something on host A, and lets B write back.
The program prints what a third host, without a near cache, gets afterwards.
"""

import json
import sys

import django
import flask
import flask_caching
import flask_session
from django.conf import settings
from django.contrib.sessions.backends import cache as cache_engine
from django.core.cache import caches
from django.http import HttpResponse
from django.template import Context, Engine
from django.test import RequestFactory, override_settings
from django.views.decorators.cache import cache_page

from cluster.client.blocking import Near

KIND, *NODES = sys.argv[1:]
database = {}


def options_of(host):
    shared = Near(shared=f"{host} of {NODES[0]}", age=60, bytes=1 << 20)
    near = shared if KIND == "shared" else Near(lease=60, follow=False)
    # Django caches with equal options would share a client.
    return {"timeout": 30 + HOSTS.index(host), "near": None if host == "default" else near}


HOSTS = "a", "b", "default"
BACKEND = {"BACKEND": "cluster.client.django.Cache", "LOCATION": NODES, "KEY_PREFIX": KIND}
DECLARED = {"session_prefix": "tenant/"}
settings.configure(
    CACHES={host: {**BACKEND, "OPTIONS": options_of(host) | DECLARED} for host in HOSTS},
    ALLOWED_HOSTS=["*"],
    SECRET_KEY="-",
    SESSION_ENGINE=__name__,
)
django.setup()


class SessionStore(cache_engine.SessionStore):
    cache_key_prefix = "shop:"


class TenantSessionStore(cache_engine.SessionStore):
    @property
    def cache_key(self):
        return f"tenant/7/{self._get_or_create_session_key()}"


class FlaskHost:
    def __init__(self, host):
        self.app = app = flask.Flask("shop")
        app.config.update(
            CACHE_TYPE="cluster.client.flask.caching",
            CACHE_ARGS=NODES,
            CACHE_OPTIONS=options_of(host),
            CACHE_KEY_PREFIX=f"flask-{KIND}",
        )
        self.cache = cache = flask_caching.Cache(app)
        app.config.update(SESSION_TYPE="cachelib", SESSION_CACHELIB=cache.cache)
        flask_session.Session(app)

        @cache.memoize(600)
        def price(item):
            return database.get(item, "old")

        @cache.memoize(600)
        def nested(key):
            return cache.get(key)

        @app.get("/page/<key>")
        @cache.cached(600)
        def page(key):
            return cache.get(key)

        @app.get("/stream/<key>")
        @cache.cached(600)
        def stream(key):
            yield cache.get(key)

        @app.get("/fragment/<key>")
        def fragment(key):
            source = "{% cache 600, key %}{{ read(key) }}{% endcache %}"
            return flask.render_template_string(source, key=key, read=cache.get)

        @app.get("/session")
        def session():
            flask.session.update(flask.request.args.to_dict())
            return flask.session["state"]

        self.price, self.nested = price, nested
        self.get = app.test_client(use_cookies=False).get


flasks = {host: FlaskHost(host) for host in HOSTS}


def make_stale(of_host, key):
    """Leave "old" in B's near cache, and "new" on the nodes."""
    of_host["a"].set(key, "old")
    near = getattr(of_host["b"], "cache", of_host["b"])
    hits = near.statistics().near.hits
    while near.statistics().near.hits == hits:
        near.get(key)
    of_host["a"].set(key, "new")


def derived(of_host, render):
    """Return what is stored once B has computed a value from a key that has just changed."""
    key = render.__name__
    make_stale(of_host, key)
    make_stale(of_host, f"other-{key}")
    render("b", key)
    hits = (near := getattr(of_host["b"], "cache", of_host["b"])).statistics().near.hits
    near.get(f"other-{key}")
    assert KIND == "shared" or near.statistics().near.hits == hits + 1, "later reads are hits"
    return render("default", key)


def django_get_or_set(host, key):
    return caches[host].get_or_set(f"of-{key}", lambda: caches[host].get(key))


def django_page(host, key):
    view = cache_page(600, cache=host)(lambda _: HttpResponse(caches[host].get(key)))
    return view(RequestFactory().get("/")).content.decode()


def django_fragment(host, key):
    engine = Engine(builtins=["django.templatetags.cache"])
    template = engine.from_string("{% cache 600 name using=host %}{{ read }}{% endcache %}")
    return template.render(Context({"host": host, "read": lambda: caches[host].get(key)}))


def django_session(engine=cache_engine.SessionStore):
    def visit(host, key, **changes):
        with override_settings(SESSION_CACHE_ALIAS=host):
            session = engine(key)
        session.update(changes)
        session.save()
        return session

    key = visit("b", None, state="old").session_key
    visit("a", key, state="new")
    visit("b", key, visits=2)
    return visit("default", key)["state"]


def django_session_with_own_prefix():
    return django_session(SessionStore)


def django_session_with_own_keys():
    return django_session(TenantSessionStore)


def flask_memoize(host, key):
    return flasks[host].nested(key)


def flask_page(host, key):
    return flasks[host].get(f"/page/{key}").text


def flask_stream(host, key):
    return flasks[host].get(f"/stream/{key}").text


def flask_fragment(host, key):
    return flasks[host].get(f"/fragment/{key}").text


def flask_session_refresh():
    a, b, plain = flasks.values()
    cookie = {"Cookie": b.get("/session?state=old").headers["Set-Cookie"].partition(";")[0]}
    a.get("/session?state=new", headers=cookie)
    b.get("/session", headers=cookie)
    return plain.get("/session", headers=cookie).text


def flask_version_refresh():
    a, b, plain = flasks.values()
    assert b.price("tea") == b.price("tea") == "old"
    database["tea"] = "new"
    a.cache.delete_memoized(a.price)
    b.price("milk")
    return plain.price("tea")


def flask_delete_of_one_call():
    a, b, plain = flasks.values()
    assert b.price("rice") == b.price("rice") == "old"
    a.cache.delete_memoized(a.price)
    assert a.price("rice") == "old"
    database["rice"] = "new"
    b.cache.delete_memoized(b.price, "rice")
    return plain.price("rice")


results = {}
for case in (django_get_or_set, django_page, django_fragment):
    results[case.__name__] = derived(caches, case)
for case in (flask_memoize, flask_page, flask_stream, flask_fragment):
    results[case.__name__] = derived({host: flasks[host].cache for host in HOSTS}, case)
for case in (
    django_session,
    django_session_with_own_prefix,
    django_session_with_own_keys,
    flask_session_refresh,
    flask_version_refresh,
    flask_delete_of_one_call,
):
    results[case.__name__] = case()
json.dump(results, sys.stdout)
