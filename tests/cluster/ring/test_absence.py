"""A node is away for long: the others purge without it, and it returns by itself."""

import errno
import re
from contextlib import asynccontextmanager, suppress

import pytest
import trio

from actors.testing import virtual
from cluster.core.rebalancer import pulls, remote_source
from cluster.core.ring_automation import absence
from cluster.core.ring_keeper.change_driver import STUCK_DISK_S
from cluster.errors import ClusterError, StoreFull, Unavailable
from cluster.services.ring_automation import absence_tender, tender
from tests.cluster.kit.memory_cluster import memory_cluster
from tests.cluster.storage.test_memory import metric

pytestmark = pytest.mark.slow

OPTIONS = {
    "memory_max_bytes": 1 << 20,
    "eviction": "none",
    "tombstone_max_bytes": 10_000,
    "value_max_bytes": 1_000,
    "virtual_nodes": 256,
}
DISKS = {"data_dir": "disk"}
KEPT = {f"kept:{number}": number for number in range(50)}
DELETED = [f"deleted:{number}" for number in range(60)]
"""Their tombstones take more than half of `tombstone_max_bytes`."""
PURGED_S = 330


@pytest.fixture(autouse=True)
def _short_absences_count(monkeypatch):
    monkeypatch.setattr(absence, "LONG_AWAY_S", absence.AWAY_S)
    monkeypatch.setattr(absence, "SYNC_INTERVALS_MIN", 1)


async def ring_becomes(cluster, *void, at="n1"):
    """Wait for a stable ring in which exactly these members are void, and return it."""
    with trio.fail_after(60):
        while True:
            ring = await cluster.ask(at, "ring")
            if not ring["change"] and [x["id"] for x in ring["nodes"] if x["void"]] == [*void]:
                return ring
            await trio.sleep(0.5)


async def start_again(cluster, name, **options):
    seeds = () if name == "n1" else ("n1",)
    await cluster.start(name, seeds=seeds, **OPTIONS, **options)


def cut_off(cluster, name):
    return cluster.network.faults.partition(name, [x for x in cluster.names if x != name])


@asynccontextmanager
async def filled(nodes=3, **options):
    """Yield a cluster in which all owners hold `KEPT`, `DELETED` and a counter."""
    async with memory_cluster(nodes, boots_max=3, **OPTIONS, **options) as cluster:
        async with cluster.client() as cache:
            await cache.set_many({**KEPT, **dict.fromkeys(DELETED, "old")}, consistency="ALL")
            await cache.incr("counter", 5)
        await trio.sleep(2)
        yield cluster


async def delete_without(cluster, absent):
    """Give the others time to notice the absence, then delete `DELETED` and the counter at them."""
    await trio.sleep(8)
    async with cluster.client(*(x for x in cluster.names if x != absent)) as cache:
        await cache.delete_many([*DELETED, "counter"])


async def assert_only_the_kept_keys_are_there(cluster, consistency="ALL"):
    async with cluster.client() as cache:
        found = await cache.get_many([*KEPT, *DELETED, "counter"], consistency=consistency)
    assert found == KEPT
    assert not any(await metric(cluster, "possible_data_loss_total"))


@pytest.mark.parametrize("how", ["cut off", "with its disk", "without its disk"])
@virtual()
async def test_the_others_purge_and_nothing_deleted_comes_back_with_the_node(how):
    disks = DISKS if how == "with its disk" else {}
    async with filled(**disks) as cluster:
        async with cluster.client() as cache, cache.lock("lock", ttl=5) as lock:
            token = lock.token
        faults = cut_off(cluster, "n3") if how == "cut off" else ()
        if not faults:
            cluster.kill("n3")
        await delete_without(cluster, "n3")
        await ring_becomes(cluster, "n3")
        assert cluster.logged("n2 warning the replicas of n3 are void", "no longer help")
        assert "n3 cannot be reached" in (await cluster.ask("n1", "status"))["unsafe_reason"]
        await trio.sleep(PURGED_S)
        assert (await metric(cluster, "tombstone_bytes"))[:2] == [0, 0], "purged at n1 and n2"
        for fault in faults:
            fault.stop()
        if not faults:
            await start_again(cluster, "n3", **disks)
        await ring_becomes(cluster)
        await cluster.serving("n3")
        await assert_only_the_kept_keys_are_there(cluster)
        assert await metric(cluster, "members_void") == [0, 0, 0]
        if disks:
            await trio.sleep(2)
            assert not cluster.disks["n3"].aside
        async with cluster.only("n3") as cache, cache.lock("lock", ttl=5) as lock:
            assert lock.token > token


@pytest.mark.parametrize("after", ["startup", "a comparison"])
@virtual()
async def test_tombstones_count_as_growth_if_they_are_created_between_two_observations(
    monkeypatch, after
):
    if after == "startup":
        monkeypatch.setattr(tender, "LOOK_S", 30)
    else:
        monkeypatch.setattr(absence_tender, "CALM_LOOK_S", 60)
    async with filled() as cluster:
        if after == "a comparison":
            await trio.sleep(45)
        cluster.kill("n3")
        async with cluster.client("n1", "n2") as cache:
            await cache.delete_many(DELETED)
        await trio.sleep(30)
        await ring_becomes(cluster, "n3")
        assert await metric(cluster, "members_void") == [1, 1]


@virtual()
async def test_a_node_is_not_ready_until_it_has_its_replicas_again():
    async with filled() as cluster:
        cluster.kill("n3")
        await delete_without(cluster, "n3")
        await ring_becomes(cluster, "n3")
        life = await cluster.start("n3", seeds=("n1",), **OPTIONS)
        with trio.fail_after(30):
            while not (await cluster.ask("n3", "status"))["ready"]:
                assert not life.node.serving.is_set()
                await trio.sleep(0.05)
        assert (await cluster.ask("n3", "status"))["keys"] == len(KEPT)


@virtual()
async def test_an_absence_or_a_broken_link_with_few_markers_changes_nothing():
    async with filled() as cluster:
        faults = cut_off(cluster, "n3")
        await trio.sleep(40)
        for fault in faults:
            fault.stop()
        await trio.sleep(10)
        cluster.network.faults.partition("n2", "n3")
        await trio.sleep(40)
        assert (await cluster.ask("n1", "ring"))["epoch"] == 1


@virtual()
async def test_one_end_of_a_broken_link_is_void_until_the_link_works_again():
    async with filled() as cluster:
        faults = cluster.network.faults.partition("n2", "n3")
        await delete_without(cluster, "n3")
        await trio.sleep(80)
        ring = await cluster.ask("n1", "ring")
        assert (ring["epoch"], [x["id"] for x in ring["nodes"] if x["void"]]) in [
            (3, ["n2"]),
            (3, ["n3"]),
        ]
        for fault in faults:
            fault.stop()
        await ring_becomes(cluster)
        await cluster.serving()
        await assert_only_the_kept_keys_are_there(cluster)


def endings(disk):
    """Return the suffixes of the files that a disk has set aside."""
    return {why.rpartition(".")[2] for _, why in disk.aside}


@virtual()
async def test_a_member_with_a_full_disk_is_void_and_returns_beside_another_full_disk():
    async with filled(**DISKS) as cluster:
        mend = cluster.disks["n3"].break_down(0, errno.ENOSPC)
        await trio.sleep(35)
        await delete_without(cluster, "n3")
        await ring_becomes(cluster, "n3")
        await trio.sleep(20)
        assert (await cluster.ask("n1", "ring"))["epoch"] == 3, "n3 is still void"
        cluster.disks["n2"].break_down(0, errno.ENOSPC)
        mend()
        await ring_becomes(cluster)
        await trio.sleep(3)
        cluster.kill("n1")
        await assert_only_the_kept_keys_are_there(cluster, "QUORUM")


@virtual()
async def test_a_member_keeps_its_replicas_if_another_disk_fills_while_it_becomes_void():
    async with filled(**DISKS) as cluster:
        faults = cut_off(cluster, "n3")
        await delete_without(cluster, "n3")
        with trio.fail_after(60):
            while not cluster.logged("the replicas of n3 become void"):  # noqa: ASYNC110
                await trio.sleep(0.005)
        cluster.disks["n2"].break_down(0, errno.ENOSPC)
        for fault in faults:
            fault.stop()
        await trio.sleep(STUCK_DISK_S + 3)
        assert cluster.logged("n1 info ring of epoch 3")
        assert not cluster.logged("the replicas of n3 are void")


@pytest.mark.parametrize("is_lossy", [False, True])
@virtual()
async def test_one_whole_disk_and_the_void_member_serve_after_a_full_stop(is_lossy):
    async with filled(**DISKS, fsync_interval_s=1.0) as cluster:
        cluster.kill("n3")
        await delete_without(cluster, "n3")
        await ring_becomes(cluster, "n3")
        await trio.sleep(2)
        await cluster.stop("n2")
        if is_lossy:
            cluster.kill("n1")
        else:
            await cluster.stop("n1")
        for name in ("n1", "n3"):
            await start_again(cluster, name, **DISKS)
        await ring_becomes(cluster)
        assert endings(cluster.disks["n3"]) == {"void"}
        await trio.sleep(15)
        assert endings(cluster.disks["n3"]) == ({"old"} if is_lossy else set())
        async with cluster.client() as cache:
            assert await cache.get_many([*KEPT, *DELETED]) == KEPT
        assert any(await metric(cluster, "possible_data_loss_total")) == is_lossy


@virtual()
async def test_the_others_restart_from_their_disks_while_a_member_is_void():
    async with filled(**DISKS, fsync_interval_s=0) as cluster:
        cluster.kill("n3")
        await delete_without(cluster, "n3")
        await ring_becomes(cluster, "n3")
        for names in (["n2"], ["n1", "n2"]):
            for name in names:
                cluster.kill(name)
            for name in names:
                await start_again(cluster, name, **DISKS, fsync_interval_s=0)
            await cluster.serving()
            await assert_only_the_kept_keys_are_there(cluster, "QUORUM")


@virtual()
async def test_a_member_that_was_not_seen_since_a_full_stop_becomes_void_only_by_new_markers():
    async with filled(**DISKS) as cluster:
        cluster.kill("n3")
        async with cluster.client() as cache:
            await cache.delete_many([*DELETED, "counter"])
        for name in ("n1", "n2"):
            await cluster.stop(name)
        for name in ("n1", "n2"):
            await start_again(cluster, name, **DISKS)
        await trio.sleep(60)
        assert (await cluster.ask("n1", "ring"))["epoch"] == 1
        async with cluster.client() as cache:
            await cache.delete_many([f"more:{number}" for number in range(60)])
        await ring_becomes(cluster, "n3")
        await start_again(cluster, "n3", **DISKS)
        await ring_becomes(cluster)
        await assert_only_the_kept_keys_are_there(cluster)


@virtual()
async def test_a_void_member_returns_and_serves_beside_a_second_absent_one():
    async with filled(**DISKS) as cluster:
        cluster.kill("n3")
        await delete_without(cluster, "n3")
        await ring_becomes(cluster, "n3")
        cluster.kill("n2")
        await start_again(cluster, "n3", **DISKS)
        await ring_becomes(cluster)
        await cluster.serving("n3")
        await assert_only_the_kept_keys_are_there(cluster, "QUORUM")


@virtual()
async def test_two_void_members_of_five_return_and_serve_beside_two_dead_ones():
    async with filled(5, replication_factor=5) as cluster:
        faults = cluster.network.faults.partition(["n4", "n5"], ["n1", "n2", "n3"])
        await trio.sleep(15)
        async with cluster.client("n1") as cache:
            await cache.delete_many([*DELETED, "counter"])
        await ring_becomes(cluster, "n4", "n5")
        cluster.kill("n2")
        cluster.kill("n3")
        for fault in faults:
            fault.stop()
        await ring_becomes(cluster)
        await trio.sleep(3)
        await assert_only_the_kept_keys_are_there(cluster, "QUORUM")


@pytest.mark.parametrize("options", [{"membership": "static"}, {"no_anti_entropy": True}])
@virtual()
async def test_no_member_becomes_void_without_a_failure_detector_or_without_purging(options):
    async with filled(**options) as cluster:
        cluster.kill("n3")
        await delete_without(cluster, "n3")
        await trio.sleep(40)
        assert (await cluster.ask("n1", "ring"))["epoch"] == 1


@virtual()
async def test_a_second_node_that_loses_its_memory_loses_no_write():
    async with filled() as cluster:
        cluster.kill("n3")
        await delete_without(cluster, "n3")
        await ring_becomes(cluster, "n3")
        cluster.kill("n2")
        await start_again(cluster, "n2")
        await start_again(cluster, "n3")
        await ring_becomes(cluster)
        await cluster.serving()
        await assert_only_the_kept_keys_are_there(cluster)


@virtual()
async def test_the_first_node_returns_although_it_has_neither_seed_nor_disk():
    async with filled() as cluster:
        cluster.kill("n1")
        await delete_without(cluster, "n1")
        await ring_becomes(cluster, "n1", at="n2")
        await start_again(cluster, "n1", bootstrap_expect=3)
        await ring_becomes(cluster, at="n2")
        await cluster.serving()
        await assert_only_the_kept_keys_are_there(cluster)


@virtual()
async def test_a_change_that_waits_for_the_absent_member_is_cancelled():
    async with filled(4) as cluster:
        await cluster.ask("n1", "change", weights="n2=2")
        cluster.kill("n3")
        await delete_without(cluster, "n3")
        async with cluster.client() as cache:
            await cache.delete_many([f"more:{number}" for number in range(60)])
        ring = await ring_becomes(cluster, "n3")
        assert cluster.logged("cancelled the ring change: it cannot complete without n3")
        assert {each["weight"] for each in ring["nodes"]} == {1.0}
        await assert_only_the_kept_keys_are_there(cluster, "QUORUM")


@pytest.mark.parametrize(
    ("pace", "members"), [({"rebalance_rate": 5000}, 4), ({"no_rebalance": True}, 3)]
)
@virtual()
async def test_a_slow_join_ends_while_markers_press_and_a_stuck_one_is_cancelled(
    pace, members, monkeypatch
):
    monkeypatch.setattr(pulls, "GENTLE_ASKED", 4)
    monkeypatch.setattr(remote_source, "ASKED_MAX", 4)  # as if a partition filled a page
    async with filled() as cluster, cluster.client() as cache:
        await cache.set_many({f"page:{number}": bytes(500) for number in range(1000)})
        await start_again(cluster, "n4", **pace)
        await trio.sleep(3)
        await cluster.ask("n1", "change", join="n4")
        await trio.sleep(6)
        await cache.delete_many(DELETED)
        await trio.sleep(45)
        assert bool((await cluster.ask("n1", "ring"))["change"]) == (members == 4)
        assert len((await ring_becomes(cluster))["nodes"]) == members


@pytest.mark.parametrize("change", [{"replace": "n3=n4"}, {"remove": "n3", "force": True}])
@virtual()
async def test_a_void_member_can_be_replaced_or_removed(change):
    async with filled() as cluster:
        cluster.kill("n3")
        await delete_without(cluster, "n3")
        await ring_becomes(cluster, "n3")
        await start_again(cluster, "n4")
        await cluster.wait_reachable("n1", "n2", "n4")
        with pytest.raises(Unavailable, match="n3 cannot be reached"):
            await cluster.ask("n1", "change", join="n4")
        planned = await cluster.ask("n1", "change", **change)
        assert (planned["remove"], planned["lost_partitions"]) == (["n3"], 0)
        ring = await ring_becomes(cluster)
        assert "n3" not in [each["id"] for each in ring["nodes"]]
        await assert_only_the_kept_keys_are_there(cluster)


@virtual()
async def test_errors_name_a_void_member_and_not_its_placeholder():
    async with filled() as cluster:
        cluster.kill("n3")
        await delete_without(cluster, "n3")
        await ring_becomes(cluster, "n3")
        async with cluster.only("n1") as cache:
            errors = [await cluster.note("at ALL", cache, "set", "k", 1, consistency="ALL")]
            cut_off(cluster, "n2")
            calls = (("get", "k"), ("set", "k", 1), ("incr", "n"), ("clear", "k"))
            errors += [await cluster.note("alone", cache, *call, timeout=0.5) for call in calls]
    assert "(unreachable: n3; the replicas of n3 no longer count after a long absence)" in str(
        errors[0]
    )
    for error in errors:
        assert isinstance(error, ClusterError)
        assert "void:" not in str(error)


@pytest.mark.parametrize("is_restarted", [False, True], ids=["running", "after a full stop"])
@virtual()
async def test_nodes_that_were_full_of_markers_before_an_absence_take_writes_again(is_restarted):
    options = OPTIONS | DISKS | {"memory_max_bytes": 40_000}
    async with memory_cluster(3, boots_max=3, **options) as cluster:
        async with cluster.client() as cache:
            with suppress(StoreFull):
                for number in range(1000):
                    await cache.set(f"key:{number}", 1)
                    await cache.delete(f"key:{number}")
        await trio.sleep(20)  # so that n3 is compared after the last marker
        cluster.kill("n3")
        if is_restarted:
            await cluster.stop("n1")
            await cluster.stop("n2")
            await cluster.start("n1", seeds=(), **options)
            await cluster.start("n2", seeds=("n1",), **options)
        await trio.sleep(10)
        async with cluster.client("n1", "n2") as cache:
            with pytest.raises(StoreFull, match="--tombstone-bytes-max"):
                await cache.set("page", "." * 500)
            await ring_becomes(cluster, "n3")
            await trio.sleep(PURGED_S)
            await cache.set("page", "." * 500)
            assert await cache.get("page") == "." * 500


@pytest.mark.parametrize(
    "break_n2",
    [
        pytest.param(lambda cluster: cluster.break_disk("n2", 1000.0, 0), id="hanging disk"),
        pytest.param(
            lambda cluster: cluster.break_disk("n2", 0.0, errno.ENOSPC),
            id="full disk",
            marks=pytest.mark.nightly,
        ),
        pytest.param(
            lambda cluster: cluster.network.faults.partition("n1", "n2"),
            id="broken link",
            marks=pytest.mark.nightly,
        ),
    ],
)
@virtual(horizon_s=2000)
async def test_a_partial_failure_of_an_owner_ends_the_pause_of_a_void_member(break_n2):
    async with filled(**DISKS) as cluster:
        for turn in range(2):
            await ring_becomes(cluster)
            await cluster.stop("n3")
            await trio.sleep(8)
            async with cluster.client("n1") as cache:
                await cache.delete_many([f"{turn}:{key}" for key in DELETED])
            await ring_becomes(cluster, "n3")
            await start_again(cluster, "n3", **DISKS)
            await trio.sleep(15)
        assert re.search(r" 5\d\d s", (await cluster.ask("n3", "status"))["reason"]), "time left"
        break_n2(cluster)
        with trio.fail_after(15):
            await ring_becomes(cluster)
            async with cluster.client("n1") as cache, cache.lock("report"):
                assert await cache.get_many(KEPT) == KEPT
        cluster.kill("n2")
