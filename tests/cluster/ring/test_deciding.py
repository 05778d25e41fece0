"""Members of a ring agree on the next one, and all nodes adopt it."""

import pytest
import trio

from actors.testing import virtual
from cluster.core.ring.messages import RingAccepted
from cluster.core.ring.ring_spec import RingMember
from cluster.core.ring_keeper import ring_machine
from cluster.core.ring_keeper.change_driver import AWAY_S
from cluster.services.messages.ring_keeper import CancelChange, ChangeRing, GetRing
from cluster.services.ring_keeper import ring_keeper
from cluster.services.ring_keeper.ring_keeper import RingKeeper
from cluster.wire.client_messages import RingState
from tests.cluster.kit import ring_changes
from tests.cluster.kit.memory_cluster import memory_cluster

PATIENCE_S = 60.0


def keeper(cluster, name):
    return cluster[name].node.system.ref("ring_keeper")


async def status_of(cluster, name):
    return await keeper(cluster, name).ask(GetRing(), timeout_s=1.0)


async def change(cluster, at, *names, **how):
    """Ask the node `at` for a ring of these members. The answer's `refused` is "" on success."""
    epoch = (await status_of(cluster, at)).view.epoch
    target = tuple(RingMember(name, cluster[name].address) for name in names)
    request = ChangeRing(epoch, target, **how)
    return await keeper(cluster, at).ask(request, timeout_s=15.0)


async def ring_is(cluster, epoch, *names):
    """Wait until all nodes have the ring of this epoch, and check its members."""
    with trio.fail_after(PATIENCE_S):
        while True:
            views = [(await status_of(cluster, name)).view for name in cluster.names]
            if {view and view.epoch for view in views} == {epoch}:
                break
            await trio.sleep(0.05)
    assert {tuple(each.id for each in view.members) for view in views} == {names}


@pytest.mark.slow
@virtual()
async def test_a_change_is_decided_and_everybody_hears_of_it():
    async with memory_cluster(3) as cluster:
        await ring_changes.add_guest(cluster, "n4")
        answer = await change(cluster, "n2", "n1", "n2", "n3", "n4")
        assert (answer.refused, answer.epoch) == ("", 2)
        await ring_changes.spread(cluster)
        for name in cluster.names:
            status = await status_of(cluster, name)
            assert status.confirmed
            assert status.driver == "n2"
            assert list(status.unsynced) == ["n1", "n2", "n3", "n4"]
        answer = await keeper(cluster, "n3").ask(CancelChange(), timeout_s=15.0)
        assert (answer.refused, answer.epoch) == ("", 3)
        await ring_is(cluster, 3, "n1", "n2", "n3")


@pytest.mark.slow
@pytest.mark.parametrize("is_cut", [False, True])
@virtual()
async def test_a_ring_comes_from_its_proposer_and_from_others_if_that_is_lost(monkeypatch, is_cut):
    senders, on_ring = {}, RingKeeper._on_ring

    def note(self, message):
        """Note who sent a ring to each node; if `is_cut`, drop those from n1 to n6."""
        name = self._node.node_id
        if not (is_cut and (message.sender, name) == ("n1", "n6")):
            senders.setdefault(name, []).append(message.sender)
            on_ring(self, message)

    async with memory_cluster(6) as cluster:
        await trio.sleep(1.0)
        monkeypatch.setattr(RingKeeper, "_on_ring", note)
        await change(cluster, "n1", *cluster.names[:5])
        await ring_is(cluster, 3, *cluster.names[:5])
        await trio.sleep(2.0)
        assert ("n1" in senders["n6"]) is not is_cut
        # A node also asks a peer whose frame has overtaken the ring.
        from_others = sum(name != "n1" for each in senders.values() for name in each)
        assert is_cut or from_others <= 10, "not two rings from each of five to four others"


async def wait_for_driver(cluster, at, name):
    """Wait until a node reports this one as the change driver."""
    with trio.fail_after(PATIENCE_S):
        while (await status_of(cluster, at)).driver != name:  # noqa: ASYNC110 - virtual time
            await trio.sleep(0.05)


@pytest.mark.slow
@virtual()
async def test_members_join_and_leave_and_nobody_has_to_say_when_it_is_done():
    async with memory_cluster(3) as cluster, cluster.client() as cache:
        await cache.set("key", "value")
        await ring_changes.add_guest(cluster, "n4")
        assert (await change(cluster, "n1", "n1", "n2", "n3", "n4")).refused == ""
        await ring_is(cluster, 3, "n1", "n2", "n3", "n4")
        assert (await change(cluster, "n4", "n2", "n3", "n4")).refused == ""
        await ring_is(cluster, 5, "n2", "n3", "n4")
        assert await cache.get("key") == "value"


@pytest.mark.slow
@virtual()
async def test_a_join_is_cancelled_when_the_joining_node_stays_down():
    async with memory_cluster(3) as cluster:
        await ring_changes.add_guest(cluster, "n4")
        cluster.network.faults.partition("n4", "n3")  # so that it cannot get all replicas
        assert (await change(cluster, "n1", "n1", "n2", "n3", "n4")).refused == ""
        cluster.kill("n4")
        began = trio.current_time()
        await ring_is(cluster, 3, "n1", "n2", "n3")
        assert trio.current_time() - began > AWAY_S


@pytest.mark.slow
@virtual()
async def test_another_member_ends_the_change_if_the_one_that_was_asked_is_gone():
    async with memory_cluster(3) as cluster:
        await ring_changes.add_guest(cluster, "n4")
        (*cut,) = cluster.network.faults.partition("n4", "n3")
        assert (await change(cluster, "n2", "n1", "n2", "n3", "n4")).refused == ""
        await ring_changes.spread(cluster)
        cluster.kill("n2")
        await wait_for_driver(cluster, "n3", "n1")
        await cluster.start("n2", seeds=("n1",), bootstrap_expect=3)
        for fault in cut:
            fault.stop()
        await ring_is(cluster, 3, "n1", "n2", "n3", "n4")


@pytest.mark.slow
@virtual()
async def test_a_node_that_completes_the_proposal_of_another_drives_that_change():
    """Seed 7300014 of the swarm: no node did, until the deputy stepped in."""
    async with memory_cluster(3) as cluster, trio.open_nursery() as nursery:
        await ring_changes.add_guest(cluster, "n4")
        agreement = cluster["n2"].node.system.cell("ring_keeper").current._behaviour._agreement
        on_vote = agreement.on_vote

        def without_accepted(heard):
            if not isinstance(heard.message, RingAccepted):
                on_vote(heard)

        agreement.on_vote = without_accepted
        nursery.start_soon(change, cluster, "n2", "n1", "n2", "n3", "n4")
        await trio.sleep(0.1)
        answer = await change(cluster, "n3", "n1", "n2", "n4")
        assert answer.refused == "another change was decided first: plan again"
        with trio.fail_after(AWAY_S / 2):
            await ring_is(cluster, 3, "n1", "n2", "n3", "n4")


@pytest.mark.slow
@virtual()
async def test_a_node_that_starts_counts_only_once_it_knows_the_latest_ring():
    """At first it reaches only n3, which knows the ring from before the change."""
    async with memory_cluster(3) as cluster:
        faults = cluster.network.faults
        apart = {name: faults.partition("n3", name) for name in ("n1", "n2")}
        assert (await change(cluster, "n1", "n1", "n2", removed=("n3",))).refused == ""
        cluster.kill("n2")
        apart["n3"] = faults.partition("n1", "n2")
        for fault in apart.pop("n2"):
            fault.stop()
        await cluster.start("n2", seeds=("n3",), bootstrap_expect=3)
        await cluster.wait_reachable("n2", "n2", "n3")
        await trio.sleep(10)
        status = await status_of(cluster, "n2")
        assert (status.view.epoch, status.confirmed) == (1, False)
        assert cluster.logged(
            "n2 warning the ring of epoch 1 may not be the latest: this node recovers its replicas "
            "once it reaches n1"
        )
        faults.clear()
        await ring_is(cluster, 3, "n1", "n2")
        assert (await status_of(cluster, "n2")).confirmed


@pytest.mark.slow
@virtual()
async def test_a_ring_is_changed_on_one_side_of_a_cut_only():
    async with memory_cluster(5) as cluster:
        sides = (("n1", "n2"), ("n3", "n4", "n5"))
        cluster.network.faults.partition(*sides)
        answer = await change(cluster, "n1", "n1", "n2")
        assert "still be decided" in answer.refused or "not a majority" in answer.refused
        answer = await change(cluster, "n3", "n3", "n4", "n5", removed=("n1", "n2"), loss=True)
        assert (answer.refused, answer.epoch) == ("", 2)
        cluster.network.faults.clear()
        await ring_is(cluster, 3, "n3", "n4", "n5")


@pytest.mark.slow
@virtual()
async def test_two_changes_at_once_become_one():
    async with memory_cluster(3) as cluster:
        answers = {}

        async def ask(at, *names):
            answers[at] = await change(cluster, at, *names)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(ask, "n1", "n1", "n2")
            nursery.start_soon(ask, "n3", "n2", "n3")
        decided = [at for at, answer in answers.items() if not answer.refused]
        assert len(decided) == 1
        await ring_is(cluster, 3, *{"n1": ("n1", "n2"), "n3": ("n2", "n3")}[decided[0]])


@pytest.mark.slow
@virtual()
async def test_an_impossible_ring_change_is_refused_and_keeps_the_epoch():
    async with memory_cluster(3) as cluster:
        ask = keeper(cluster, "n1").ask
        answer = await ask(CancelChange(), timeout_s=1.0)
        assert answer.refused == "the ring of epoch 1 is not changing"
        member = RingMember("n1", cluster["n1"].address)
        answer = await ask(ChangeRing(7, (member,)), timeout_s=1.0)
        assert answer.refused == "the plan is for epoch 7, but the ring has epoch 1: plan again"
        cluster.kill("n2")
        cluster.kill("n3")
        await cluster.wait_reachable("n1", "n1")
        answer = await ask(ChangeRing(1, (member,)), timeout_s=1.0)
        assert answer.refused == "1 of 3 members can be reached, which is not a majority"
        assert (await status_of(cluster, "n1")).view.epoch == answer.epoch == 1


@pytest.mark.slow
@virtual()
async def test_a_leaving_node_stops_only_after_the_members_know_the_new_ring():
    """The remaining members must not continue with the previous ring."""
    async with memory_cluster(3) as cluster:
        late = {"low_s": 1.0, "high_s": 1.0, "message": "RingState"}
        assert (await change(cluster, "n3", "n1")).refused == ""
        await ring_changes.spread(cluster)
        cluster.network.faults.delay(("n2", "n3"), "n1", **late)
        with trio.fail_after(PATIENCE_S):
            while (await status_of(cluster, "n3")).view.epoch < 3:  # noqa: ASYNC110 - virtual time
                await trio.sleep(0.001)
        assert (await status_of(cluster, "n1")).view.epoch == 2
        async with trio.open_nursery() as nursery:
            nursery.start_soon(cluster.stop, "n2")
            nursery.start_soon(cluster.stop, "n3")
        assert (await status_of(cluster, "n1")).view.epoch == 3


@pytest.mark.slow
@virtual()
async def test_a_change_goes_on_though_every_ring_keeper_has_crashed():
    async with memory_cluster(3) as cluster:
        await ring_changes.add_guest(cluster, "n4")
        cut = cluster.network.faults.partition("n4", "n3")
        assert (await change(cluster, "n2", "n1", "n2", "n3", "n4")).refused == ""
        await ring_changes.spread(cluster)
        for name in cluster.names:
            cluster[name].crash("ring_keeper")
        await trio.sleep(1)
        for fault in cut:
            fault.stop()
        await ring_is(cluster, 3, "n1", "n2", "n3", "n4")


@pytest.mark.slow
@pytest.mark.parametrize("how", ["restart", "crash of its ring keeper"])
@virtual()
async def test_a_change_ends_though_its_driver_has_forgotten_that_it_was_asked(how):
    options = {"data_dir": "data", "virtual_nodes": 256}
    async with memory_cluster(3, **options) as cluster:
        await ring_changes.add_guest(cluster, "n4", **options)
        cut = cluster.network.faults.partition("n4", "n3")
        assert (await change(cluster, "n2", "n1", "n2", "n3", "n4")).refused == ""
        await ring_changes.spread(cluster)
        await trio.sleep(2)
        if how == "restart":
            await cluster.stop("n2")
            await cluster.start("n2", seeds=("n1",), bootstrap_expect=3, **options)
        else:
            cluster["n2"].crash("ring_keeper")
        await trio.sleep(1)
        for fault in cut:
            fault.stop()
        await trio.sleep(AWAY_S)
        await ring_is(cluster, 3, "n1", "n2", "n3", "n4")


@pytest.mark.slow
@virtual()
async def test_the_owners_of_a_large_ring_are_worked_out_beside_everything_else(monkeypatch):
    monkeypatch.setattr(ring_machine, "AT_ONCE_MAX", 0)
    async with memory_cluster(3) as cluster:
        assert (await change(cluster, "n3", "n1", "n2")).refused == ""
        await ring_is(cluster, 3, "n1", "n2")


@pytest.mark.slow
@virtual()
async def test_slow_placement_of_a_new_ring_does_not_delay_requests(monkeypatch):
    """Every node has computed them before the ring is decided."""
    late_s = {"n1": 0.01, "n2": 0.01, "n3": 0.2, "n4": 0.25}
    place = RingKeeper._place

    async def place_late(self, ctx, ring):
        await trio.sleep(late_s[self._node.node_id])
        await place(self, ctx, ring)

    monkeypatch.setattr(ring_machine, "AT_ONCE_MAX", 0)
    monkeypatch.setattr(RingKeeper, "_place", place_late)
    took_s = []

    async def operate(cache, number):
        began = trio.current_time()
        await (cache.get(f"key-{number}") if number % 2 else cache.set(f"key-{number}", "value"))
        took_s.append(trio.current_time() - began)

    async with memory_cluster(3) as cluster, cluster.client() as cache:
        await ring_changes.add_guest(cluster, "n4")
        await ring_is(cluster, 1, "n1", "n2", "n3")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(change, cluster, "n2", "n1", "n2", "n3", "n4")
            for number in range(400):
                nursery.start_soon(operate, cache, number)
                await trio.sleep(0.002)
        await ring_is(cluster, 3, "n1", "n2", "n3", "n4")
    assert max(took_s) < 0.06


@pytest.mark.slow
@virtual()
async def test_a_lagging_node_is_not_sent_the_ring_with_every_frame(monkeypatch):
    sent_at = []

    def tell(*what, **more):
        sent_at.append(trio.current_time())
        return RingState(*what, **more)

    monkeypatch.setattr(ring_keeper, "RingState", tell)
    async with memory_cluster(3) as cluster, cluster.only("n1") as cache:
        late = {"low_s": 0.3, "high_s": 0.3, "message": "RingState"}
        cluster.network.faults.delay("n1", "n3", **late)
        cluster.network.faults.delay("n2", "n3", **late)
        assert (await change(cluster, "n1", "n1", "n2")).refused == ""
        began, writes = trio.current_time(), 0
        while (await status_of(cluster, "n3")).view.epoch == 1:
            await cache.set("key", "value")
            writes += 1
        assert writes > 60, "each sends n3 at least one frame"
        assert sum(at > began for at in sent_at) < 30


@pytest.mark.slow
@virtual()
async def test_a_sole_founder_rejoins_after_a_restart_without_seeds():
    """It bootstraps the first ring again, until the others find it."""
    async with memory_cluster(1) as cluster:
        for name in ("n2", "n3"):
            await ring_changes.add_guest(cluster, name)
        assert (await change(cluster, "n1", "n1", "n2", "n3")).refused == ""
        await ring_is(cluster, 3, "n1", "n2", "n3")
        async with cluster.client("n2") as cache:
            await cache.set("key", "value")
        cluster.kill("n1")
        await cluster.start("n1", bootstrap_expect=1)
        async with cluster.client("n1") as cache:
            await cache.set("early", "value")
        assert (await status_of(cluster, "n1")).view.epoch == 1
        await ring_is(cluster, 3, "n1", "n2", "n3")
        with trio.fail_after(PATIENCE_S):
            while cluster["n1"].counter("hypercache_dist_partitions_warming"):  # noqa: ASYNC110
                await trio.sleep(0.05)
        cluster.kill("n2")
        await trio.sleep(5)
        async with cluster.client("n1") as cache:
            assert await cache.get_many(["key", "early"]) == {"key": "value", "early": "value"}
