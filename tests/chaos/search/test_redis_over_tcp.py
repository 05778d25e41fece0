"""redis-py reacts to the simulated faults as it does to those of a real relay and server.

The server is an ordered port, or the `redis-server` program that REDIS_SERVER names.
"""

import asyncio
import os
import select
import socket
import socketserver
import subprocess
import threading
import time
from contextlib import suppress
from importlib import import_module
from itertools import product

import pytest
import redis.asyncio
from redis.backoff import NoBackoff

import cluster.local
from chaos.simulated.workers.points import BEFORE_REQUEST
from tests.chaos.kit.applications import holds
from tests.chaos.search.test_redis_py import done

pytestmark = pytest.mark.process

TIMEOUT_S = 1.0
LOST_REPLY, DROPPED_AFTER, DROPPED_BEFORE = "lost reply", "dropped after", "dropped before"
EXPECTED = {
    (LOST_REPLY, 0): ("TimeoutError", b"1"),
    (LOST_REPLY, 1): (2, b"2"),
    (DROPPED_AFTER, 0): ("ConnectionError", b"1"),
    (DROPPED_AFTER, 1): (2, b"2"),
    (DROPPED_BEFORE, 0): ("ConnectionError", None),
    (DROPPED_BEFORE, 1): (1, b"1"),
}


@pytest.fixture(scope="module")
def server_port():
    if not (program := os.environ.get("REDIS_SERVER")):
        with cluster.local.node(resp_ordered=True) as node:
            yield redis.connection.parse_url(node.ordered_redis_url)["port"]
        return
    with socket.create_server(("127.0.0.1", 0)) as unused:
        port = unused.getsockname()[1]
    line = [program, "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
    with subprocess.Popen(line, stdout=subprocess.PIPE, text=True) as server:
        try:
            assert any("Ready to accept" in each for each in server.stdout)
            yield port
        finally:
            server.kill()


@pytest.fixture
def relay(server_port):
    """Passes bytes on, and applies `faults.pop()` to the next increment."""

    class Handler(socketserver.BaseRequestHandler):
        def handle(self):
            fault, client = None, self.request
            with socket.create_connection(("127.0.0.1", server_port)) as server, suppress(OSError):
                while True:
                    source = select.select([client, server], [], [])[0][0]
                    data = source.recv(65536)
                    if b"INCRBY" in data and relay.faults:
                        fault = relay.faults.pop()
                    if not data or fault == (DROPPED_AFTER if source is server else DROPPED_BEFORE):
                        return
                    if source is client or fault != LOST_REPLY:
                        (server if source is client else client).sendall(data)

    with socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler) as relay:
        relay.daemon_threads, relay.block_on_close, relay.faults = True, False, []
        threading.Thread(target=relay.serve_forever, args=(0.05,)).start()
        yield relay
        relay.shutdown()


async def increment(library, port, retries):
    """Return the result or error, the stored value, and whether the timeout has passed."""
    retry = import_module(f"{library.__name__}.retry").Retry(NoBackoff(), retries)
    errors = [redis.ConnectionError, redis.TimeoutError]
    store = library.Redis(
        host="127.0.0.1", port=port, socket_timeout=TIMEOUT_S, retry=retry, retry_on_error=errors
    )
    await done(store.delete("n"))
    start_s, message = time.monotonic(), ""
    try:
        result = await done(store.incr("n"))
    except redis.RedisError as error:
        result, message = type(error).__name__, str(error)
    has_waited = time.monotonic() - start_s >= TIMEOUT_S
    stored = await done(store.get("n"))
    await done(store.connection_pool.disconnect())
    return result, stored, message, has_waited


@pytest.mark.parametrize("fault", [LOST_REPLY, DROPPED_AFTER, DROPPED_BEFORE])
def test_the_simulation_matches_tcp(relay, fault):
    for library, retries in product((redis, redis.asyncio), (0, 1)):

        def work(library=library, retries=retries):
            return asyncio.run(increment(library, relay.server_address[1], retries))

        relay.faults.append(fault)
        real = work()
        assert real[:2] == EXPECTED[fault, retries]
        assert simulated(work, fault) == (*real[:3], fault == LOST_REPLY)


def simulated(work, fault):
    results, faults = [], [fault]

    async def scenario(world):
        def strike(_, point):
            if (point.request, point.moment) == ("incrby", BEFORE_REQUEST) and faults:
                command = world.supervisor.redis.command
                command.is_lost = faults.pop() == DROPPED_BEFORE
                command.silence_s = TIMEOUT_S + 1 if fault == LOST_REPLY else 0.0

        world.supervisor.simulation.on_point = strike
        results.append(await world.run_worker(work))

    holds(scenario, redis=True)
    return results[0]
