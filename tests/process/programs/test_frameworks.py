"""The code of docs/frameworks.md and the FastAPI example work with the real frameworks.

The examples of a cached function and of a rate limit also work on their own.
"""

import os
import re
import sys
from pathlib import Path

import pytest
import trio

from cluster.launch import launch_cluster
from tests.process.kit.raw import PATIENCE_S, PATIENT

pytestmark = pytest.mark.process

ROOT = Path(__file__).parents[3]
PAGE = (ROOT / "docs" / "frameworks.md").read_text()
CODE = re.compile(r"^```python\n(.*?)^```$", re.MULTILINE | re.DOTALL)
CACHED = CODE.findall((ROOT / "docs" / "cached-functions.md").read_text())[0]
LIMIT = CODE.findall((ROOT / "docs" / "locks.md").read_text())[-1]
BLOCKS = [*CODE.findall(PAGE), CACHED, LIMIT]
DJANGO_CALLS = BLOCKS.pop(1) + BLOCKS.pop(1)
EXAMPLE = (ROOT / "docs" / "examples" / "fastapi_app.py").read_text()
ADDRESS = "127.0.0.1:7946"
HURRIED = '"timeout": 1.0, '
"""A short timeout in an example of the docs, which a busy machine cannot keep."""

DJANGO_SETUP = """
import os
os.environ["DJANGO_SETTINGS_MODULE"] = "page"
"""

DJANGO_SHARED = """
from django.contrib.sessions.backends.cache import SessionStore
from django.core.cache import cache
cache.set("page", "old")
while not cache.statistics().near.hits:
    cache.get("page")
session = SessionStore()
session.create()
cache.clear()
print(cache.get("page"), session.exists(session.session_key), session._cache.statistics().near)
"""

FLASK_CACHING = """
from page import app, cache
client = app.test_client()
print(client.get("/reports/7").json, cache.get("view//reports/7"))
cache.set("view//reports/7", {"user": "kept"})
print(client.get("/reports/7").json, client.get("/reports/8").json)
cache.clear()
print(client.get("/reports/7").json)
"""

FLASK_SESSION = """
from page import app
one, other = app.test_client(), app.test_client()
print([each.get("/").json["visits"] for each in (one, one, other, one)])
"""

FASTAPI = """
from fastapi.testclient import TestClient
from page import app
with TestClient(app) as client:
    print(client.get("/reports/7").json(), client.get("/reports/seven").status_code)
"""

FASTAPI_LIMIT = """
from fastapi.testclient import TestClient
from page import app
with TestClient(app) as client:
    answers = [client.get("/limited/reports/7") for _ in range(101)]
print(answers[0].json(), {each.status_code for each in answers[:100]})
print(answers[100].status_code, 0 < int(answers[100].headers["Retry-After"]) <= 60)
"""

FASTAPI_SESSION = """
from fastapi.testclient import TestClient
from page import app
with TestClient(app) as client:
    def visits(sid=None):
        client.cookies.clear()
        if sid:
            client.cookies.set("sid", sid)
        return client.get("/visits").json()["visits"]
    print(visits(), visits(sid := client.cookies["sid"]), visits(), visits(sid), visits("made-up"))
"""

PLAIN = "import page"

CASES = {
    "django": (DJANGO_SETUP + DJANGO_CALLS, "{'name': 'Ada'}\nTrue\n2\n"),
    "flask-caching": (
        FLASK_CACHING,
        "{'user': 7} {'user': 7}\n{'user': 'kept'} {'user': 8}\n{'user': 7}\n",
    ),
    "flask-session": (FLASK_SESSION, "[1, 2, 1, 3]\n"),
    "django-shared": (DJANGO_SETUP + DJANGO_SHARED, "None True None\n"),
    "fastapi": (FASTAPI, "{'user': 7} 422\n"),
    "fastapi-limit": (FASTAPI_LIMIT, "{'user': 7} {200}\n429 True\n"),
    "fastapi-session": (FASTAPI_SESSION, "1 2 1 3 1\n"),
    "cached": (PLAIN, "Report(user=7, rows=[('tea', 3)])\n"),
    "limit": (PLAIN, "[True, True, True, True, True, False]\n[4, 3, 2, 1, 0, 0]\n"),
}


PASTED = [name for name in CASES if not name.startswith("fastapi")]
"""The cases whose code is in `BLOCKS`, in their order."""


async def paste(name, address, folder, script):
    """Save the page's code of that name, with this address, and run a script that imports it."""
    block = BLOCKS[PASTED.index(name)] if name in PASTED else EXAMPLE
    assert ADDRESS in block
    folder /= name
    folder.mkdir()
    (folder / "page.py").write_text(block.replace(ADDRESS, address).replace(HURRIED, ""))
    path = os.pathsep.join([str(folder), str(ROOT), PATIENT])
    with trio.fail_after(PATIENCE_S):
        return await trio.run_process(
            [sys.executable, "-c", script], cwd=folder, env=os.environ | {"PYTHONPATH": path},
            capture_stdout=True, capture_stderr=True, check=False,
        )  # fmt: skip


@pytest.mark.nightly
async def test_the_documented_framework_examples_print_the_expected_output(tmp_path):
    assert len(BLOCKS) == len(PASTED)
    assert HURRIED in PAGE
    said = {}
    async with launch_cluster(1, log_dir=tmp_path / "nodes") as cluster:
        for name, (script, _) in CASES.items():
            done = await paste(name, cluster.nodes[0].ws, tmp_path, script)
            said[name] = done.stdout.decode(), done.stderr.decode()
    assert said == {name: (text, "") for name, (_, text) in CASES.items()}


AWAY = {
    "django": (
        DJANGO_SETUP + re.sub(r"cache\.(add|incr)", "cache.has_key", DJANGO_CALLS),
        "None\nFalse\nFalse\n",
    ),
    "flask-caching": (
        "from page import app\nprint(app.test_client().get('/reports/7').json)",
        "{'user': 7}\n",
    ),
    "fastapi": CASES["fastapi"],
    "fastapi-limit": (
        FASTAPI_LIMIT.replace("101", "2").partition("print(answers[100]")[0],
        "{'user': 7} {200}\n",
    ),
    "cached": (PLAIN, "Report(user=7, rows=[('tea', 3)])\n"),
}


@pytest.mark.nightly
@pytest.mark.parametrize("name", AWAY)
async def test_no_service_fails_without_the_cache(name, tmp_path):
    script, text = AWAY[name]
    done = await paste(name, "127.0.0.1:1", tmp_path, script)
    assert done.stdout.decode() == text, done.stderr.decode()
