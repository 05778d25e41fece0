"""The incidents: how each is staged, and which codes tell the truth about it."""

import math
import os
import random
import time
from collections.abc import Callable
from contextlib import AsyncExitStack, suppress
from functools import partial

import attrs
import trio

from cluster.client import connect
from cluster.errors import ClusterError
from cluster.net.addresses import parse_address
from tests.process.incidents.load import redis_command
from tests.process.incidents.network import CLIENT
from tests.process.incidents.stage import Stage
from tests.process.incidents.verdicts import FAILED_CALLS, TOOLS, Cause

BEFORE_S = 2.0
DISKS = ("--data-dir", "{folder}/data/{node}")
OPEN_FILES = 128
LOOP = "local sum = 0 for i = 1, tonumber(ARGV[1]) do sum = sum + i end return 1"


@attrs.frozen
class Incident:
    """One row. `options` are for all nodes, and `own_options` for some of them.

    The tools in `silent` need not name the cause. `after_s` lets nodes record the incident's end.
    """

    script: Callable
    cause: Cause
    options: tuple[str, ...] = ()
    own_options: dict[str, tuple[str, ...]] = attrs.field(factory=dict)
    silent: tuple[str, ...] = ()
    after_s: float = 6.0

    @property
    def name(self):
        return self.script.__name__

    async def play(self, folder, *, with_text=False, patient=False):
        """Stage the incident in an empty folder, and return the `Evidence`."""
        stage = Stage(folder, with_text=with_text, patient=patient)
        async with stage.running(self.options, self.own_options, relayed=self.cause.is_link):
            await trio.sleep(BEFORE_S)
            await self.script(stage)
            await trio.sleep(self.after_s)
        return stage.evidence


async def lasting(stage, seconds):
    """Wait, and then ask `doctor` while the incident still lasts."""
    await trio.sleep(seconds)
    await stage.ask_doctor()


async def healthy(stage):
    with stage.incident():
        await lasting(stage, 35)


async def stuck_ordered_actor(stage):
    leader = await stage.leader()
    with stage.incident(leader.id), stage.defect(leader.id, "stuck_ordered"):
        await lasting(stage, 10)


async def crashed_replicator(stage):
    """The node exits, and a service manager starts it again."""
    node = stage.cluster.node("n2")
    with stage.incident("n2"):
        with stage.defect("n2", "crashing_replicator"):
            assert await node.wait() == 1
        await stage.ask_doctor()
        await node.restart()
        await stage.ask_doctor()


async def paused_node(stage):
    node = stage.cluster.node("n3")
    with stage.incident("n3"):
        node.pause()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(lasting, stage, 6)
            await trio.sleep(17)
        node.resume()
        await trio.sleep(1)  # the calls that waited in its sockets are read now


async def unreachable_node(stage):
    """Nothing from its peers reaches n3, but what n3 sends arrives, and clients reach it."""

    def firewall(source, target):
        return math.inf if target == "n3" and source != CLIENT else 0.0

    with stage.incident("n3"), stage.network.delaying(firewall):
        await lasting(stage, 12)


async def late_segments(stage):
    """A quarter of the segments for n3 are 200 ms late, as if TCP had sent them again."""
    rng = random.Random(1)
    late = towards_n3(lambda: 0.2 if rng.random() < 0.25 else 0.0)
    with stage.incident("n3"), stage.network.delaying(late):
        await lasting(stage, 60)


async def delayed_node(stage):
    with stage.incident("n3"), stage.network.delaying(towards_n3(lambda: 0.04)):
        await lasting(stage, 35)


def towards_n3(delay_s):
    return lambda _source, target: delay_s() if target == "n3" else 0.0


async def slow_disk(stage):
    with stage.incident("n3"), stage.defect("n3", "slow_disk"):
        await lasting(stage, 20)


async def failing_disk(stage):
    """The disk fails three times for 2 s. `doctor` is asked during the last time."""
    with stage.incident("n2"):
        for _ in range(2):
            with stage.defect("n2", "failing_disk"):
                await trio.sleep(2)
            await trio.sleep(5)
        with stage.defect("n2", "failing_disk"):
            await lasting(stage, 2)


async def eviction(stage):
    """A batch job overfills the cache, and a user misses a key that had no TTL."""
    keys = [f"report:{number}" for number in range(400)]
    with stage.incident("n1", "n2", "n3"):
        async with stage.load.connect() as cache:
            for key in keys:
                write = partial(cache.set, key, os.urandom(100_000))
                await stage.load.record("python", "set", key, write)
                await trio.sleep(0.02)
            for key in keys:
                if await cache.get(key) is None:
                    stage.truth.key = key
                    break
        assert stage.truth.key, "nothing was evicted"
        await lasting(stage, 5)


async def wrong_clock(stage):
    """The clock of n1 has been ten minutes behind since before the node started."""
    stage.truth.key = "order:1"
    with stage.incident("n1", from_start=True):
        for node in stage.cluster.nodes:
            await redis_command(node.resp, "SET", stage.truth.key, node.id)
        await stage.wait_for_story("wrong_clock")
        await stage.ask_doctor()


async def other_options(stage):
    with stage.incident("n3", from_start=True):
        await stage.wait_for_story("options_differ")
        await stage.ask_doctor()


async def long_script(stage):
    """Scripts of 2 s or more keep the leader busy for as long as `doctor` takes."""
    leader = await stage.leader()

    async def run_script(turns):
        call = partial(redis_command, leader.resp_ordered, "EVAL", LOOP, "1", "report", str(turns))
        began = time.monotonic()
        await stage.load.record("ordered", "eval", "report", call)
        return time.monotonic() - began

    turns = 1_000_000
    with stage.incident(leader.id):
        while await run_script(turns) < 2:
            turns *= 2
        async with trio.open_nursery() as nursery:
            nursery.start_soon(lasting, stage, 2)
            while nursery.child_tasks:
                await run_script(turns)


async def repeated_pauses(stage):
    """The process is stopped for 0.4 s of each second, as by a profiler or a snapshot tool."""
    node = stage.cluster.node("n3")
    with stage.incident("n3"):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(lasting, stage, 30)
            while nursery.child_tasks:
                node.pause()
                await trio.sleep(0.4)
                node.resume()
                await trio.sleep(0.6)


async def writing(stage, seconds, key, size, pause_s=0.0):
    """Let one client write a key again and again until `doctor` has answered."""
    value = os.urandom(size)
    async with stage.load.connect(direct=False) as cache, trio.open_nursery() as nursery:
        nursery.start_soon(lasting, stage, seconds)
        while nursery.child_tasks:
            await stage.load.record("python", "set", key, partial(cache.set, key, value))
            await trio.sleep(pause_s)


async def flooded_key(stage):
    with stage.incident("n1", "n2", "n3"):
        await writing(stage, 22, "video", 1_000_000)


async def narrow_link(stage):
    """A client writes 80 kB/s in values of 8 kB, and the links to n3 carry 50 kB/s."""
    with stage.incident("n3"):
        stage.network.bytes_per_s["n3"] = 50_000
        await writing(stage, 40, "page", 8000, 0.1)
        stage.network.bytes_per_s.clear()


async def leaked_connections(stage):
    """Programs open connections to n3 and never close them, until it refuses further ones."""
    node = stage.cluster.node("n3")
    host, port = parse_address(node.http)
    with stage.incident("n3"):
        async with AsyncExitStack() as leaked:
            with suppress(ClusterError):
                for _ in range(OPEN_FILES):
                    await leaked.enter_async_context(connect(node.ws, direct=False, timeout=2))
            for _ in range(OPEN_FILES // 16):
                stream = await leaked.enter_async_context(await trio.open_tcp_stream(host, port))
                await stream.send_all(
                    f"GET /cluster/events HTTP/1.1\r\nHost: {node.http}\r\n\r\n".encode()
                )
            await lasting(stage, 8)


async def hanging_disk(stage):
    with stage.incident("n3"), stage.defect("n3", "hanging_disk"):
        await lasting(stage, 36)


async def crash_loop(stage):
    """The kernel kills n3 three times, and a service manager starts it again."""
    node = stage.cluster.node("n3")
    with stage.incident("n3"):
        for _ in range(3):
            await node.kill()
            await node.restart()
            await trio.sleep(3)
        await stage.ask_doctor()


async def reset_connections(stage):
    """A proxy in front of n3 closes all its connections every second."""
    with stage.incident("n3"):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(lasting, stage, 25)
            while nursery.child_tasks:
                stage.network.reset("n3")
                await trio.sleep(1)


async def contended_key(stage):
    """Several clients increment one counter. No node is at fault."""

    async def count():
        async with stage.load.connect() as cache:
            while True:
                await stage.load.record("python", "incr", "hits", partial(cache.incr, "hits"))
                await trio.sleep(0.1)

    with stage.incident():
        async with trio.open_nursery() as nursery:
            for _ in range(6):
                nursery.start_soon(count)
            await lasting(stage, 15)
            nursery.cancel_scope.cancel()


OUTAGE = {
    *FAILED_CALLS, "members answer", "targets answer", "clients reach every member",
    "keys can be read and written", "cannot_reach", "suspects", "declares_dead", "declares_alive",
    "hears_that_clients_cannot_reach", "needs_other_nodes_to_reach", "no_answer", "quorum_lost",
    "ends_comparisons_early",
}  # fmt: skip
"""The effects of a node that does not answer, whatever the reason."""
LATE = {"probes are answered in time", "late_probes"}
DISTANT = {"nodes are close to each other", "long_round_trip"}
DISK = {"disks keep what nodes hold", "disk"}

_ROWS = (
    Incident(healthy, Cause(), DISKS, silent=TOOLS),
    Incident(
        stuck_ordered_actor,
        Cause(
            {"actors are healthy", "actor_stuck ordered", "mailbox"},
            {*FAILED_CALLS, "ordered databases", "no_answer"},
            slow_s=2.0,
        ),
        ("--defect", "stuck_ordered"),
    ),
    Incident(
        crashed_replicator,
        Cause(
            {"actors are healthy", "actor_crashed replicator", "exits_after_a_crash", "crash"},
            {*OUTAGE, "starts", "notes_an_unclean_restart_of", "nodes keep running"},
        ),
        ("--defect", "crashing_replicator"),
        silent=("doctor", "story"),  # only the trace file outlives the process
        after_s=0.0,
    ),
    Incident(
        paused_node,
        Cause(
            {"members answer", "nodes have not paused", "stands_still", "stall"},
            {*OUTAGE, *LATE},
            slow_s=1.0,
        ),
    ),
    Incident(
        unreachable_node,
        Cause(
            {"every member reaches every other", "cannot_reach", "no_answer", "network"},
            {*OUTAGE, *LATE, "ordered databases", "nodes are ready"},
            is_link=True,
            slow_s=1.0,
        ),
    ),
    Incident(
        late_segments,
        Cause(
            {*LATE, "network"},
            # A late segment holds up those behind it, so even the shortest round trip can be long.
            {"no_answer", "nodes answer quickly", "long_round_trip"},
            is_link=True,
        ),
    ),
    Incident(delayed_node, Cause({*DISTANT, "network"}, {"nodes answer quickly"}, is_link=True)),
    Incident(
        slow_disk,
        Cause({*DISK, "slow_disk"}, slow_s=0.08),
        (*DISKS, "--defect", "slow_disk"),
        silent=("traces",),  # the other two disks form the quorums
    ),
    Incident(
        failing_disk,
        Cause(
            {*DISK, "finds_its_disk_failing"},
            {*OUTAGE, "saves_to_its_disk_again", "ordered databases"},
            slow_s=1.0,
        ),
        (*DISKS, "--defect", "failing_disk"),
        silent=("traces",),  # the other two disks form the quorums
    ),
    Incident(
        eviction,
        Cause({"there is memory for all values", "evicts_records", "evicted"}),
        ("--memory-max", "16MiB", "--trace-sample", "0.1"),
        silent=("traces",),  # most keys are not in the sample
    ),
    Incident(
        wrong_clock,
        Cause({"clocks agree", "wrong_clock", "clock"}),
        own_options={"n1": ("--behind", "600")},
        after_s=0.0,
    ),
    Incident(
        other_options,
        Cause({"nodes have the same options", "options_differ"}),
        own_options={"n3": ("--value-max", "64KiB", "--write-consistency", "ONE")},
        silent=("traces",),  # no call is affected
        after_s=0.0,
    ),
    Incident(
        long_script,
        Cause(
            {"scripts are short", "long_script", "script"},
            {*FAILED_CALLS, "ordered databases"},
            slow_s=1.0,
        ),
    ),
    Incident(
        repeated_pauses,
        Cause(
            {"nodes do not stall", "often_stalls", "stall"},
            {*LATE, *DISTANT, *OUTAGE, "stands_still", "nodes have not paused"},
            slow_s=0.2,
        ),
    ),
    Incident(
        flooded_key,
        Cause({"large values are written sparingly", "large_writes"}),
        silent=("traces",),
    ),
    Incident(
        narrow_link,
        Cause(
            {*DISTANT, *LATE, "every member reaches every other", "network"},
            {*OUTAGE, "links have enough bandwidth", "low_bandwidth"},
            is_link=True,
            slow_s=0.2,
        ),
    ),
    Incident(
        leaked_connections,
        Cause(
            {"members answer", "connections_full", "connections are admitted", "client_connection"},
            {*OUTAGE, "refuses_many_connections"},
        ),
        silent=("traces",),  # `unlisted_failures` checks the refusals
        own_options={"n3": ("--open-files", str(OPEN_FILES))},
    ),
    Incident(
        hanging_disk,
        Cause({*DISK, "disk_behind"}, {*OUTAGE, "ordered databases"}, slow_s=1.0),
        (*DISKS, "--defect", "hanging_disk"),
    ),
    Incident(
        crash_loop,
        Cause(
            {"nodes keep running", "notes_an_unclean_restart_of"}, {*OUTAGE, "starts", "disappears"}
        ),
        silent=("traces",),
    ),
    Incident(
        reset_connections, Cause({*LATE, "cannot_reach"}, OUTAGE, is_link=True), silent=("traces",)
    ),
    Incident(contended_key, Cause(), silent=TOOLS),
)
INCIDENTS = {each.name: each for each in _ROWS}
