"""Plans of ring changes, made by real nodes that ask each other; no change is begun."""

import pytest
import trio

from actors.testing import virtual
from cluster.errors import ClusterError, InvalidValue, Unavailable
from tests.cluster.kit.memory_cluster import memory_cluster
from tests.cluster.kit.ring_changes import add_guest, begin

KIB = 1024


async def refusal(cluster, kind, **wish):
    """Return the error, of one line, with which both the plan and the change are refused."""
    before = (await cluster.ask("n1", "ring"))["epoch"]
    lines = set()
    for topic in ("plan", "change"):
        with pytest.raises(ClusterError) as refused:
            await cluster.ask("n1", topic, **wish)
        assert type(refused.value) is kind
        lines.add(str(refused.value).removeprefix(f"{topic}: "))
    (line,) = lines
    assert "\n" not in line
    assert (await cluster.ask("n1", "ring"))["epoch"] == before
    return line


@pytest.mark.slow
@virtual()
async def test_a_join_is_planned_with_what_the_nodes_hold():
    async with memory_cluster(3) as cluster, cluster.client(timeout=2.0) as cache:
        await cache.set_many({f"key-{number}": b"x" * KIB for number in range(500)})
        await add_guest(cluster, "n4")
        plan = await cluster.ask("n1", "plan", join=["n4"])
        assert await cluster.ask("n4", "plan", join="n4") == plan
        assert (plan["epoch"], plan["text"], plan["committed"]) == (1, "n4 joins", False)
        assert (plan["join"], plan["leave"], plan["remove"]) == (["n4"], [], [])
        loads = {each["id"]: each for each in plan["nodes"]}
        assert [loads[each]["copies"] for each in loads] == [256] * 3 + [0]
        assert loads["n4"]["receives"] == loads["n4"]["copies_after"] == plan["moves"]
        assert 500 * KIB < loads["n1"]["bytes"] < 600 * KIB
        assert plan["bytes"] == pytest.approx(loads["n1"]["bytes"] * 0.75, rel=0.06)
        assert (await cluster.ask("n1", "ring"))["epoch"] == 1


@pytest.mark.slow
@virtual()
async def test_invalid_plans_and_changes_are_refused_with_a_reason():
    async with memory_cluster(3) as cluster:
        assert "not known here" in await refusal(cluster, Unavailable, join="n4")
        assert "--force" in await refusal(cluster, InvalidValue, leave=["n3"])
        assert "let it leave" in await refusal(cluster, InvalidValue, remove="n3")
        assert "a,b" in await refusal(cluster, InvalidValue, join=7)
        assert "n1=2.0" in await refusal(cluster, InvalidValue, weights="n1=heavy")
        assert "needs a replacement node" in await refusal(cluster, InvalidValue, replace="n1")
        assert "nothing to change" in await refusal(cluster, InvalidValue)
        with pytest.raises(Unavailable, match="epoch 7, now 1"):
            await cluster.ask("n1", "change", join="n4", epoch=7)
        with pytest.raises(InvalidValue, match="there is no ring change"):
            await cluster.ask("n1", "cancel")
        await add_guest(cluster, "n4")
        cluster.kill("n3")
        await cluster.wait_reachable("n1", "n2", "n4")
        assert "n3 cannot be reached" in await refusal(cluster, Unavailable, join="n4")
        replaced = await cluster.ask("n1", "plan", replace={"n3": "n4"})
        assert (replaced["text"], replaced["moves"]) == ("n4 joins, n3 is removed", 256)


@pytest.mark.slow
@virtual()
async def test_the_dead_are_given_up_if_a_majority_agrees_and_nothing_is_lost():
    async with memory_cluster(5) as cluster:
        cluster.kill("n4")
        cluster.kill("n5")
        await cluster.wait_reachable("n1", "n2", "n3")
        assert "plan remove n4 n5 --commit" in await refusal(cluster, Unavailable, remove="n5")
        assert "--accept-data-loss" in await refusal(cluster, InvalidValue, remove="n4,n5")
        accepted = {"remove": ["n4", "n5"], "accept_data_loss": True}
        assert (await cluster.ask("n1", "plan", **accepted))["lost_partitions"] > 0
        cluster.kill("n3")
        await cluster.wait_reachable("n1", "n2")
        assert "start n3, n4, n5 again" in await refusal(cluster, Unavailable, **accepted)


@pytest.mark.slow
@virtual()
async def test_a_node_of_other_partitions_is_no_joiner():
    async with memory_cluster(3) as cluster:
        await cluster.start("n4", seeds=("n1",), virtual_nodes=512)
        await trio.sleep(5)
        assert "its log says why it was refused" in await refusal(cluster, Unavailable, join="n4")


@pytest.mark.slow
@virtual()
async def test_a_ring_that_changes_shows_what_is_to_go():
    async with memory_cluster(3) as cluster:
        await add_guest(cluster, "n4")
        planned = await cluster.ask("n1", "plan", join="n4")
        await begin(cluster, "n1", "n2", "n3", "n4")
        ring = await cluster.ask("n1", "ring")
        assert (ring["epoch"], ring["change"]["text"]) == (2, "n4 joins")
        assert ring["change"]["join"] == ["n4"]
        rows = {each["id"]: each["partitions"] for each in ring["change"]["nodes"]}
        assert rows["n4"] == planned["moves"]
        assert sum(rows.values()) == ring["change"]["partitions"] == 3 * planned["moves"]
        assert "n4 joins" in await refusal(cluster, Unavailable, leave="n3")


@pytest.mark.swarm
@virtual()
async def test_a_change_that_stands_still_says_for_whom_it_waits():
    async with memory_cluster(4) as cluster, cluster.client(timeout=2.0) as cache:
        await cache.set_many({f"key-{number}": b"x" * 6 * KIB for number in range(500)})
        await add_guest(cluster, "n5", rebalance_rate=200 * KIB)
        began = trio.current_time()
        made = await cluster.ask("n1", "change", join="n5")
        await trio.sleep(2)
        reason = (await cluster.ask("n4", "status"))["unsafe_reason"]
        assert reason == "the ring is changing (n5 joins), which would wait for it"
        cluster.kill("n4")
        await trio.sleep(30)
        for name in ("n1", "n5"):
            change = (await cluster.ask(name, "ring"))["change"]
            assert (change["waits_for"], change["to_go"] > 0) == (["n4"], True)
        line = await refusal(cluster, Unavailable, remove="n4")
        assert line.startswith("another change is under way (n5 joins) and waits for n4, which")
        assert "hypercache cancel" in line
        left_s, took_s = await transfer_left_s(cluster, "n5"), trio.current_time() - began
        await trio.sleep(20)
        grown = await transfer_left_s(cluster, "n5") / left_s
        assert grown == pytest.approx((took_s + 20) / took_s, rel=0.01), "no progress"
        await cluster.start("n4", seeds=("n1", "n2"))
        # A change takes two epochs: one to begin, one to finish.
        held = await until_stable(cluster, "n1", made["epoch"] + 2)
        assert list(held) == ["n1", "n2", "n3", "n4", "n5"]
        assert await transfer_left_s(cluster, "n5") == 0


async def transfer_left_s(cluster, name):
    """Return a node's estimate of the seconds until its replicas are complete."""
    stats = await cluster.ask(name, "stats")
    (series,) = stats["metrics"]["hypercache_dist_transfer_left_seconds"]["series"]
    return series["value"]


async def until_stable(cluster, name, epoch):
    """Wait until the ring change is finished, and return the number of replicas of each member."""
    with trio.fail_after(60):
        while True:
            ring = await cluster.ask(name, "ring")
            if ring["epoch"] >= epoch and ring["change"] is None:
                return {each["id"]: each["copies"] for each in ring["nodes"]}
            await trio.sleep(0.1)


@pytest.mark.slow
@virtual()
async def test_a_cluster_grows_and_shrinks_as_planned():
    async with memory_cluster(3) as cluster, cluster.client(timeout=2.0) as cache:
        await cache.set_many({f"key-{number}": number for number in range(300)})
        await add_guest(cluster, "n4")
        for asked, wish, members in (
            ("n4", {"join": "n4"}, "n1 n2 n3 n4"),
            ("n2", {"leave": ["n1"]}, "n2 n3 n4"),
        ):
            made = await cluster.ask(asked, "change", **wish)
            assert made["committed"]
            held = await until_stable(cluster, "n2", made["epoch"] + 2)
            assert list(held) == members.split()
            assert held == {
                each["id"]: each["copies_after"] for each in made["nodes"] if each["copies_after"]
            }
        assert (await cluster.ask("n1", "status"))["role"] == "coordinator"
        await cluster.stop("n1")
        found = await cache.get_many([f"key-{number}" for number in range(300)])
        assert found == {f"key-{number}": number for number in range(300)}


@pytest.mark.slow
@virtual()
async def test_nodes_that_are_told_to_join_do_so_one_after_the_other():
    async with memory_cluster(3) as cluster:
        for name in ("n4", "n5"):
            await cluster.start(name, seeds=("n1",), join=True)
        held = await until_stable(cluster, "n1", 5)
        assert list(held) == ["n1", "n2", "n3", "n4", "n5"]
        await trio.sleep(2)
        made = await cluster.ask("n1", "change", leave="n5")
        await until_stable(cluster, "n1", made["epoch"] + 2)
        await trio.sleep(10)
        assert (await cluster.ask("n5", "status"))["role"] == "coordinator", "it was told to leave"


@pytest.mark.nightly
@pytest.mark.swarm
@virtual()
async def test_a_long_dead_node_is_removed_only_if_a_majority_remains():
    async with memory_cluster(5, remove_dead_after_s=120.0) as cluster:
        cluster.kill("n1")
        await trio.sleep(110)
        assert (await cluster.ask("n2", "ring"))["epoch"] == 1
        held = await until_stable(cluster, "n2", 3)
        assert list(held) == ["n2", "n3", "n4", "n5"]
        cluster.kill("n4")
        cluster.kill("n5")
        await trio.sleep(300)
        assert (await cluster.ask("n2", "ring"))["epoch"] == 3
        assert cluster.logged("n2", "a majority of the members has to agree")


@pytest.mark.slow
@virtual()
async def test_a_dead_machine_is_replaced_by_another_one():
    async with memory_cluster(4) as cluster, cluster.client(timeout=2.0) as cache:
        values = {f"key-{number}": number for number in range(300)}
        await cache.set_many(values)
        await add_guest(cluster, "n5")
        cluster.kill("n3")
        await cluster.wait_reachable("n1", "n2", "n4", "n5")
        made = await cluster.ask("n1", "change", replace="n3=n5")
        (new,) = (each for each in made["nodes"] if each["id"] == "n5")
        assert new["receives"] == made["moves"] == made["moves_least"]
        held = await until_stable(cluster, "n1", made["epoch"] + 2)
        assert list(held) == ["n1", "n2", "n4", "n5"]
        assert await cache.get_many(list(values)) == values
