"""The six actors give evidence for their decisions, and their totals match what has moved."""

from collections import Counter

import pytest
import trio

from actors.testing import virtual
from cluster.management.control.actor_topic import SUBSYSTEMS
from cluster.services.messages.describe import Describe
from cluster.services.vocabulary import Decision
from tests.cli.kit.simulated_shell import SimulatedShell
from tests.cluster.kit.memory_cluster import memory_cluster
from tests.cluster.kit.ring_changes import add_guest, ring_of
from tests.kit.story import story_of


def decisions(cluster, *nodes):
    found = (each for node in nodes for each in story_of(cluster[node].node.system.trace))
    return [each for each in found if each.actor in SUBSYSTEMS]


@pytest.mark.slow
@virtual()
async def test_a_join_pulls_accepts_and_drops_as_many_replicas_as_it_moves():
    async with memory_cluster() as cluster, cluster.client() as cache:
        await cache.set_many({f"key:{number}": number for number in range(300)})
        await add_guest(cluster, "n4")
        shell = SimulatedShell(cluster)
        assert (await shell.run("plan", "join", "n4", "--commit")).code == 0
        await trio.sleep(5)
        moved = sum("n4" in owners for owners in (await ring_of(cluster, "n1")).rows)
        totals = Counter()
        for each in decisions(cluster, "n1", "n2", "n3", "n4"):
            if each.evidence[0].get("epoch", 0) > 1:
                totals[each.code] += each.amount
        assert totals[Decision.PULL_STARTED.code] == moved > 0
        assert totals[Decision.PULL_ACCEPTED.code] == moved
        assert totals[Decision.PARTITIONS_DROPPED.code] == moved
        assert totals[Decision.CHECK_STARTED.code] == 2 * moved


@pytest.mark.slow
@virtual()
async def test_every_decision_during_an_outage_has_evidence():
    async with memory_cluster() as cluster, cluster.client() as cache:
        await trio.sleep(3)
        cluster.kill("n3")
        await trio.sleep(8)
        await cache.set("secret", "secret")
        await cluster.start("n3")
        await trio.sleep(15)
        found = decisions(cluster, "n1", "n2", "n3")
    assert {each.actor for each in found} == SUBSYSTEMS
    assert [each.code for each in found if not each.why or "secret" in str(each)] == []
    reasons = {(each.code, each.evidence[0]["reason"]) for each in found}
    assert reasons >= {
        (Decision.PEER_DEAD.code, "not_refuted"),
        (Decision.PEER_RESTARTED.code, "no_farewell"),
        (Decision.HINTS_KEPT.code, "awaits_return"),
        (Decision.HINTS_REPLAYED.code, "reachable"),
        (Decision.PULL_STARTED.code, "recovering"),
        (Decision.RING_ADOPTED.code, "bootstrapped"),
        (Decision.RING_ADOPTED.code, "received"),
        (Decision.SYNC_EQUAL.code, "in_doubt"),
    }


@pytest.mark.slow
@virtual()
async def test_a_stalled_join_shows_what_it_waits_for_and_why_it_is_cancelled():
    async with memory_cluster() as cluster:
        await add_guest(cluster, "n4")
        cluster["n4"].node.system.suspend("rebalancer")
        await cluster.ask("n1", "change", join="n4")
        await trio.sleep(2)
        state = await cluster["n1"].node.system.ref("ring_keeper").ask(Describe(), timeout_s=1)
        assert (state.facts["driver"], state.facts["changing_to"][-1]) == ("n1", "n4")
        assert [x["member"] for x in state.tables["members"].rows if x["partitions_left"]] == ["n4"]
        cluster.kill("n4")
        await trio.sleep(15)
        *_, last = (x for x in decisions(cluster, "n1") if x.code == Decision.RING_ADOPTED.code)
        assert last.why == "the change is cancelled, as n4 could not be reached for 10 s"
