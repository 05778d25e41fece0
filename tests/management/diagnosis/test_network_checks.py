"""The doctor tells distant nodes and slow links from busy nodes."""

import json

import pytest
import trio

from actors.testing import virtual
from tests.cli.kit.simulated_shell import SimulatedShell
from tests.cluster.kit.memory_cluster import memory_cluster
from tests.management.diagnosis.kit.clauses import names_in
from tests.management.diagnosis.test_data_checks import timers
from tests.management.diagnosis.test_member_checks import LOSSY_N3, with_gauge
from tests.management.diagnosis.test_outage_checks import outage, troubles

DISTANCE = "nodes are close to each other"
BANDWIDTH = "links have enough bandwidth"


async def warnings(cluster):
    findings = json.loads((await SimulatedShell(cluster).run("doctor", "--json")).out)["findings"]
    return {x["check"]: x for x in findings if x["advice"]}


@pytest.mark.slow
@virtual()
async def test_a_distant_node_is_called_neither_busy_nor_lossy():
    async with memory_cluster(3) as cluster:
        cluster.network.faults.delay("n3", ["n1", "n2", "shell"], 0.2, 0.2)
        await trio.sleep(20)
        round_trip_s = cluster["n1"].counter("hypercache_dist_peer_round_trip_seconds", node="n3")
        assert round_trip_s == pytest.approx(0.2, abs=0.01)
        found = await warnings(cluster)
        assert found.keys() == {DISTANCE, "nodes answer quickly"}
        assert names_in(found[DISTANCE]["headline"]) == ["n3"]
        assert "HyperCacheNodeSlow" not in found["nodes answer quickly"]["advice"]


@pytest.mark.slow
@virtual()
async def test_a_slow_link_is_named_and_its_bytes_are_counted():
    async with memory_cluster(3) as cluster:
        cluster.network.faults.slow_link("n1", "n3", 100_000)
        async with cluster.only("n1", timeout=20) as cache:
            await cache.set("large", bytes(900_000), consistency="ALL")
        for node, peer, direction in (("n1", "n3", "out"), ("n3", "n1", "in")):
            labels = {"node": peer, "direction": direction}
            counted = cluster[node].counter("hypercache_dist_peer_bytes_total", **labels)
            assert counted == pytest.approx(900_000, rel=0.02)
        found = await warnings(cluster)
        assert found.keys() == {BANDWIDTH}
        assert names_in(found[BANDWIDTH]["headline"]) == ["n1", "n3"]


@pytest.mark.parametrize(
    ("gauge", "check"),
    [("peer_round_trip_seconds", DISTANCE), ("member_recent_queued_probes", BANDWIDTH)],
)
def test_the_network_is_not_blamed_for_a_busy_node(gauge, check):
    survey = with_gauge(outage(), gauge, LOSSY_N3)
    assert [each.check for each in troubles(survey)] == [check]
    lag = {"series": [timers(*[0.3] * 20)]}
    survey.stats[2].body["metrics"]["hypercache_dist_loop_lag_seconds"] = lag
    assert [each.check for each in troubles(survey)] == ["nodes do not stall"]


def test_a_lossy_node_is_not_called_distant():
    survey = with_gauge(outage(), "member_recent_late_probes", LOSSY_N3)
    alone = [each.check for each in troubles(survey)]
    trips = dict.fromkeys(LOSSY_N3, 0.125)
    distant = with_gauge(outage(), "peer_round_trip_seconds", trips)
    for answer, more in zip(survey.stats, distant.stats, strict=True):
        answer.body["metrics"] |= more.body["metrics"]
    assert [each.check for each in troubles(survey)] == alone == ["probes are answered in time"]


@pytest.mark.slow
@virtual()
async def test_a_healed_partition_leaves_no_late_probes_and_no_warning():
    async with memory_cluster(3) as cluster:
        await trio.sleep(3)
        cuts = cluster.network.faults.partition("n3", ["n1", "n2"])
        await trio.sleep(10)
        for cut in cuts:
            cut.stop()
        await trio.sleep(3)
        for node in cluster.names:
            assert cluster[node].counter("hypercache_dist_member_recent_late_probes") == 0
        assert await warnings(cluster) == {}


@pytest.mark.slow
@pytest.mark.parametrize("sources", [["n1", "n2"], ["n1", "n2", "shell"]])
@pytest.mark.parametrize("is_one_way", [True, False])
@virtual()
async def test_the_direction_of_a_cut_is_named_only_if_it_has_one(sources, is_one_way):
    async with memory_cluster(3) as cluster:
        await trio.sleep(3)
        cluster.network.faults.clog(sources, "n3")
        if not is_one_way:
            cluster.network.faults.clog("n3", sources)
        await trio.sleep(8)
        first = next(iter((await warnings(cluster)).values()))
    assert first["nodes"] == ["n3"]
    assert ("from n1, n2 do not reach n3" in first["headline"]) == is_one_way


@pytest.mark.parametrize("trip_s", [0.001, 0.3])
def test_a_link_that_was_slow_before_it_fell_silent_may_lack_bandwidth(trip_s):
    survey = outage(cuts=[("n1", "n3")])
    for each in survey.statuses:
        each.body["silent"] = []  # dials succeed
    trips = {("n1", "n3"): trip_s, ("n3", "n1"): trip_s}
    cut, *others = troubles(with_gauge(survey, "peer_round_trip_seconds", trips))
    assert ("bandwidth" in cut.advice) == bool(others) == (trip_s > 0.1)
    assert all(each.caused_by == cut.check for each in others)
