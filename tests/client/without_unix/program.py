"""Uses nodes as a program on Windows would: `program.py ADDRESS CA_FILE CLOSED_ADDRESS`.

It hides the names that only Unix has before it imports anything of ours. Other packages are
imported first, since they have their own code for Windows. `epoll` and `AF_UNIX` stay for them.
"""

# ruff: noqa: E402
import asyncio
import contextlib
import importlib
import io
import json
import os
import pkgutil
import re
import select
import selectors
import signal
import sys
import time
from pathlib import Path

import django.core.cache
import flask
import flask_caching
import freezegun
import pytest
import trio

HIDDEN = {
    os: r"fork.*|register_at_fork|get(e?[ug]id|pgid|loadavg)|setsid|killpg|f?chown|fchmod|.*xattr"
    r"|sync|fdatasync|p(read|write)v?|lockf|uname|sysconf|sched_.*|[gs]et_blocking|statvfs|mkfifo"
    r"|O_(NONBLOCK|CLOEXEC|NOCTTY|DIRECTORY|NOFOLLOW)",
    select: r"poll|POLL.*",
    signal: r"SIG(?!_|ABRT|FPE|ILL|INT|SEGV|TERM).*|pthread_.*|alarm|[gs]etitimer|pause",
    time: r"clock_.*|CLOCK_.*|tzset",
    importlib.import_module("mmap"): r"MAP_.*|MADV_.*|PROT_.*",
    importlib.import_module("socket"): r"MSG_(DONTWAIT|NOSIGNAL)|TCP_USER_TIMEOUT|SO_REUSEPORT",
    trio.lowlevel: r"FdStream",
}
importlib.import_module("loguru")
assert not {"actors", "cluster"} & sys.modules.keys()
for module, names in HIDDEN.items():
    for name in filter(re.compile(names).fullmatch, dir(module)):
        delattr(module, name)
sys.modules |= dict.fromkeys(("fcntl", "grp", "pty", "pwd", "resource", "termios", "tty"))
sys.platform = "without unix"
time.monotonic = lambda exact=time.monotonic: int(exact() * 64) / 64  # as coarse as on Windows

import actors.tracing
import cluster.client
from cluster import launch, local
from cluster.cli.main import main
from cluster.client import asyncio as on_asyncio
from cluster.client import blocking
from cluster.client.caching import cached
from cluster.errors import ConfigError, Unavailable

ADDRESS, CA, CLOSED = sys.argv[1:]
URL = f"hypercaches://{ADDRESS}?tls_ca={CA}"
LARGE = dict.fromkeys("abcdefgh", bytes(900_000))
NEEDS = "needs Linux or macOS: "
SCENARIO = """
async def scenario(world):
    async with world.cache() as cache:
        await cache.set("cart", "tea")
"""


def import_all():
    for package in (actors, cluster.client, cluster.cli):
        for each in pkgutil.walk_packages(package.__path__, f"{package.__name__}."):
            importlib.import_module(each.name)
    importlib.import_module("cluster.local.fixtures")  # pytest loads it in every project


async def use_async_client(connect):
    async with connect(URL, timeout=60) as cache, cache.lock("lock", ttl=60):
        await cache.set_many(LARGE)
        assert await cache.get_many(LARGE) == LARGE
    with pytest.raises(Unavailable, match="connection refused"):
        async with connect(CLOSED):
            pass


def use_blocking_client():
    with blocking.connect(URL, timeout=60, near=5) as cache, cache.lock("lock", ttl=60):
        cache.set_many(LARGE)
        assert cache.get_many(LARGE) == LARGE
        cache.delete_many(LARGE)

        @cached(cache, ttl=60)
        def drawn():
            return os.urandom(8)

        assert drawn() == drawn()
    with pytest.raises(Unavailable, match="connection refused"):
        blocking.connect(CLOSED)


def use_frameworks():
    options = {"timeout": 60}
    backend = {"BACKEND": "cluster.client.django.Cache", "LOCATION": URL, "OPTIONS": options}
    django.conf.settings.configure(CACHES={"default": backend})
    config = {"CACHE_TYPE": "cluster.client.flask.caching", "CACHE_ARGS": [URL]}
    of_flask = flask_caching.Cache(flask.Flask("shop"), config=config | {"CACHE_OPTIONS": options})
    for cache in (django.core.cache.cache, of_flask):
        cache.set("cart", {1, 2})
        assert cache.get("cart") == {1, 2}


def command(line, *codes, is_terminal=False):
    """Return what a command prints; with a code other than 0, its remarks."""
    out, remarks = io.TextIOWrapper(io.BytesIO(), write_through=True), io.StringIO()
    out.isatty = lambda: is_terminal
    with contextlib.redirect_stdout(out), contextlib.redirect_stderr(remarks):
        try:
            code = main(line.split())
        except SystemExit as ended:
            code = ended.code
    assert code in (codes or [0]), (line, code, remarks.getvalue())
    return remarks.getvalue() if code else out.buffer.getvalue()


def use_commands():
    os.environ.update(HYPERCACHE_URL=URL, HYPERCACHE_TIMEOUT="60s")
    command("set greeting hello")
    Path("backup").write_bytes(command("export -"))
    command("del greeting")
    command("import backup --overwrite")
    assert command("get greeting") == b"hello\n"
    for line in ("--help", "status", "ring", "keys", "top", "story", "clients", "token web"):
        assert command(line, is_terminal=True), line
    for line in ("hot-keys", "large-keys", "slow-requests", "sync", "incr visits", "clear --all"):
        command(line)
    command("doctor", 0, 1)
    for view in ("", "--stats", "--slow", "--story", "--perfetto out.json"):
        command(f"trace node.trace {view}")


def use_a_node_in_a_thread():
    selectors.DefaultSelector = selectors.SelectSelector
    redis = importlib.import_module("redis")  # now, so that it notices that `poll` is missing
    with (
        local.node(resp=True, virtual_nodes=256) as node,
        redis.from_url(node.redis_url, socket_timeout=60) as client,
    ):
        assert [client.incr("visits") for _ in range(3)] == [1, 2, 3]
        assert client.info()["hypercache_node"] == node.id


def run_a_scenario():
    Path("one.py").write_text(SCENARIO)
    os.environ["PYTHONHASHSEED"] = "0"  # or the command would restart this program
    assert json.loads(command("chaos run one.py --nodes 1 --json"))["verdict"] == "held"


def try_the_rest():
    with_files = "export a", "restore . --to-file a", "token web --file a"
    for line in ("node -h", "dev --base-port 0", "bench -h", "chaos swarm", *with_files):
        assert NEEDS in command(line, 2), line

    async def start_processes():
        async with launch.launch_cluster(1):
            pass

    starts = (
        lambda: local.node(data_dir="a"),
        lambda: local.node(trace="a"),
        lambda: local.shared("a"),
        lambda: trio.run(start_processes),
    )
    for start in starts:
        with pytest.raises(ConfigError, match=NEEDS):
            start()
    with pytest.raises(OSError, match=NEEDS):
        trio.run(actors.tracing.TraceWriter("a", actors.TraceLog("n1", prefix=1)).run)
    assert not Path("a").exists()


import_all()
with freezegun.freeze_time():
    importlib.reload(cluster.environment)
trio.run(use_async_client, cluster.client.connect)
asyncio.run(use_async_client(on_asyncio.connect))
use_blocking_client()
use_frameworks()
use_commands()
use_a_node_in_a_thread()
run_a_scenario()
try_the_rest()
