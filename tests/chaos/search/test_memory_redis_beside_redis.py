"""The in-memory Redis refuses commands as a real one does when it is a replica, loading or full.

REDIS_SERVER names the `redis-server` program, which must be Redis 7.0 or 7.2.
"""

import os
import re
import shlex
import shutil
import socket
import subprocess
import time
from contextlib import contextmanager, suppress

import pytest
import redis

from cluster.redis.core.commands.table import COMMANDS, Trait
from tests.chaos.kit.applications import holds

PROGRAM = shutil.which(os.environ.get("REDIS_SERVER", "redis-server"))
pytestmark = [pytest.mark.nightly, pytest.mark.skipif(not PROGRAM, reason="needs redis-server")]

REFUSED = re.compile("(OOM|READONLY|LOADING).*|ERR WAIT cannot be used with replica instances")
SESSIONS = [
    "set a 2; get a; del list; expire a 100; incr n; publish news 1; ping; echo 1",
    "lmove list other left left; lpop list; blpop list 0.01; brpoplpush list other 0.01",
    "multi; set a 3; get a; exec; get a",
    "multi; get a; exec",
    "multi; del a; discard",
    "watch a; multi; exec; unwatch",
    "xgroup create stream group $ mkstream; xgroup destroy missing group",
    "script exists abc; flushdb; dbsize",
    """eval "return redis.call('get', 'a')" 0""",
    """eval "return redis.call('set', 'a', 4)" 0; get a""",
    """eval "return redis.pcall('set', 'a', 4)" 0""",
    """eval "redis.call('del', 'list') return redis.call('set', 'a', 5)" 0; get a""",
    """eval "return redis.call('publish', 'news', 1)" 0""",
    """eval "#!lua\nreturn 1" 0""",
    """eval "#!lua flags=no-writes\nreturn 1" 0""",
    """eval "#!lua flags=allow-oom\nreturn redis.call('set', 'a', 6)" 0""",
]
SUBCOMMANDS = {
    "client": "id", "command": "count", "config": "get save", "memory": "usage a",
    "object": "encoding a", "pubsub": "numpat", "script": "exists a", "slowlog": "len",
    "xgroup": "destroy k g", "xinfo": "groups k", "wait": "0 1", "xread": "streams k 0",
    "xreadgroup": "group g c streams k >", "eval": "return 0", "eval_ro": "return 0",
}  # fmt: skip
LEFT_OUT = {"auth", "quit", "sentinel", "waitaof"}
"""The simulation accepts any password, and Redis 7.0 lacks the last two."""


def replies(port, session):
    """Send commands on one connection, and return the replies with the errors' original text."""
    connection = redis.Connection(
        host="127.0.0.1", port=port, protocol=2, driver_info=None, parser_class=VerbatimErrors
    )
    found = []
    for command in session.split("; "):
        connection.send_command(*shlex.split(command))
        try:
            found.append(connection.read_response())
        except redis.ResponseError as error:
            found.append(str(error))
    connection.disconnect()
    return found


class VerbatimErrors(redis._parsers._RESP2Parser):
    @classmethod
    def parse_error(cls, response):
        return redis.ResponseError(response)


def refusals(port):
    """Return the error of a fault, or None, for a call of every command."""
    found = {}
    for name, command in COMMANDS.items():
        if name not in LEFT_OUT and Trait.SUBSCRIBES not in command.traits:
            arguments = SUBCOMMANDS.get(name) or "0.5 " * (abs(command.arity) - 1)
            [reply] = replies(port, f"{name} {arguments}")
            found[name] = (error := REFUSED.match(str(reply))) and error[0]
    return found


def prepare(port):
    replies(port, "flushall; set a 1; rpush list x y z")


@pytest.fixture
def port(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as unused:
        port = unused.getsockname()[1]
    line = [PROGRAM, "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
    line += ["--enable-debug-command", "local", "--loading-process-events-interval-bytes", "1024"]
    with subprocess.Popen(line, stdout=subprocess.PIPE, text=True, cwd=tmp_path) as server:
        try:
            assert any("Ready to accept" in each for each in server.stdout)
            yield port
        finally:
            server.kill()


@contextmanager
def real_fault(port, error):
    if error == "OOM":
        replies(port, "config set maxmemory 1")
        yield
        replies(port, "config set maxmemory 0")
    elif error == "READONLY":
        with socket.socket() as primary:  # it never listens, so the replica keeps its data
            primary.bind(("127.0.0.1", 0))
            replies(port, f"replicaof 127.0.0.1 {primary.getsockname()[1]}")
            yield
            replies(port, "replicaof no one")
    else:
        if replies(port, "ping") == [b"PONG"]:  # otherwise it is still loading
            slow = "config set rdbcompression no; config set key-load-delay 2000"
            replies(port, f"{slow}; debug populate 50000 filler 1100")
            with socket.create_connection(("127.0.0.1", port)) as reloader:
                reloader.sendall(b"DEBUG RELOAD\r\n")
                while replies(port, "ping") == [b"PONG"]:
                    time.sleep(0.05)
        yield


@pytest.mark.parametrize("error", ["OOM", "READONLY", "LOADING"])
def test_the_replies_match(port, error):
    sessions = SESSIONS
    if error == "OOM" and b"redis_version:7" not in replies(port, "info server")[0]:
        # The simulation follows Redis 7, which refuses to queue any command when it is full.
        sessions = [each for each in SESSIONS if not each.startswith("multi")]
    probes = [lambda port, each=each: replies(port, each) for each in sessions]
    probes += [refusals, state_in_info]
    real, simulated = [], []
    for probe in probes:
        prepare(port)
        with real_fault(port, error):
            real.append(probe(port))

    async def scenario(world):
        for probe in probes:
            await world.run_worker(prepare, 1)
            with world.fill_memory() if error == "OOM" else world.fail_over(error=error):
                simulated.append(await world.run_worker(probe, 1))

    holds(scenario, redis=True, nodes=0)
    names = [*sessions, "refusals", "info"]
    assert simulated[-2] == real[-2]
    assert dict(zip(names, simulated, strict=True)) == dict(zip(names, real, strict=True))
    assert any(real[-2].values())


def state_in_info(port):
    info, role = replies(port, "info; role")
    return re.findall(rb"\n(loading:\d|role:\w+)", info), role[0]


def test_eviction_has_the_same_events(port):
    def observe(port, evict):
        store = redis.Redis("127.0.0.1", port)
        store.config_set("notify-keyspace-events", "KEe")
        store.mset({"lock": 1, "order": 1})
        store.expire("lock", 100)
        listener = store.pubsub(ignore_subscribe_messages=True)
        listener.psubscribe("__key*")
        listener.get_message(timeout=5)
        with store.pipeline() as watcher, suppress(redis.WatchError):
            watcher.watch("lock")
            evict()
            watcher.multi()
            watcher.delete("order").execute()
        events = [listener.get_message(timeout=5) for _ in range(2)]
        listener.close()
        return events, store.keys(), store.info()["evicted_keys"]

    def evict_really():
        limit = "config set maxmemory-policy volatile-lru; config set maxmemory 1; ping"
        replies(port, f"{limit}; config set maxmemory 0")

    real = observe(port, evict_really)

    async def scenario(world):
        worker = world.start_worker(observe, 1, lambda: time.sleep(2))
        await world.sleep(1)
        world.evict(volatile=True)
        assert await worker.wait() == real

    holds(scenario, redis=True, nodes=0)
