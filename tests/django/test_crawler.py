"""A crawler fills the cache of a Django site, and its users stay logged in and can log in."""

import json
import os
import sys
from pathlib import Path

import pytest
import trio

from cluster.launch import launch_cluster
from tests.process.kit.raw import PATIENT

pytestmark = [pytest.mark.process, pytest.mark.nightly]

ROOT = Path(__file__).parents[2]
OPTIONS = ("--resp", "127.0.0.1:0", "--memory-max", "256KiB", "--value-max", "16KiB")
PATIENCE_S = 600

SITE = """
import hashlib, json, sys
import django
from django.conf import settings

def hashed(key, prefix, version):
    return hashlib.sha256(f"{prefix}:{version}:{key}".encode()).hexdigest()

backend, location, state_location = sys.argv[1:]
CACHE = {"BACKEND": backend, "LOCATION": location, "KEY_FUNCTION": hashed}
settings.configure(
    SECRET_KEY="only for this test",
    ALLOWED_HOSTS=["testserver"],
    ROOT_URLCONF=__name__,
    INSTALLED_APPS=["django.contrib.auth", "django.contrib.contenttypes"],
    DATABASES={"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}},
    MIDDLEWARE=[
        "django.contrib.sessions.middleware.SessionMiddleware",
        "django.contrib.auth.middleware.AuthenticationMiddleware",
    ],
    SESSION_ENGINE="django.contrib.sessions.backends.cache",
    CACHES={"default": CACHE, "state": CACHE | {"LOCATION": state_location}},
)
django.setup()

from django.contrib.auth import login
from django.contrib.auth.models import User
from django.core.cache import cache, caches
from django.core.management import call_command
from django.http import JsonResponse
from django.test import Client
from django.urls import path

state = caches["state"]

def home(request):
    request.session.setdefault("currency", "EUR")
    return JsonResponse({"is_logged_in": request.user.is_authenticated})

def article(request, number):
    cache.get_or_set(f"title:{number}", "t" * 90)
    cache.get_or_set(f"comments:{number}", number, 86_400)
    cache.get_or_set(f"text:{number}", "p" * 1500, 3600)
    return home(request)

def log_in(request, name):
    state.add(f"attempts:{name}", 0, 3600)
    assert state.incr(f"attempts:{name}") == 1
    assert state.add(f"login:{name}", "held", 30)
    login(request, User.objects.create(username=name))
    state.incr("logins")
    state.delete(f"login:{name}")
    return home(request)

urlpatterns = [path("", home), path("article/<int:number>", article), path("login/<name>", log_in)]
call_command("migrate", verbosity=0)

def logged_in():
    return sum(user.get("/").json()["is_logged_in"] for user in users)

state.add("logins", 0, None)
state.set("orders", 999, None)
state.incr("orders")
users = [Client() for _ in range(20)]
for number, user in enumerate(users):
    user.get(f"/login/{number}")
for _ in range(60):
    logged_in()
locks = [f"job:{number}" for number in range(10)]
assert all(state.add(name, {"worker": "w" * 200}, 3600) for name in locks)
crawled = []
new_logins = 0
for number in range(1000):  # about ten times as much as fits
    cookie = Client().get(f"/article/{number}").cookies["sessionid"]
    crawled.append("django.contrib.sessions.cache" + cookie.value)
    if number % 10 == 0:
        visitor = Client()
        visitor.get("/")
        visitor.get(f"/login/visitor{number}")
        new_logins += visitor.get("/").json()["is_logged_in"]
    if number % 20 == 0:
        logged_in()
kept = {"users": logged_in(), "locks": len(state.get_many(locks))}
attempts = [state.incr(f"attempts:visitor{number}") for number in range(0, 1000, 10)]
kept |= {"new_logins": new_logins, "attempts": sum(attempts)}
kept |= {name: state.incr(name) for name in ("logins", "orders")}
print(json.dumps(kept | {"crawled": len(cache.get_many(crawled))}))
"""


@pytest.mark.parametrize(
    ("backend", "locations", "declared"),
    [
        pytest.param("cluster.client.django.Cache", ["{0.ws}"] * 2, (), id="own backend"),
        pytest.param(
            "django.core.cache.backends.redis.RedisCache",
            ["redis://{0.resp}/1", "redis://{0.resp}/2"],
            ("--resp-evict", "1"),
            id="redis",
        ),
    ],
)
async def test_logins_counters_and_locks_outlive_the_sessions_and_results_of_a_crawler(
    backend, locations, declared, tmp_path
):
    environment = os.environ | {"PYTHONPATH": os.pathsep.join([str(ROOT), PATIENT])}
    async with launch_cluster(3, options=(*OPTIONS, *declared), log_dir=tmp_path) as cluster:
        addresses = [each.format(cluster.nodes[0]) for each in locations]
        command = [sys.executable, "-c", SITE, backend, *addresses]
        with trio.fail_after(PATIENCE_S):
            done = await trio.run_process(command, env=environment, capture_stdout=True)
    kept = json.loads(done.stdout)
    assert 0 < kept.pop("crawled") < 700
    assert kept == {
        "users": 20,
        "locks": 10,
        "new_logins": 100,
        "attempts": 200,
        "logins": 121,
        "orders": 1001,
    }
