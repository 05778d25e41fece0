"""Real nodes are broken from outside. Many good calls later, each "why" begins with the cause."""

import os
import re
import signal
import socket
import time
from contextlib import ExitStack, asynccontextmanager
from functools import partial
from types import SimpleNamespace

import pytest
import trio

from actors.tracing import explain_calls
from cluster.client import connect
from cluster.client.control.link import ask_node
from cluster.client.machine.call_log import REPORT_AFTER_S
from cluster.client.machine.core import REPORTS_HELD_S
from cluster.launch import launch_cluster
from tests.process.kit.breaking import through
from tests.process.kit.outside_faults import DelayingProxy, flood, node_with_slow_disk
from tests.process.kit.raw import PATIENCE_S, UNHURRIED

pytestmark = [pytest.mark.process, pytest.mark.nightly]

GOOD_CALLS = int(os.environ.get("GOOD_CALLS", "100000"))
FAULT_S = 2.0
"""Far longer than a busy machine delays a call."""
WAITED = r"waited \d+ ms for "


class Incidents:
    """Each method makes a call slow, and returns its chain."""

    def __init__(self, cluster, proxy, redis_port, folder):
        self.cluster = cluster
        self.proxy = proxy
        self.redis_port = redis_port
        self.folder = folder

    async def stopped_node(self, cache):
        pid = self.cluster.nodes[2].pid
        async with trio.open_nursery() as nursery:
            os.kill(pid, signal.SIGSTOP)
            nursery.start_soon(write, cache)
            await trio.sleep(FAULT_S)
            os.kill(pid, signal.SIGCONT)
        return cache.last_chain

    async def delaying_proxy(self, cache):
        self.proxy.delay_s = FAULT_S
        await write(cache)
        self.proxy.delay_s = 0.0
        return cache.last_chain

    async def slow_disk(self, cache):
        flag = self.folder / f"slow-disk-{self.cluster.nodes[2].pid}"
        flag.touch()
        await write(cache)
        flag.unlink()
        return cache.last_chain

    async def overload(self, _cache):
        ways = SimpleNamespace(nodes=[*self.cluster.nodes, SimpleNamespace(ws=self.proxy.address)])
        async with through(ways, self.cluster.nodes[2]) as cache:
            calls = []
            async with trio.open_nursery() as nursery:
                for _ in range(60):
                    nursery.start_soon(flood, self.redis_port, 3_000)
                keys = [f"key-{number}" for number in range(3_000)]
                await trio.sleep(0.3)
                while nursery.child_tasks and len(calls) < 5:
                    await timed(calls, cache, partial(cache.get_many, keys, consistency="ONE"))
            # Reports wait for a busy node, and this transport loses those that the close sends.
            await trio.sleep(REPORTS_HELD_S + 2 * REPORT_AFTER_S)
            await cache.get("key")  # it is answered after the reports before it were read
        return max(calls)[1]  # the chain of the slowest call

    async def large_value(self, cache):
        await cache.set("large", os.urandom(8_000_000), consistency="ALL")
        return cache.last_chain

    async def contended_key(self, _cache):
        async def count():
            async with connect(*self.cluster.addresses, timeout=PATIENCE_S) as cache:
                update = partial(
                    cache.update, "hot", lambda n: (n or 0) + 1, None, timeout=PATIENCE_S
                )
                for _ in range(2):
                    await timed(calls, cache, update)

        calls = []
        async with trio.open_nursery() as nursery:
            for _ in range(8):
                nursery.start_soon(count)
        return max(calls)[1]  # the chain of the slowest call

    async def blocked_client(self, cache):
        self.proxy.delay_s = 0.01  # so that the call is still open
        async with trio.open_nursery() as nursery:
            nursery.start_soon(write, cache)
            await trio.testing.wait_all_tasks_blocked()
            time.sleep(FAULT_S)  # noqa: ASYNC251 - that is the fault
        self.proxy.delay_s = 0.0
        return cache.last_chain


BY_BOTH_PATHS = {
    Incidents.stopped_node: WAITED + "n3: it stalled for",
    Incidents.delaying_proxy: WAITED + r"the network between (\S+ and n2|n2 and n\d)",
    Incidents.slow_disk: WAITED + "the disk of n3",
    Incidents.large_value: "carried 8.0 MB",
    Incidents.blocked_client: WAITED + r"client-\w+: its own program was blocked",
}
WITH_OWN_CLIENTS = {
    Incidents.overload: WAITED + "n3: it was busy",
    Incidents.contended_key: WAITED + "other changes of the same key",
}


async def write(cache):
    await cache.set(f"key-{time.monotonic_ns()}", 1, consistency="ALL")


async def timed(calls, cache, call):
    """Make a call, and append its seconds and its chain to `calls`."""
    began = trio.current_time()
    await call()
    calls.append((trio.current_time() - began, cache.last_chain))


async def make_good_calls(cluster, count, direct):
    async with connect(*cluster.addresses, timeout=PATIENCE_S, direct=direct) as cache:
        for number in range(count):
            await (cache.get("good") if number % 100 else cache.set("good", number))


@asynccontextmanager
async def breakable_nodes(folder):
    """Run three nodes with disks and sampled traces; n2 is behind a proxy."""
    with ExitStack() as stack:
        free = [stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(2)]
        port, redis_port = (each.getsockname()[1] for each in free)
    proxy = DelayingProxy(port)
    anywhere = "127.0.0.1:0"
    async with trio.open_nursery() as nursery:
        (listener,) = await nursery.start(partial(trio.serve_tcp, proxy.serve, 0, host="127.0.0.1"))
        proxy.address = f"127.0.0.1:{listener.socket.getsockname()[1]}"
        async with launch_cluster(
            options=(
                *UNHURRIED, "--data-dir", f"{folder}/{{node}}", "--fsync-interval", "0",
                "--trace", f"{folder}/{{node}}.trace", "--trace-sample", "0.01",
                "--value-max", "8MiB",
            ),
            own_options=[
                (),
                ("--advertise", proxy.address),
                ("--resp", f"127.0.0.1:{redis_port}"),
            ],
            binds=[(each, anywhere) for each in (anywhere, f"127.0.0.1:{port}", anywhere)],
            command=node_with_slow_disk(folder, FAULT_S),
            log_dir=folder,
        ) as cluster:  # fmt: skip
            yield Incidents(cluster, proxy, redis_port, folder)
        nursery.cancel_scope.cancel()


async def test_each_cause_is_named_first_after_many_good_calls(tmp_path):
    expected = {}
    async with breakable_nodes(tmp_path) as incidents:
        n1 = incidents.cluster.nodes[0].ws
        for direct, causes in ((True, BY_BOTH_PATHS), (False, BY_BOTH_PATHS | WITH_OWN_CLIENTS)):
            for incident, cause in causes.items():
                async with connect(n1, timeout=PATIENCE_S, direct=direct) as cache:
                    for _ in range(5):
                        await write(cache)
                        await trio.sleep(0.2)
                    expected[await incident(incidents, cache)] = cause
        async with trio.open_nursery() as nursery:
            for direct in (True, False) * 5:
                nursery.start_soon(make_good_calls, incidents.cluster, GOOD_CALLS // 10, direct)
        in_memory = {
            chain: (await ask_node(n1, "sequence", {"chain": str(chain)}, PATIENCE_S))["why"]
            for chain in expected
        }
    in_files = explain_calls(tmp_path.glob("*.trace"), expected)
    rows = [(expected[it], it, whys[it]) for it in expected for whys in (in_memory, in_files)]
    (tmp_path / "whys.txt").write_text("".join(f"{chain} {why}\n" for _, chain, why in rows))
    assert [(cause, chain, why) for cause, chain, why in rows if not re.match(cause, why)] == []
