"""Locks in real processes that fork or use gevent."""

import os
import subprocess
import sys

import pytest

pytest.importorskip("django")

pytestmark = [pytest.mark.slow, pytest.mark.skipif(not hasattr(os, "fork"), reason="needs fork")]

BACKEND = """
import ctypes, os, sys, time
from cluster.client import django
from cluster.client.adapters import django_lock

django_lock.LOCK_TTL_S = 2
cache = django.Cache(sys.argv[1], {"OPTIONS": {"timeout": 60}})
"""

FORK = f"""{BACKEND}
for timeout in (None, 600):
    with cache.lock("job", timeout=timeout) as lock:
        if child := os.fork():
            assert os.waitpid(child, 0)[1] == 0
            assert lock.owned()
    if not child:
        sys.exit()
    assert not lock.locked()

lock.raise_on_release_error = False
with lock:
    if not os.fork():
        lock.raise_on_release_error = True
        lock.release()
        sys.exit()
    assert os.wait()[1] == 0
    assert not lock.locked()
"""

GEVENT = f"""
from gevent import monkey
monkey.patch_all()
{BACKEND}
with cache.lock("job") as lock:
    time.sleep(0.7)
    ctypes.PyDLL(None).sleep(3)  # holds the GIL, and blocks all greenlets
    assert lock.owned()
assert not lock.locked()
"""

ASYNC_FORK = """
import os, sys, {library}
from cluster.client.{library} import connect

async def main():
    async with connect(sys.argv[1], timeout=60) as cache:
        try:
            async with cache.lock("job", ttl=60):
                if child := os.fork():
                    assert os.waitpid(child, 0)[1] == 0
                    assert await cache.exists("job:lock")
        except BaseException:
            sys.excepthook(*sys.exc_info())
            os._exit(1)
        if not child:
            os._exit(0)

{library}.run(main{call})
"""


@pytest.mark.parametrize(
    "script",
    [
        FORK,
        GEVENT,
        ASYNC_FORK.format(library="asyncio", call="()"),
        ASYNC_FORK.format(library="trio", call=""),
    ],
    ids=["fork", "gevent", "asyncio fork", "trio fork"],
)
def test_only_the_end_of_the_holders_block_releases_a_lock(hypercache_node, script):
    if script is GEVENT:
        pytest.importorskip("gevent")
    command = [sys.executable, "-W", "ignore", "-c", script, hypercache_node.address]
    done = subprocess.run(command, capture_output=True, text=True, check=False, timeout=120)
    assert done.returncode == 0, done.stderr
