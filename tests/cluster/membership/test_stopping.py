"""A node that is told to stop during its work shuts down cleanly, and no client notices."""

import pytest
import trio

from actors._messaging.ref import Recipient
from actors.testing import virtual
from cluster.assembly.node import DRAIN_TIMEOUT_S
from cluster.client.machine.health import CLOSE_AFTER_S
from cluster.core.messages.operations import Write
from cluster.core.types import Level
from cluster.errors import Unavailable
from cluster.gateway.websocket.client_writer import WriteAndClose
from cluster.gateway.websocket.graceful_close import ACTIVE_WAIT_MAX_S, CLOSE_MAX_S
from cluster.services.messages.front_door import DisconnectClients, Drain
from cluster.services.messages.replicator import ClientBatch, WaitIdle
from cluster.wire.client_messages import FrameHeader
from tests.cluster.kit.memory_cluster import QUIET, memory_cluster
from tests.redis.port.ports import ports, say

CALLERS = 40
PAUSE_S = 0.004
WAY_S = (0.01, 0.02)
"""How long a client needs to hear that a node stops; meanwhile it still sends requests."""
UNREAD_S = 20.0
"""A request that is on its way for so long arrives when the node has stopped."""


class Load:
    """Callers of a client that write, increment and read in a loop; any error ends the test."""

    def __init__(self, cache):
        self.cache = cache
        self.added = 0
        self.longest_s = 0.0

    async def call(self, number):
        cache, key, turn = self.cache, f"key-{number}", 0
        while True:
            turn += 1
            began = trio.current_time()
            await cache.set(key, turn)
            await cache.incr("counter")
            self.added += 1
            assert await cache.get(key) == turn
            self.longest_s = max(self.longest_s, trio.current_time() - began)
            await trio.sleep(PAUSE_S)


@pytest.mark.slow
@virtual()
async def test_all_nodes_restart_one_after_the_other_and_no_caller_notices():
    async with memory_cluster(3) as cluster, cluster.client(timeout=2.0) as cache:
        cluster.network.faults.delay("client-1", cluster.names, *WAY_S)
        cluster.network.faults.delay(cluster.names, "client-1", *WAY_S)
        load = Load(cache)
        async with trio.open_nursery() as nursery:
            for number in range(CALLERS):
                nursery.start_soon(load.call, number)
            for _ in range(2):
                for name in cluster.names:
                    await trio.sleep(0.1)
                    others = tuple(each for each in cluster.names if each != name)
                    life = await cluster.stop(name)
                    assert life.failure is None
                    await cluster.start(name, seeds=others, bootstrap_expect=3)
                    await cluster.serving(name)
            nursery.cancel_scope.cancel()
        # Callers were in the middle of something at the end.
        assert load.added <= await cache.get("counter") <= load.added + CALLERS
        assert load.longest_s < 1.0


def stand_still(seconds):
    """Let time pass in which no task runs, as on a machine that is busy with other programs."""
    trio.lowlevel.current_clock()._now += seconds


@pytest.mark.slow
@pytest.mark.parametrize("seconds", [DRAIN_TIMEOUT_S + 0.5, CLOSE_AFTER_S + 1.0])
@pytest.mark.parametrize("step", [Drain, WaitIdle, DisconnectClients, WriteAndClose])
@virtual()
async def test_no_caller_notices_if_the_machine_stands_still_during_a_shutdown(step, seconds):
    post, steps = Recipient.post, []

    def post_and_stand_still(recipient, message, *arguments, **options):
        if isinstance(message, step) and not steps:
            steps.append(message)
            stand_still(seconds)
        return post(recipient, message, *arguments, **options)

    async with memory_cluster(3, **QUIET) as cluster, cluster.client(timeout=60.0) as cache:
        await cache.set("counter", 0)
        name = cache._driver.core.view.owners_of(b"counter")[0]
        cluster.network.faults.delay("client-1", name, UNREAD_S, UNREAD_S)
        with pytest.MonkeyPatch.context() as patched:
            patched.setattr(Recipient, "post", post_and_stand_still)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(cache.incr, "counter")
                await trio.sleep(0.01)
                await cluster.stop(name)
        assert steps
        assert await cache.get("counter") == 1
        assert not cluster.logged("stopping anyway")


@virtual()
async def test_a_request_that_hangs_holds_up_the_end_for_a_stated_time_only():
    async with memory_cluster(1) as cluster:
        cluster["n1"].node.system.suspend("replicator")
        began = trio.current_time()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(cluster.stop, "n1")
            await trio.sleep_until(began + DRAIN_TIMEOUT_S - 0.01)
            assert not cluster.logged("stopping anyway")
            await trio.sleep(0.02)
            assert cluster.logged("stopping anyway: no answer from /n1/replicator within 3 s")


@pytest.mark.slow
@virtual()
async def test_a_client_that_takes_nothing_holds_up_the_end_for_a_stated_time_only():
    async with memory_cluster(1) as cluster, cluster.client() as cache:
        await cache.set("key", b"x" * 1_000_000)
        cluster["n1"].node.system.suspend("front_door/session-1")
        began = trio.current_time()
        await cluster.stop("n1")
        assert trio.current_time() - began < ACTIVE_WAIT_MAX_S + CLOSE_MAX_S + 1.0


@pytest.mark.slow
@virtual()
async def test_a_node_with_hints_stops_without_a_crash():
    async with memory_cluster(3) as cluster, cluster.client(timeout=2.0) as cache:
        crashes = []
        for name in cluster.names:
            cluster[name].node.system.on_crash.add(crashes.append)
        await cache.set("key", 1)
        cluster.kill("n3")
        await cluster.wait_reachable("n1", "n2")
        await cluster.wait_reachable("n2", "n1")
        for number in range(20):
            await cache.set(f"key-{number}", number)
        life = await cluster.stop("n2")
        assert life.failure is None
        await cluster.stop("n1")
        assert crashes == []


@pytest.mark.slow
@virtual()
async def test_a_node_that_has_disconnected_its_clients_welcomes_no_further_one():
    """It may end at any moment, between its welcome and its last message."""
    async with memory_cluster(3) as cluster, cluster.client() as cache:
        door = cluster["n1"].node.system.ref("front_door")
        await door.ask(Drain())
        await door.ask(DisconnectClients(idle=True))
        with pytest.raises(Unavailable, match="the node is stopping"):
            async with cluster.only("n1"):
                pass
        assert await cache.incr("counter") == 1


@pytest.mark.slow
@virtual()
async def test_a_node_that_stops_holds_back_no_write_for_an_owner():
    async with ports() as (cluster, connect):
        node, link = cluster["n1"].node, await connect("n1")
        coordinator = node._replicator.replica_reader._coordinator
        replicator = node.system.ref("replicator")
        for _ in range(3):
            await say(link, "SET k v")
        await replicator.ask(WaitIdle())
        held = coordinator.counters.writes_held
        write = Write(1 << 40, Level.QUORUM, coordinator.time.now + 1, [b"k"], [b"\1w"], 0)
        replicator.tell(ClientBatch(7, node.system.ref("resp"), FrameHeader(0, 0, 0), [write], 2))
        await replicator.ask(WaitIdle())
        # The write was held back once, and nothing is held back any longer.
        assert (coordinator.counters.writes_held, coordinator.output._held) == (held + 1, {})


@pytest.mark.slow
@virtual()
async def test_a_node_that_is_ending_by_itself_can_be_told_to_stop():
    """Seed 2200351 of `+only_ordered`: it was ending for its disk, and some actors were gone."""
    async with memory_cluster(3, resp="0.0.0.0:6379") as cluster:
        life = cluster["n1"]
        life.is_wanted = False
        life.node.system.stop()
        await life.ended.wait()
        await cluster.stop("n1")
        assert cluster.logged("stopping anyway: /n1/")
