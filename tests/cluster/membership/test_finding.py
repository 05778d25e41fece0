"""How nodes find each other: partial seed lists, moves, restarts, foreign nodes."""

import pytest
import trio

from actors.testing import virtual
from chaos.simulated.cluster import PORT
from cluster.core.membership import peer_directory as core_membership
from cluster.errors import ConnectionLost, InvalidValue, Unavailable
from tests.cluster.kit.memory_cluster import ALL, QUIET, QUORUM, empty_cluster, memory_cluster


@pytest.mark.slow
@virtual()
async def test_a_chain_of_seeds_is_enough_for_one_ring():
    async with empty_cluster() as cluster:
        await cluster.start("n1", bootstrap_expect=4)
        await cluster.start("n2", seeds=("n1",), bootstrap_expect=4)
        await cluster.start("n3", seeds=("n2",), bootstrap_expect=4)
        await cluster.start("n4", seeds=("n3",), bootstrap_expect=4)
        await cluster.serving()
        rings = [await cluster.ask(name, "ring") for name in cluster.names]
        assert len({ring["digest"] for ring in rings}) == 1
        for name in cluster.names:
            await cluster.wait_reachable(name, *cluster.names)


@pytest.mark.slow
@virtual()
async def test_seeds_may_be_up_later_than_those_who_ask_for_them():
    async with empty_cluster() as cluster:
        everyone = ("n1", "n2", "n3")
        # The hosts exist, but nothing listens on them yet.
        for name in everyone:
            cluster.network.transport(name)
            cluster.network.kill(name)
        for name in reversed(everyone):
            await cluster.start(name, seeds=everyone, bootstrap_expect=3, **QUIET)
            await trio.sleep(20)
        await cluster.serving()


@pytest.mark.slow
@virtual()
@pytest.mark.parametrize("seed", range(6))
async def test_founding_survives_lost_introductions(seed):
    everyone = ("n1", "n2", "n3")
    async with empty_cluster(seed) as cluster:
        for message in ("MembersUpdate", "RingState", "RingRequest"):
            cluster.network.faults.drop(everyone, everyone, 0.5, message=message)
        cluster.network.faults.drop(everyone, everyone, 0.1)
        for name in everyone:
            seeds = () if name == "n1" else ("n1",)
            await cluster.start(name, seeds=seeds, bootstrap_expect=3)
        await cluster.serving()
        for name in everyone:
            await cluster.wait_reachable(name, *everyone)


@pytest.mark.slow
@virtual()
async def test_a_seed_list_may_name_the_node_itself():
    async with empty_cluster() as cluster:
        everyone = ("n1", "n2", "n3")
        for name in everyone:
            await cluster.start(name, seeds=everyone, bootstrap_expect=3, **QUIET)
        await cluster.serving()
        for name in everyone:
            await cluster.wait_reachable(name, *everyone)
        await trio.sleep(1)  # until everyone knows that everyone is warm
        before = cluster.frames_but_heartbeats
        await trio.sleep(60)
        assert cluster.frames_but_heartbeats == before, "it stopped dialling itself"


@pytest.mark.slow
@virtual()
async def test_a_restarted_node_at_another_address_takes_its_place_again():
    async with memory_cluster(3) as cluster, cluster.client("n1", "n2") as cache:
        await cache.set("key", "before", consistency=ALL)
        old = cluster.kill("n3")
        await cluster.wait_reachable("n1", "n2")
        new = await cluster.start("n3", host="elsewhere", seeds=("n1",), bootstrap_expect=3)
        assert new.node.boot > old.node.boot
        await cluster.serving("n3")
        await trio.sleep(0.1)  # until the others have heard that it has its replicas again
        for name in cluster.names:
            await cluster.wait_reachable(name, *cluster.names)
        members = (await cluster.ask("n1", "members"))["members"]
        assert {each["id"]: each["address"] for each in members}["n3"] == new.address
        await cache.set("key", "after", consistency=ALL)
        assert len(set((await cluster.held("key")).values())) == 1
        async with cluster.client("n1") as fresh:
            cluster.kill("n2")
            await trio.sleep(1)
            await fresh.set("key", "after", consistency=QUORUM)
        async with cluster.only("n3") as one:
            assert await one.get("key", consistency=QUORUM) == "after"


@pytest.mark.slow
@virtual()
async def test_a_node_restarted_at_its_address_without_seeds_is_found_by_the_others():
    async with memory_cluster(3) as cluster, cluster.client("n2") as cache:
        await cache.set("key", "before", consistency=ALL)
        cluster.kill("n1")
        await cluster.wait_reachable("n2", "n3")
        await cluster.start("n1", bootstrap_expect=3)
        await cluster.serving()
        for name in cluster.names:
            await cluster.wait_reachable(name, *cluster.names)
        await cache.set("key", "after", consistency=ALL)
        async with cluster.only("n1") as one:
            assert await one.get("key") == "after"


@pytest.mark.slow
@virtual()
async def test_a_node_that_only_joins_learns_the_ring_and_coordinates():
    async with memory_cluster(3) as cluster, cluster.client() as cache:
        await cache.set("key", "value", consistency=ALL)
        await cluster.start("n4", seeds=("n2",))
        await cluster.serving("n4")
        await cluster.wait_reachable("n4", *cluster.names)
        assert (await cluster.ask("n4", "ring"))["epoch"] == 1
        async with cluster.only("n4") as one:
            assert await one.get("key") == "value"
            await one.set("key", "by a stranger")
        assert await cache.get("key") == "by a stranger"
        status = await cluster.ask("n4", "status")
        assert (status["records"], status["role"], status["ready"]) == (0, "coordinator", True)
        assert await cluster["n4"].node.control.readiness(1.0) == "", "clients may use it"
        assert cluster.logged("n4 info", "this node coordinates and owns nothing")
        roles = {
            each["id"]: each["role"] for each in (await cluster.ask("n1", "members"))["members"]
        }
        assert roles == dict.fromkeys(("n1", "n2", "n3"), "owner") | {"n4": "coordinator"}


@pytest.fixture
def soon(monkeypatch):
    """Forget members that own nothing after 100 s already, so that there is less to simulate."""
    monkeypatch.setattr(core_membership, "FORGET_AFTER_S", 100.0)


@pytest.mark.swarm
@pytest.mark.usefixtures("soon")
@virtual()
@pytest.mark.parametrize(("end", "membership"), [("kill", "swim"), ("stop", "static")])
async def test_a_coordinator_that_is_gone_is_forgotten_by_all_and_known_again_when_it_returns(
    end, membership
):
    async with memory_cluster(3, membership=membership) as cluster:
        for host in ("first", "second"):
            await cluster.start("n4", host=host, seeds=("n2",), membership=membership)
            for name in cluster.names:
                await cluster.wait_reachable(name, *cluster.names)
            if end == "stop":
                await cluster.stop("n4")
            else:
                cluster.kill("n4")
            await trio.sleep(230)
            for name in cluster.names:
                members = (await cluster.ask(name, "members"))["members"]
                assert [each["id"] for each in members] == ["n1", "n2", "n3"]
                assert (await cluster.ask(name, "status"))["silent"] == []


@pytest.mark.slow
@pytest.mark.usefixtures("soon")
@virtual()
async def test_an_owner_that_is_away_is_never_forgotten():
    async with memory_cluster(3) as cluster:
        cluster.kill("n3")
        await trio.sleep(300)
        members = (await cluster.ask("n1", "members"))["members"]
        assert [(each["id"], each["state"]) for each in members][2] == ("n3", "dead")
        [silent] = (await cluster.ask("n1", "status"))["silent"]
        assert silent["address"] == f"n3:{PORT}"
        lines = [line for line in cluster.log if line.startswith("n1 warning") and "n3" in line]
        assert len(lines) <= 4, "it is not repeated"


@pytest.mark.slow
@virtual()
async def test_seeds_that_lead_nowhere_are_named_once_and_the_node_says_for_whom_it_waits():
    async with empty_cluster() as cluster:
        cluster.network.transport("gone")
        cluster.network.kill("gone")
        await cluster.start("n1", seeds=("gone", "n1"), bootstrap_expect=3)
        await trio.sleep(300)
        reason = await cluster["n1"].node.control.readiness(1.0)
        assert "1 members known, 3 expected" in reason
        assert f"no connection to gone:{PORT}: " in reason
        assert f"no connection to n1:{PORT}: it is this node itself" in reason
        assert sum(f"gone:{PORT}" in line for line in cluster.log) == 1
        await cluster.start("n2", host="gone", bootstrap_expect=3)
        await cluster.start("n3", seeds=("n1",), bootstrap_expect=3)
        await cluster.serving()
        assert cluster.logged("n1 info", f"gone:{PORT} answers, and accepts this node")


@pytest.mark.slow
@virtual()
async def test_a_node_that_nobody_can_dial_back_is_told_so():
    async with memory_cluster(3) as cluster:
        cluster.network.transport("nowhere")
        cluster.network.kill("nowhere")
        await cluster.start("n4", seeds=("n1",), advertise=f"nowhere:{PORT}")
        await trio.sleep(20)
        told = f"no connection to nowhere:{PORT}: it is the address of this node, and n1 cannot"
        assert told in await cluster["n4"].node.control.readiness(1.0)
        assert sum(told in line for line in cluster.log) == 1
        assert cluster.logged("n4 warning", told, "refused handshake")
        assert cluster.logged("n1 warning", f"no node answers at nowhere:{PORT}")


async def conflict_of(cluster, name):
    """Return why a node is not ready, and which ring contradicts its own; each "" if none."""
    reason = await cluster[name].node.control.readiness(1.0)
    return reason, (await cluster.ask(name, "ring")).get("conflict", "")


@pytest.mark.slow
@virtual()
async def test_a_member_that_was_restarted_without_seeds_yields_and_the_others_stay_ready():
    async with memory_cluster(3) as cluster, cluster.client("n1", "n3") as cache:
        await cache.set("key", "value", consistency=ALL)
        await cluster.stop("n2")
        await cluster.start("n2", bootstrap_expect=1)
        await trio.sleep(20)
        reason, _ = await conflict_of(cluster, "n2")
        assert "the two were bootstrapped separately" in reason
        assert "start this node again with --seed" in reason
        for name in ("n1", "n3"):
            reason, conflict = await conflict_of(cluster, name)
            assert reason == ""
            assert conflict.startswith("n2 has another ring")
        await cache.set("key", "new")
        await cluster.stop("n2")
        await cluster.start("n2", seeds=("n1",))
        await cluster.serving("n2")
        await trio.sleep(5)
        for name in cluster.names:
            assert await conflict_of(cluster, name) == ("", "")
        assert await cache.get("key", consistency=ALL) == "new"


@pytest.mark.slow
@virtual()
@pytest.mark.parametrize(
    "options", [{}, {"bootstrap_expect": 1}, {"bootstrap_expect": 1, "seeds": ("n2",)}], ids=str
)
async def test_a_node_that_would_restart_alone_refuses_joins_but_hands_over_its_data(options):
    async with empty_cluster() as cluster:
        await cluster.start("n1", **options)
        async with cluster.client() as cache:
            await cache.set("key", "value")
        await cluster.start("n2", seeds=("n1",), join=True)
        await trio.sleep(10)
        assert await owners_at(cluster, "n1") == ["n1"]
        assert cluster.logged("n2 warning", "join is refused", "plan replace n1 --with n2")
        await cluster.ask("n1", "change", replace="n1=n2")
        await trio.sleep(5)
        with pytest.raises(InvalidValue, match="restart n1 with --seed"):
            await cluster.ask("n2", "change", join="n1")
        await cluster.stop("n1")
        await cluster.start("n1", seeds=("n2",), join=True)
        await trio.sleep(10)
        assert await owners_at(cluster, "n1") == ["n1", "n2"]
        async with cluster.client() as cache:
            assert await cache.get("key", consistency=ALL) == "value"


async def owners_at(cluster, name):
    return [each["id"] for each in (await cluster.ask(name, "ring"))["nodes"]]


@pytest.mark.slow
@virtual()
async def test_a_first_node_with_a_disk_accepts_joins_and_never_serves_alone():
    async with empty_cluster() as cluster:
        await cluster.start("n1", data_dir="disk")
        for name in ("n2", "n3"):
            await cluster.start(name, seeds=("n1",), join=True)
        await trio.sleep(20)
        cluster.kill("n1")
        cluster.network.faults.partition(["n1"], ["n2", "n3"])
        await cluster.start("n1", data_dir="disk")
        await trio.sleep(10)
        assert await owners_at(cluster, "n1") == ["n1", "n2", "n3"]
        async with cluster.only("n1") as one:
            with pytest.raises(Unavailable):
                await one.get("key")


@pytest.mark.slow
@virtual()
async def test_a_first_node_on_a_new_disk_finds_its_peers_before_it_serves():
    async with empty_cluster() as cluster:
        await cluster.start("n1", data_dir="disk")
        for name in ("n2", "n3"):
            await cluster.start(name, seeds=("n1",), join=True)
        await trio.sleep(20)
        async with cluster.client("n2") as cache:
            await cache.set("key", "value", consistency=ALL)
        cluster.kill("n1")
        del cluster.disks["n1"]
        await trio.sleep(5)
        await cluster.start("n1", data_dir="disk")
        async with cluster.only("n1") as one:
            assert await one.get("key", timeout=5) == "value"


@pytest.mark.slow
@virtual()
async def test_a_member_restarted_without_a_disk_or_seeds_finds_its_peers_before_it_serves():
    async with memory_cluster(3) as cluster:
        async with cluster.client("n2") as cache:
            await cache.set("key", "value", consistency=ALL)
        cluster.kill("n1")
        await trio.sleep(5)
        await cluster.start("n1")
        async with cluster.only("n1") as one:
            assert await one.get("key", timeout=5) == "value"


@virtual()
@pytest.mark.parametrize(
    ("options", "within_s"), [({}, 2), ({"bootstrap_expect": 1}, 0.5)], ids=str
)
async def test_a_single_node_serves_a_client_that_connects_at_once(options, within_s):
    async with empty_cluster() as cluster:
        await cluster.start("n1", **options)
        async with cluster.client("n1") as cache:
            await cache.set("key", "value")
            assert await cache.get("key") == "value"
        assert trio.current_time() < within_s


@pytest.mark.slow
@virtual()
async def test_after_a_full_stop_nodes_say_what_to_do_and_found_no_two_rings():
    everyone = ("n1", "n2", "n3", "n4")
    advice = "start each of them with --bootstrap-expect 4"
    async with empty_cluster() as cluster:
        for expected in ({}, {"bootstrap_expect": 3}):
            # They meet in pairs first. Three that met before the fourth would rightly found a ring.
            cluster.network.faults.partition(everyone[:2], everyone[2:])
            for name in everyone:
                await cluster.start(name, seeds=everyone, **expected)
            await trio.sleep(1)
            cluster.network.faults.clear()
            await trio.sleep(30)
            for name in everyone:
                assert (await cluster.ask(name, "ring"))["epoch"] == 0
                assert cluster.logged(f"{name} warning", advice)
                await cluster.stop(name)
            cluster.log.clear()
        for name in everyone:
            await cluster.start(name, seeds=everyone, bootstrap_expect=4)
        await cluster.serving()


@pytest.mark.slow
@virtual()
async def test_two_clusters_that_are_told_of_each_other_both_go_on():
    async with memory_cluster(3) as cluster, cluster.client("n1") as cache:
        await cluster.start("m1", bootstrap_expect=1)
        await cluster.start("m2", seeds=("m1", "n1"))
        await trio.sleep(20)
        for name in ("n1", "n2", "n3", "m1"):
            reason, conflict = await conflict_of(cluster, name)
            assert reason == "", name
            assert "bootstrapped separately" in conflict
        await cache.set("key", "value", consistency=ALL)


@pytest.mark.slow
@virtual()
async def test_founders_that_expect_different_numbers_and_one_that_is_missing_are_told_of():
    async with empty_cluster() as cluster:
        await cluster.start("n1", bootstrap_expect=3)
        await cluster.start("n2", seeds=("n1",), bootstrap_expect=3)
        await trio.sleep(60)
        told = "n1 warning no ring yet: of 3 bootstrap nodes (--bootstrap-expect) it knows n1, n2"
        assert sum(line.startswith(told) for line in cluster.log) == 1
        await cluster.start("n3", seeds=("n1",), bootstrap_expect=4)
        await cluster.serving()
        assert cluster.logged(
            "n3 warning", "--bootstrap-expect is 4 here, and the ring has 3 members"
        )
        await cluster.start("n4", seeds=("n1",), bootstrap_expect=5, join=True)
        await cluster["n4"].node.serving.wait()
        assert not cluster.logged("n4 warning", "--bootstrap-expect"), "it is no founder"


@pytest.mark.swarm
@virtual()
async def test_a_link_that_flaps_is_told_of_a_few_times_and_how_it_ended():
    async with memory_cluster(3) as cluster:
        before = len(cluster.log)
        for _ in range(20):
            faults = cluster.network.faults.partition("n3", ["n1", "n2"])
            await trio.sleep(9)
            for fault in faults:
                fault.stop()
            await trio.sleep(9)
        await trio.sleep(130)
        told = [line for line in cluster.log[before:] if line.startswith("n1 ")]
        assert len(told) < 40, "fewer than two lines for each of the 20 cuts"
        states = [line for line in told if line.partition("n3 ")[2].startswith(("can", "is "))]
        assert "n3 is alive" in states[-1] or "n3 can be reached" in states[-1]


@pytest.mark.slow
@virtual()
async def test_clusters_of_other_names_and_shapes_are_refused_on_both_sides():
    async with memory_cluster(3) as cluster:
        await cluster.start("x1", seeds=("n1",), bootstrap_expect=4, cluster_name="other")
        await cluster.start("x2", seeds=("n1",), bootstrap_expect=4, virtual_nodes=512)
        await cluster.start("x3", seeds=("n1",), bootstrap_expect=4, replication_factor=2)
        await trio.sleep(10)
        for name in ("x1", "x2", "x3"):
            assert await cluster.reachable(name) == [name]
        assert await cluster.reachable("n1") == ["n1", "n2", "n3"]
        for name, reason in (
            ("x1", "cluster 'default', not 'other'"),
            ("x2", "256 virtual nodes, not 512"),
            ("x3", "replication factor 3, not 2"),
        ):
            told = [line for line in cluster.log if line.startswith(name) and reason in line]
            assert len(told) == 1, "once, not at every attempt"
            assert cluster.logged(f"refused {name}", reason)


@pytest.mark.slow
@virtual()
async def test_wall_clocks_that_differ_within_the_limit_do_not_matter():
    async with empty_cluster() as cluster:
        skews = {"n1": -200, "n2": 0, "n3": 200}
        for name, skew_ms in skews.items():
            seeds = () if name == "n1" else ("n1",)
            await cluster.start(name, seeds=seeds, bootstrap_expect=3, skew_ms=skew_ms)
        await cluster.serving()
        stamps = []
        for turn in range(30):
            async with cluster.only(f"n{3 - turn % 3}") as one:
                stamps.append(await one.set("key", turn))
                assert await one.get("key") == turn
        assert stamps == sorted(stamps), "each write comes after the one before it"


@pytest.mark.slow
@pytest.mark.usefixtures("soon")
@virtual()
async def test_a_coordinator_that_could_not_be_dialled_for_long_is_reached_again(monkeypatch):
    async with memory_cluster(3, membership="static") as cluster:
        host = type(cluster.network.transport("other"))
        walled = {"n4"}  # hosts that refuse incoming connections
        refusal = host.refusal
        wall = ("firewall", ConnectionLost)
        monkeypatch.setattr(
            host, "refusal", lambda at, port: wall if at.host in walled else refusal(at, port)
        )
        await cluster.start("n4", seeds=("n1",), membership="static")
        await trio.sleep(250)
        walled.clear()
        await trio.sleep(60)
        assert "n4" in await cluster.reachable("n1")
