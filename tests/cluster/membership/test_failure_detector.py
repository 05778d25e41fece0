"""The failure detector in whole clusters: states of members, routing around them, and healing."""

import pytest
import trio

from actors.testing import virtual
from chaos.simulated.cluster import PATIENCE_S
from cluster.errors import NodeFailed
from tests.cluster.kit.memory_cluster import ALL, QUORUM, memory_cluster


async def states(cluster, of):
    """Return the state of a node as each other node sees it."""
    seen = {}
    for name in cluster.names:
        if name != of:
            members = (await cluster.ask(name, "members"))["members"]
            seen[name] = next(each["state"] for each in members if each["id"] == of)
    return seen


async def all_see(cluster, of, state):
    return set((await states(cluster, of)).values()) == {state}


async def wait_seen(cluster, of, state, within_s):
    with trio.fail_after(within_s):
        while not await all_see(cluster, of, state):  # noqa: ASYNC110 - virtual time
            await trio.sleep(0.05)


async def incarnation(cluster, name, of):
    """Return the boot id and refutation count of the node `of`, as the node `name` knows them."""
    members = (await cluster.ask(name, "members"))["members"]
    return next(each["incarnation"] for each in members if each["id"] == of)


@pytest.mark.slow
@virtual()
@pytest.mark.parametrize("nodes", [3, 5])
async def test_a_killed_node_is_avoided_at_once_and_dead_within_seven_seconds(nodes):
    async with memory_cluster(nodes) as cluster, cluster.client("n1") as cache:
        await trio.sleep(5)
        cluster.kill("n2")
        began = trio.current_time()
        await cluster.wait_reachable("n1", *cluster.names)
        assert trio.current_time() - began < 1.5
        await cache.set("key", 1, ttl=None, timeout=1)
        await wait_seen(cluster, "n2", "dead", began + 7 - trio.current_time())
        assert cluster.logged("n1 warning n2 is dead")
        await cluster.start("n2", seeds=("n1",), bootstrap_expect=nodes)
        await wait_seen(cluster, "n2", "alive", PATIENCE_S)


@pytest.mark.slow
@virtual()
async def test_a_silent_cut_is_noticed_by_requests_within_a_second_and_a_half():
    async with memory_cluster(3) as cluster:
        await trio.sleep(5)
        cluster.network.faults.partition("n3", ["n1", "n2"])
        began = trio.current_time()
        async with cluster.only("n1") as one:
            await one.set("key", 1)
            await cluster.wait_reachable("n1", "n1", "n2")
            assert trio.current_time() - began < 1.5


@pytest.mark.slow
@virtual()
async def test_an_address_that_moves_with_the_node_is_alive_there():
    async with memory_cluster(3) as cluster:
        cluster.kill("n3")
        await wait_seen(cluster, "n3", "dead", 8)
        old = await incarnation(cluster, "n1", "n3")
        await cluster.start("n3", host="elsewhere", seeds=("n1",), bootstrap_expect=3)
        await wait_seen(cluster, "n3", "alive", 5)
        members = (await cluster.ask("n2", "members"))["members"]
        assert next(m["address"] for m in members if m["id"] == "n3") == "elsewhere:7946"
        assert await incarnation(cluster, "n1", "n3") > old


@pytest.mark.nightly
@pytest.mark.swarm
@virtual()
async def test_a_split_of_five_minutes_heals_and_the_minority_took_no_write():
    async with memory_cluster(5) as cluster, cluster.client("n1") as cache:
        await cache.set("key", "before", consistency=ALL)
        faults = cluster.network.faults.partition(["n4", "n5"], ["n1", "n2", "n3"])
        await trio.sleep(300)
        assert await cluster.reachable("n1") == ["n1", "n2", "n3"]
        assert await cluster.reachable("n4") == ["n4", "n5"]
        await cache.set("key", "after", consistency=QUORUM)
        for fault in faults:
            fault.stop()
        with trio.fail_after(10):
            for name in cluster.names:
                await cluster.wait_reachable(name, *cluster.names)
        # An incarnation is a boot id and a refutation count.
        assert (await incarnation(cluster, "n1", "n5"))[1] > 0, "it has refuted"
        await cache.set("key", "last", consistency=ALL)


@pytest.mark.slow
@virtual()
async def test_a_cut_in_one_direction_is_avoided_by_the_two_and_nobody_is_accused():
    async with memory_cluster(3) as cluster, cluster.client("n3") as cache:
        fault = cluster.network.faults.drop("n1", "n2", 1.0)
        await trio.sleep(30)
        assert await states(cluster, "n2") == {"n1": "unreachable", "n3": "alive"}
        assert await states(cluster, "n1") == {"n2": "unreachable", "n3": "alive"}
        await cache.set("key", 1, consistency=ALL)
        fault.stop()
        await wait_seen(cluster, "n1", "alive", 3)
        await wait_seen(cluster, "n2", "alive", 3)


@pytest.mark.slow
@virtual()
async def test_a_node_that_is_stopped_says_goodbye():
    async with memory_cluster(3) as cluster:
        await trio.sleep(3)
        await cluster.stop("n2")
        assert await all_see(cluster, "n2", "left")
        await trio.sleep(60)
        assert await all_see(cluster, "n2", "left")
        assert not cluster.logged("n2 is suspected")
        await cluster.start("n2", seeds=("n1",), bootstrap_expect=3)
        await wait_seen(cluster, "n2", "alive", PATIENCE_S)


@pytest.mark.slow
@virtual()
async def test_a_crash_of_the_detector_ends_the_node():
    async with memory_cluster(3) as cluster:
        life = cluster["n1"]
        life.crash("failure_detector")
        with trio.fail_after(PATIENCE_S):
            await life.ended.wait()
        assert isinstance(life.failure, NodeFailed)
        assert str(life.failure).startswith("/n1/failure_detector ended after 0 restarts")


@pytest.mark.slow
@virtual()
async def test_a_crash_of_peers_leaves_what_the_detector_knows():
    async with memory_cluster(3) as cluster:
        cluster.kill("n3")
        await wait_seen(cluster, "n3", "dead", 8)
        cluster["n1"].crash("peers")
        await trio.sleep(1)
        assert await states(cluster, "n3") == {"n1": "dead", "n2": "dead"}
        assert await cluster.reachable("n1") == ["n1", "n2"]


@pytest.mark.slow
@virtual()
async def test_static_membership_probes_nobody_and_accuses_nobody():
    async with memory_cluster(3, membership="static") as cluster:
        names = [each.name for each in cluster["n1"].node.registry.families()]
        assert "hypercache_dist_heartbeat_successes_total" not in names
        cluster.network.faults.partition("n3", ["n1", "n2"])
        await trio.sleep(60)
        assert await states(cluster, "n3") == {"n1": "alive", "n2": "alive"}
        cluster.network.faults.clear()
        cluster.kill("n2")
        await wait_seen(cluster, "n2", "unreachable", 5)


@pytest.mark.slow
@virtual()
async def test_a_node_without_detector_is_not_accused_for_saying_nothing():
    async with memory_cluster(2) as cluster:
        await cluster.start("n3", seeds=("n1",), membership="static")
        await cluster.wait_reachable("n1", "n1", "n2", "n3")
        await trio.sleep(120)
        assert await all_see(cluster, "n3", "alive")
        cluster.network.faults.partition("n3", ["n1", "n2"])
        await trio.sleep(40)
        assert not {"suspect", "dead"} & {*(await states(cluster, "n3")).values()}


@pytest.mark.slow
@virtual()
@pytest.mark.parametrize("heard_by", ["hello", "welcome", "member list"])
async def test_a_node_that_dies_before_its_first_probe_message_is_declared_dead(heard_by):
    async with memory_cluster(3) as cluster:
        old_boot, _ = await incarnation(cluster, "n1", "n3")
        await cluster.stop("n3")
        await trio.sleep(1)  # until the old connections are closed
        faults = cluster.network.faults
        for message in ("Ping", "Ack", "PingRequest", "StateDigest", "StateList", "MembersUpdate"):
            faults.drop("n3", ["n1", "n2"], 1, message=message)
        if heard_by == "member list":
            faults.partition("n3", ["n1"])
            cluster["n2"].node.system.suspend("failure_detector")
        elif heard_by == "hello":
            faults.drop(["n1", "n2"], "n3", 1, message="Hello")
        else:
            faults.drop("n3", ["n1", "n2"], 1, message="Hello")
        await cluster.start("n3", seeds=("n1", "n2"))
        with trio.fail_after(30):
            while (await incarnation(cluster, "n1", "n3"))[0] == old_boot:  # noqa: ASYNC110
                await trio.sleep(0.05)
        cluster.kill("n3")
        await trio.sleep(40)
        assert (await states(cluster, "n3"))["n1"] == "dead"


@pytest.mark.slow
@virtual()
async def test_member_state_changes_are_recorded_as_events_and_counted():
    async with memory_cluster(3) as cluster:
        await trio.sleep(3)
        cluster.kill("n2")
        await wait_seen(cluster, "n2", "dead", 8)
        texts = [e.text for e in cluster["n1"].node.events.after(0) if e.subject == "n2"]
        assert [text.split(":")[0] for text in texts if "suspected" in text or "dead" in text] == [
            "n2 is suspected to be dead",
            "n2 is dead",
        ]
        await cluster.stop("n3")
        for state in ("suspect", "dead", "left"):
            changed = "hypercache_dist_member_transitions_total"
            assert cluster["n1"].counter(changed, state=state) == 1, state


@pytest.mark.slow
@virtual()
async def test_the_members_page_and_the_counters_show_it():
    async with memory_cluster(3) as cluster:
        await trio.sleep(60)
        life = cluster["n1"]
        assert life.counter("hypercache_dist_heartbeat_successes_total") >= 55
        assert life.counter("hypercache_dist_heartbeat_failures_total") == 0
        assert life.counter("hypercache_dist_members", state="alive") == 2
        assert life.counter("hypercache_dist_gossip_refused_total") == 0
        assert await incarnation(cluster, "n1", "n2") == [cluster["n2"].node.boot, 0]
        sent = life.counter("hypercache_dist_gossip_sent_messages_total")
        assert 100 < sent < 160, "two a second, and some at the beginning"
