"""Two clusters in one network, with equal names, node ids and rings: none gets the other's data."""

from contextlib import asynccontextmanager
from unittest.mock import patch

import pytest
import trio

from actors.testing import virtual
from chaos.simulated.cluster import PORT, SimulatedCluster
from chaos.simulated.watch import behaviour_of
from cluster.client import connect
from cluster.client.control.link import OtherNode, TargetsAsker
from cluster.core.journal.saved_state import SavedState
from cluster.core.ring.ring_spec import UNKNOWN_ADDRESS
from cluster.errors import ClusterError, Unavailable
from cluster.gateway.websocket.front_door import FrontDoor
from cluster.management.control.forwarding import ask_member
from cluster.services.peers.peers import Peers
from tests.cluster.kit.memory_cluster import ALL, empty_cluster, memory_cluster

pytestmark = pytest.mark.slow

NAMES = ("n1", "n2", "n3")
ELSEWHERE = ("x1", "x2", "x3")
DISK = {"data_dir": "disk"}
REDIAL_S = 6.0
"""Time in which clients and nodes have tried every address that they know."""


@asynccontextmanager
async def beside(cluster):
    """Provide a second cluster in the same network, without nodes."""
    async with trio.open_nursery() as nursery:
        yield SimulatedCluster(nursery, cluster.seed + 1, network=cluster.network)
        nursery.cancel_scope.cancel()


async def start_all(cluster, hosts, seeds=None, **options):
    for name, host in zip(NAMES, hosts, strict=True):
        given = hosts if seeds is None else seeds
        await cluster.start(name, host=host, seeds=given, bootstrap_expect=3, **options)
    await cluster.serving()
    for name in NAMES:
        await cluster.wait_reachable(name, *NAMES)


async def stop_all(cluster):
    for name in cluster.names:
        await cluster.stop(name)


async def mark(cluster, value):
    """Write a value by which `whose` recognizes this cluster."""
    async with cluster.client_at(f"writer-{value}") as cache:
        await cache.set("whose", value, consistency=ALL)


async def whose(cluster):
    """Return the value that `mark` has written to the cluster."""
    async with cluster.client_at(f"reader-{trio.current_time()}") as cache:
        return await cache.get("whose")


def front_door_of(life):
    return behaviour_of(life, "front_door", FrontDoor)._reader_context


async def addresses_told(cluster, name):
    """Return the hosts that a node names in its ring and in its list of members."""
    ring = front_door_of(cluster[name]).ring.view.members
    members = (await cluster.ask(name, "members"))["members"]
    told = [each.address for each in ring] + [each["address"] for each in members]
    return {each.removesuffix(f":{PORT}") for each in told}


@virtual()
@pytest.mark.parametrize("seeds", [("n1",), NAMES], ids=["no seed", "a seed"])
async def test_an_address_that_a_member_has_left_leads_no_client_or_node_astray(seeds):
    async with empty_cluster() as prod, beside(prod) as staging:
        await start_all(prod, NAMES, **DISK)
        await mark(prod, "prod")
        async with prod.client(*seeds) as cache:
            await prod.stop("n3")
            await prod.start("n3", host="moved", seeds=("n1",), **DISK)
            await trio.sleep(REDIAL_S)
            await start_all(staging, ("x1", "x2", "n3"))
            await mark(staging, "staging")
            await staging.stop("n1")  # so that its id is free
            await prod.stop("n3")
            await trio.sleep(1)
            assert await staging.reachable("n3") == ["n2", "n3"]
            await stop_all(prod)
            await trio.sleep(REDIAL_S)
            with pytest.raises(Unavailable, match="n3 belongs to another cluster"):
                await cache.set("whose", "lost")
            await start_all(prod, ("n1", "n2", "moved"), **DISK)
            await trio.sleep(REDIAL_S)
            assert await cache.get("whose") == "prod"
        assert await whose(staging) == "staging"


@virtual()
async def test_a_stranger_at_the_address_of_a_dead_member_is_asked_nothing():
    async with memory_cluster(3, **DISK) as prod, beside(prod) as staging:
        await stop_all(prod)
        await start_all(staging, ("x1", "x2", "n3"))
        for name in ("n1", "n2"):
            await prod.start(name, seeds=("n1",), **DISK)
        await prod.serving()
        assert prod.logged("n1 warning", f"n3 at n3:{PORT} belongs to another cluster")
        assert await addresses_told(staging, "n3") == {"x1", "x2", "n3"}
        ask = TargetsAsker([f"n1:{PORT}"], prod._environment("shell", "shell"))
        for name in ("n1", "n2"):
            assert (await ask(f"{name}:{PORT}", "status", {}, 1.0))["node"] == name
        with pytest.raises(OtherNode, match="another cluster"):
            await ask(f"n3:{PORT}", "drain", {"force": 1}, 1.0)
        with pytest.raises(Unavailable, match="another cluster"):
            await ask_member(prod["n1"].node._wiring.node, "n3", f"n3:{PORT}", "status", {}, 1.0)


@virtual()
async def test_a_client_finds_a_new_cluster_of_the_same_name_at_its_seeds(caplog):
    async with memory_cluster(3) as cluster, cluster.client() as cache:
        await stop_all(cluster)
        await start_all(cluster, NAMES, cluster_name="other")
        await trio.sleep(REDIAL_S)
        with pytest.raises(Unavailable, match="'other', not 'default'"):
            await cache.get("whose")
        await stop_all(cluster)
        await start_all(cluster, ("x1", "n2", "x3"))
        await mark(cluster, "new")
        await trio.sleep(REDIAL_S)
        assert await cache.get("whose") == "new"
    assert caplog.text.count(f"its seed n2:{PORT} leads to one that was bootstrapped again") == 1


@virtual()
@pytest.mark.parametrize("rows", [2, 3], ids=["journal of 0.3.0", "with cluster ids"])
async def test_copies_of_disks_are_a_cluster_of_their_own(rows):
    as_rows = SavedState.as_rows
    async with empty_cluster() as prod, beside(prod) as staging:
        with patch.object(SavedState, "as_rows", lambda state: as_rows(state)[:rows]):
            await start_all(prod, NAMES, **DISK)
            await mark(prod, "prod")
            await stop_all(prod)
        staging.disks.update({name: prod.copy_of_disk(name) for name in NAMES})
        await start_all(prod, NAMES, seeds=(), **DISK)  # in place, the disks are enough
        await prod.stop("n1")
        for _ in range(2):  # the second time, its disk has the new address
            await staging.start("n1", host="x1", seeds=ELSEWHERE, **DISK)
            await trio.sleep(2)
            assert await addresses_told(staging, "n1") == {"x1", UNKNOWN_ADDRESS}
            assert "no --seed has led to n2, n3" in await staging["n1"].node.control.readiness(1.0)
            await staging.stop("n1")
        await start_all(staging, ELSEWHERE, **DISK)
        assert await whose(staging) == "prod"
        await mark(staging, "staging")
        assert await whose(prod) == "prod"
        assert await addresses_told(prod, "n2") == set(NAMES)
        assert await addresses_told(staging, "n2") == set(ELSEWHERE)


@virtual()
async def test_a_member_that_stayed_joins_a_majority_that_has_moved():
    async with memory_cluster(3, **DISK) as cluster, cluster.client("n3") as cache:
        await mark(cluster, "prod")
        await stop_all(cluster)
        for name, host in (("n1", "x1"), ("n2", "x2")):
            await cluster.start(name, host=host, seeds=("x1",), **DISK)
        await cluster.serving()
        await cluster.start("n3", seeds=("x1",), **DISK)
        await cluster.serving()
        await trio.sleep(2 * REDIAL_S)
        assert await cache.get("whose", consistency=ALL) == "prod"
        assert sum(link.state == "up" for link in cache.statistics().links) == 3


@virtual()
async def test_nodes_and_clients_whose_seeds_are_all_gone_stay_together():
    seeds = ("10.0.0.1", "10.0.0.2", "10.0.0.3")
    async with empty_cluster() as cluster:
        await start_all(cluster, seeds, **DISK)
        await mark(cluster, "prod")
        async with cluster.client() as cache:
            for name, host in zip(NAMES, ELSEWHERE, strict=True):
                await cluster.stop(name)
                await cluster.start(name, host=host, seeds=seeds, **DISK)
                await cluster.serving()
                await trio.sleep(REDIAL_S)
            await stop_all(cluster)
            await start_all(cluster, ELSEWHERE, seeds=seeds, **DISK)
            await trio.sleep(REDIAL_S)
            assert await cache.get("whose", consistency=ALL) == "prod"


@virtual()
@pytest.mark.parametrize("actor", ["peers", "front_door"])
async def test_cluster_ids_outlive_the_crash_of_an_actor(actor):
    async with memory_cluster(3) as cluster:
        boots = tuple(sorted(life.node.boot for life in cluster.lives.values()))
        cluster.kill("n2")
        cluster.kill("n3")
        cluster["n1"].crash(actor)
        await trio.sleep(2)
        assert behaviour_of(cluster["n1"], "peers", Peers)._cluster_ids == boots
        assert front_door_of(cluster["n1"]).cluster_ids == boots


@virtual()
async def test_a_client_that_was_cut_off_prefers_its_cluster_to_a_stranger_at_its_seed():
    async with memory_cluster(3) as prod, beside(prod) as staging:
        await mark(prod, "prod")
        async with connect(f"n3:{PORT}", environment=prod._environment("app", "app")) as cache:
            await prod.stop("n3")
            prod.network.faults.partition(["n3"], ["n1", "n2"])
            await staging.start("other", host="n3", bootstrap_expect=1)
            for _ in range(5):
                faults = prod.network.faults.partition(["app"], NAMES)
                with pytest.raises(ClusterError):
                    await cache.get("whose")
                await trio.sleep(3 * REDIAL_S)
                for fault in faults:
                    fault.stop()
                await trio.sleep(REDIAL_S)
                assert await cache.get("whose") == "prod"


@virtual()
@pytest.mark.parametrize("first", ["x2", "x3"], ids=["another moved node", "itself"])
async def test_moved_nodes_ask_a_load_balancer_until_it_leads_to_the_others(first):
    async with empty_cluster() as cluster:
        network = cluster.network
        open_directly = network.open
        balancer_target = "n1"

        def open_balanced(dialler, address, dial):
            open_directly(dialler, address.replace("balancer", balancer_target), dial)

        network.open = open_balanced
        await start_all(cluster, NAMES, seeds=("balancer",), **DISK)
        balancer_target = first
        for name, host in (("n2", "x2"), ("n3", "x3")):
            await cluster.stop(name)
            await cluster.start(name, host=host, seeds=("balancer",), **DISK)
        await trio.sleep(REDIAL_S)
        balancer_target = "n1"
        await trio.sleep(3 * REDIAL_S)
        for name in NAMES:
            assert await cluster.reachable(name) == list(NAMES)


@virtual()
async def test_equal_seeds_on_loopback_do_not_lead_a_copy_on_another_machine_to_the_original():
    async with memory_cluster(3, **DISK) as prod, beside(prod) as staging:
        await stop_all(prod)
        await start_all(prod, NAMES, seeds=("127.0.0.1",), **DISK)
        await prod.stop("n1")
        staging.disks["n1"] = prod.copy_of_disk("n1")
        await staging.start("n1", host="x1", seeds=("127.0.0.1",), **DISK)
        await trio.sleep(2)
        assert await addresses_told(staging, "n1") == {"x1", UNKNOWN_ADDRESS}


@virtual()
async def test_a_member_with_a_new_disk_is_found_although_it_has_restarted_again():
    async with empty_cluster() as cluster:
        await start_all(cluster, NAMES, seeds=("n1",), **DISK)
        await cluster.stop("n1")
        await cluster.stop("n3")
        cluster.set_disk("n3")
        faults = cluster.network.faults.partition(["n3"], ["n2"])
        await cluster.start("n3", seeds=("n1",), **DISK)
        await trio.sleep(2)
        await cluster.stop("n3")
        await cluster.start("n3", seeds=("n1",), **DISK)
        for fault in faults:
            fault.stop()
        await trio.sleep(2 * REDIAL_S)
        assert await cluster.reachable("n3") == ["n2", "n3"]


@virtual()
@pytest.mark.parametrize("options", [{}, DISK], ids=["empty", "with disks"])
@pytest.mark.parametrize("restarted", [NAMES[:1], NAMES[:2], NAMES[1:], NAMES], ids="+".join)
async def test_nodes_that_restart_while_cut_off_rejoin_and_keep_their_clients(restarted, options):
    async with empty_cluster() as cluster:
        await start_all(cluster, NAMES, seeds=("n1",), **options)
        async with cluster.client("n1") as cache:
            faults = cluster.network.faults.partition(["n1"], ["n2", "n3"])
            for name in restarted:
                await cluster.stop(name)
            for name in restarted:
                await cluster.start(name, seeds=("n1",), bootstrap_expect=3, **options)
            await trio.sleep(REDIAL_S)
            for fault in faults:
                fault.stop()
            await trio.sleep(3 * REDIAL_S)
            await cache.set("whose", "prod", consistency=ALL)
            assert sum(link.state == "up" for link in cache.statistics().links) == 3


async def start_clone(staging, order, wrong_seed, **options):
    """Start copies in this order. n3's has one seed that leads to the original."""
    for name in order:
        seeds = (*ELSEWHERE, wrong_seed) if name == "n3" else ELSEWHERE
        await staging.start(name, host=f"x{name[1]}", seeds=seeds, bootstrap_expect=3, **options)
        await trio.sleep(0.5)
    await trio.sleep(2 * REDIAL_S)


@virtual()
@pytest.mark.parametrize(
    ("order", "has_continued", "options"),
    [(NAMES, False, DISK), (NAMES[::-1], True, DISK), (NAMES, False, {})],
    ids=["the other copies run", "the original has continued", "copied options"],
)
async def test_a_clone_with_a_wrong_seed_is_refused_while_its_original_is_down(
    order, has_continued, options
):
    async with memory_cluster(3, **options) as prod, beside(prod) as staging:
        await mark(prod, "prod")
        await prod.stop("n3")
        staging.disks.update({name: prod.copy_of_disk(name) for name in prod.disks})
        if has_continued:
            await prod.start("n3", seeds=NAMES, **options)
            await trio.sleep(REDIAL_S)
            await prod.stop("n3")
        await start_clone(staging, order, "n1", **options)
        assert prod.logged("n3 warning", "give the nodes of a clone only each other as --seed")
        await mark(staging, "staging")
        await prod.start("n3", seeds=NAMES, **options)
        await trio.sleep(2 * REDIAL_S)
        assert (await whose(prod), await whose(staging)) == ("prod", "staging")
        for name in NAMES:
            assert await addresses_told(prod, name) == set(NAMES)
            assert await addresses_told(staging, name) == set(ELSEWHERE)


@virtual()
async def test_a_running_clone_is_refused_when_its_stopped_original_starts():
    async with memory_cluster(3, **DISK) as prod, beside(prod) as staging:
        await mark(prod, "prod")
        await stop_all(prod)
        staging.disks.update({name: prod.copy_of_disk(name) for name in NAMES})
        await start_clone(staging, NAMES, "n1", **DISK)
        await mark(staging, "staging")
        for name in NAMES:
            await prod.start(name, seeds=NAMES, **DISK)
            await trio.sleep(REDIAL_S)
        assert (await whose(prod), await whose(staging)) == ("prod", "staging")


@virtual()
async def test_copies_of_different_ages_form_one_cluster_at_new_addresses():
    async with memory_cluster(3, **DISK) as prod, beside(prod) as staging:
        staging.disks["n3"] = prod.copy_of_disk("n3")
        await mark(prod, "prod")
        await trio.sleep(10 * REDIAL_S)
        await stop_all(prod)
        staging.disks.update({name: prod.copy_of_disk(name) for name in NAMES[:2]})
        staging._boots_max = 3
        await start_all(staging, ELSEWHERE, **DISK)
        assert await whose(staging) == "prod"
