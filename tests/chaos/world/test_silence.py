"""Idle silence: traffic that a cluster at rest needs is accepted, and planted bugs are found."""

from unittest.mock import patch

import pytest

from chaos.history.violation import IDLE_SILENCE
from chaos.simulated.watch import behaviour_of
from chaos.simulated.world import SimulatedWorld
from chaos.world import settling
from chaos.world.base import WorldBase
from chaos.world.faults import Faults
from chaos.world.gauges import FRAMES, PROMISES_CLEARED, frames_of_comparisons
from chaos.world.settling import NOT_LOOKED_AT
from cluster.core.anti_entropy import comparison, schedule
from cluster.core.messages.digests import Compared
from cluster.core.replicator.purging.tombstone_gc import TombstoneGc
from cluster.errors import ClusterError
from cluster.services.anti_entropy.anti_entropy import AntiEntropy
from cluster.services.messages.link import Outgoing
from cluster.services.replicator.replicator import Replicator
from tests.chaos.kit.playing import play, texts

OFTEN = {"sync_interval_s": 1.0}
IDLE_S = 15


async def write_and_settle(world):
    async with world.client() as client:
        await client.set("key", "value")
    await world.settle(idle_s=IDLE_S)


async def leave_markers(world):
    """Let n3 purge expired keys before the other owners, so that comparisons go down to keys."""
    async with world.cache() as cache:
        await cache.set_many({f"page:{number}": number for number in range(20)}, ttl=1)
    await world.sleep(8)
    table = behaviour_of(world.cluster["n3"], "replicator", Replicator)._table
    for number in range(20):
        table.remove(b"page:%d" % number)


async def leave_markers_and_settle(world):
    await leave_markers(world)
    await world.settle(idle_s=IDLE_S)


def broken_silence(run):
    [violation] = run.violations
    assert violation.property == IDLE_SILENCE
    return violation.text


@pytest.mark.slow
def test_comparisons_of_equal_replicas_are_silence_however_often_nodes_compare():
    assert not play(write_and_settle, options=OFTEN).violations


@pytest.mark.slow
def test_comparisons_go_down_to_keys_until_all_owners_have_purged():
    async def scenario(world):
        await leave_markers(world)
        before = await world.traffic()
        await world.sleep(IDLE_S)
        after = await world.traffic()
        assert after[FRAMES] - before[FRAMES] > frames_of_comparisons(3, IDLE_S, 1.0)
        await world.settle(idle_s=IDLE_S)
        assert not world.differing_leaves()

    run = play(scenario, options=OFTEN)
    assert not run.violations
    assert not [text for text in texts(run) if NOT_LOOKED_AT in text]


@pytest.mark.nightly
def test_a_world_that_shows_no_digests_says_that_it_has_not_judged_long_comparisons():
    with patch.object(SimulatedWorld, "differing_leaves", WorldBase.differing_leaves):
        run = play(leave_markers_and_settle, options=OFTEN)
    assert not run.violations
    assert any("the need for long comparisons" in text for text in texts(run))


@pytest.mark.slow
def test_comparisons_that_go_down_to_keys_of_equal_replicas_are_found(monkeypatch):
    monkeypatch.setattr(comparison, "root_sum", lambda _roots: 0)
    monkeypatch.setattr(comparison, "differing", lambda _own, _theirs: [0])
    assert FRAMES in broken_silence(play(write_and_settle, options=OFTEN))


@pytest.mark.slow
def test_comparisons_that_come_too_often_are_found(monkeypatch):
    monkeypatch.setattr(schedule, "LOWER_STARTS", 0.1)
    assert FRAMES in broken_silence(play(write_and_settle))


@pytest.mark.nightly
def test_markers_excuse_no_frames_beside_those_of_comparisons():
    async def chatter(world):
        """Let n1 report comparisons that it has not made."""
        actor = behaviour_of(world.cluster["n1"], "anti_entropy", AntiEntropy)
        while True:
            report = Compared(at_ms=0, partitions=[], except_leaves=[])
            actor._peers.send("n2", Outgoing(actor._ring.header, [report]))
            await world.sleep(0.03)

    async def scenario(world):
        await leave_markers(world)
        world.spawn(chatter, world)
        await world.settle(idle_s=IDLE_S)

    assert FRAMES in broken_silence(play(scenario, options=OFTEN))


@pytest.mark.nightly
def test_markers_that_an_owner_never_purges_are_found(monkeypatch):
    monkeypatch.setattr(settling, "PURGED_S", 100.0)
    monkeypatch.setattr(TombstoneGc, "work", lambda *_: False)
    text = broken_silence(play(leave_markers_and_settle, options=OFTEN))
    assert "n1 and n3 still differ in the same records" in text


async def abandon_promise(world):
    """Leave promises open on a key that `settle` does not read. Return the fault, which lasts."""
    async with world.client() as client:
        await client.set("key", "value", level="ALL")
    lost = world.drop(world.nodes, world.nodes, rate=1.0, message="RegisterPromise")
    async with world.connect("deserter", timeout_s=0.5) as cache:
        with pytest.raises(ClusterError):
            await cache.incr("abandoned")
    await world.sleep(1)
    return lost


@pytest.mark.slow
def test_the_silence_is_judged_after_an_abandoned_promise_is_cleared():
    async def scenario(world):
        (await abandon_promise(world)).stop()
        await world.sleep(55)
        assert (await world.traffic())[f"n1 {PROMISES_CLEARED}"] == 0
        await world.settle(idle_s=15)
        assert (await world.traffic())[f"n1 {PROMISES_CLEARED}"] == 1

    assert not play(scenario).violations


@pytest.mark.slow
def test_a_promise_that_is_cleared_again_and_again_breaks_the_silence():
    async def scenario(world):
        await abandon_promise(world)
        with patch.object(
            Faults, "_disturbances", return_value=[]
        ):  # the fault stands for a bug of nodes
            await world.settle(idle_s=90)

    assert PROMISES_CLEARED in broken_silence(play(scenario))


@pytest.mark.slow
@pytest.mark.parametrize("hangs_up", [True, False])
def test_a_blocked_client_that_hangs_up_during_a_cut_is_gone_when_the_cut_ends(hangs_up):
    """A node checks its leader every second for as long as it has a blocked client."""

    async def scenario(world):
        async with world.client() as client:
            await client.set("key", "value")
        host = world.new_client()
        async with world.redis_link(host) as link:
            await link.open("n1")
            await link.send(("SELECT", 16), ("BLPOP", "jobs", 0))
            await world.sleep(15)  # past the first sweep of the leader
            cut = world.cut(host, "n1")
            if hangs_up:
                await link.close()
            await world.sleep(0.5)
            cut.stop()
            await world.settle(idle_s=3)

    run = play(scenario, options={"resp": "0.0.0.0:6379"})
    assert [each.property for each in run.violations] == ([] if hangs_up else [IDLE_SILENCE])
