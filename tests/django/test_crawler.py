"""A crawler fills the cache of a Django site with sessions, and its users stay logged in."""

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
import json, sys
import django
from django.conf import settings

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
    CACHES={"default": {"BACKEND": sys.argv[1], "LOCATION": sys.argv[2]}},
)
django.setup()

from django.contrib.auth import login
from django.contrib.auth.models import User
from django.core.cache import cache
from django.core.management import call_command
from django.http import JsonResponse
from django.test import Client
from django.urls import path

def home(request):
    request.session.setdefault("currency", "EUR")
    return JsonResponse({"is_logged_in": request.user.is_authenticated})

def log_in(request, name):
    login(request, User.objects.create(username=name))
    return home(request)

urlpatterns = [path("", home), path("login/<name>", log_in)]
call_command("migrate", verbosity=0)

def logged_in():
    return sum(user.get("/").json()["is_logged_in"] for user in users)

users = [Client() for _ in range(20)]
for number, user in enumerate(users):
    user.get(f"/login/{number}")
for _ in range(20):
    logged_in()
locks = [f"job:{number}" for number in range(10)]
assert all(cache.add(name, "worker 1", 3600) for name in locks)
crawled = []
for number in range(1500):
    cookie = Client().get("/").cookies["sessionid"]
    crawled.append("django.contrib.sessions.cache" + cookie.value)
    if number % 10 == 0:
        cache.set(f"page:{number}", "p" * 2000, 3600)
    if number % 20 == 0:
        logged_in()
kept = {"users": logged_in(), "locks": len(cache.get_many(locks))}
print(json.dumps(kept | {"crawled": len(cache.get_many(crawled))}))
"""


@pytest.mark.parametrize(
    ("backend", "location"),
    [
        pytest.param("cluster.client.django.Cache", "{0.ws}", id="own backend"),
        pytest.param("django.core.cache.backends.redis.RedisCache", "redis://{0.resp}", id="redis"),
    ],
)
async def test_logins_and_locks_outlive_the_sessions_of_a_crawler(backend, location, tmp_path):
    environment = os.environ | {"PYTHONPATH": os.pathsep.join([str(ROOT), PATIENT])}
    async with launch_cluster(3, options=OPTIONS, log_dir=tmp_path) as cluster:
        command = [sys.executable, "-c", SITE, backend, location.format(cluster.nodes[0])]
        with trio.fail_after(PATIENCE_S):
            done = await trio.run_process(command, env=environment, capture_stdout=True)
    kept = json.loads(done.stdout)
    assert (kept["users"], kept["locks"]) == (20, 10), kept
    assert 0 < kept["crawled"] < 1000
