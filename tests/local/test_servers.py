"""The workers of real servers share a node."""

import http.client
import os
import signal
import socket
import subprocess
import sys
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

import pytest

from tests.kit.waiting import block_until
from tests.local.kit.watching import has_ended, pids
from tests.process.kit.raw import PATIENCE_S

pytestmark = pytest.mark.process

ROOT = Path(__file__).parents[2]

COMMON = f"""
import os
from cluster.local import shared

NODE, OPTIONS = shared(os.environ["DIRECTORY"]), {{"timeout": {PATIENCE_S}}}
"""

DJANGO = """
from django.conf import settings
from django.core.cache import cache
from django.core.wsgi import get_wsgi_application
from django.http import HttpResponse
from django.urls import path

backend = {"BACKEND": "cluster.client.django.Cache", "LOCATION": NODE, "OPTIONS": OPTIONS}
settings.configure(ROOT_URLCONF=__name__, ALLOWED_HOSTS=["*"], CACHES={"default": backend})

def count(request):
    cache.add("n", 0, None)
    return HttpResponse(f"{os.getpid()} {cache.incr('n')}")

urlpatterns = [path("", count)]
app = get_wsgi_application()
"""

FLASK = """
from flask import Flask
from flask_caching import Cache

app = Flask(__name__)
app.config.update(CACHE_TYPE="cluster.client.flask.caching", CACHE_ARGS=[NODE])
cache = Cache(app, config={"CACHE_OPTIONS": OPTIONS})
cache.set("loaded", 1)  # with --preload, this starts the node before the forks

@app.get("/")
def count():
    return f"{os.getpid()} {cache.cache.inc('n')}"
"""

STARLETTE = """
from contextlib import asynccontextmanager
from starlette.applications import Starlette
from starlette.responses import PlainTextResponse
from starlette.routing import Route
from cluster.client.asyncio import connect

@asynccontextmanager
async def lifespan(app):
    with NODE:
        async with connect(NODE.url, mutual_auth=True, **OPTIONS) as app.state.cache:
            yield

async def count(request):
    return PlainTextResponse(f"{os.getpid()} {await app.state.cache.incr('n')}")

app = Starlette(routes=[Route("/", count)], lifespan=lifespan)
"""

GUNICORN = "gunicorn --config python:limits --workers 2 --bind fd://{}"
SERVERS = {
    "sync": (GUNICORN, DJANGO),
    "preload": (f"{GUNICORN} --preload", FLASK),
    "gevent": (f"{GUNICORN} --worker-class gevent", DJANGO),
    "uvicorn": (
        f"uvicorn --workers 2 --timeout-worker-healthcheck {PATIENCE_S:.0f} --fd {{}}",
        STARLETTE,
    ),
}


@contextmanager
def serving(command, directory):
    """Run a server; yields its address."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        address = listener.getsockname()
        server = subprocess.Popen(
            [sys.executable, "-m", *command.format(listener.fileno()).split(), "shop:app"],
            cwd=directory.parent,
            env={**os.environ, "PYTHONPATH": str(ROOT), "DIRECTORY": str(directory)},
            pass_fds=[listener.fileno()],
        )
    with server:
        try:
            yield address
        finally:
            server.terminate()
    with pytest.raises(ConnectionRefusedError):  # the node has not inherited the server's port
        socket.create_connection(address)


def visits(address):
    """Make some requests at once. Returns the worker and the count of each."""
    with ExitStack() as stack:
        asked = [http.client.HTTPConnection(*address, timeout=PATIENCE_S) for _ in range(4)]
        for each in asked:
            stack.enter_context(closing(each)).request("GET", "/")
        return [tuple(map(int, each.getresponse().read().split())) for each in asked]


@pytest.mark.nightly
@pytest.mark.parametrize("name", SERVERS)
def test_workers_share_a_node_that_outlasts_them_and_ends_with_the_server(name, directory):
    command, program = SERVERS[name]
    (directory.parent / "shop.py").write_text(COMMON + program)
    limits = f"timeout = {PATIENCE_S:.0f}\ncontrol_socket_disable = True\n"
    (directory.parent / "limits.py").write_text(limits)
    seen = []

    def workers():
        seen.extend(visits(address))
        return {worker for worker, _ in seen}

    with serving(command, directory) as address:
        block_until(lambda: len(workers()) == 2)
        running = pids(directory)
        os.kill(seen[0][0], signal.SIGKILL)
        block_until(lambda: len(workers()) == 3)
        assert pids(directory) == running != {}
    assert sorted(count for _, count in seen) == list(range(1, len(seen) + 1))
    block_until(lambda: has_ended(directory))
