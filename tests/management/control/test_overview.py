"""The overview of a cluster: every member reports, and what is wrong is found."""

import json
import re

import pytest
import trio

from actors.calls import call_diagram
from actors.testing import virtual
from cluster.assembly.wiring import Wiring
from cluster.client import Consistency
from cluster.config import load
from cluster.core.telemetry.history import STEP_S, row_of_sample, sample_of, total_of
from cluster.errors import InvalidValue
from cluster.gateway.scheduling.turns import SHED_TOTAL, WAIT_SECONDS
from cluster.management.control.overview import (
    INTERVAL_S,
    shown,
    summary_of,
)
from cluster.management.control.sequence import call_of
from tests.cli.backups.test_ordered import call
from tests.cli.kit.simulated_shell import SimulatedShell
from tests.cluster.kit.memory_cluster import memory_cluster
from tests.core.telemetry.test_history import sample
from tests.management.diagnosis.test_load_checks import HEADROOM


@pytest.mark.slow
@virtual()
async def test_an_overview_has_all_members_and_no_finding():
    async with memory_cluster(3) as cluster, cluster.client() as cache:
        await cache.set_many({f"key-{number}": b"x" for number in range(50)})
        await trio.sleep(1)
        body = await cluster.ask("n1", "overview")
        found = {each["check"]: each["word"] for each in body["findings"]}
        assert set(found.values()) == {"ok"}
        assert [each["id"] for each in body["nodes"]] == ["n1", "n2", "n3"]
        assert [each["keys"] for each in body["nodes"]] == [50] * 3
        assert [each["copies"] for each in body["nodes"]] == [256] * 3
        assert (body["node"], body["ring"]["epoch"]) == ("n1", 1)
        assert "ring" in {each["kind"] for each in body["events"]}
        assert [each["disk"] for each in body["nodes"]] == [None] * 3


@pytest.mark.slow
@virtual()
async def test_the_summary_counts_each_key_once():
    async with memory_cluster(5) as cluster, cluster.client() as cache:
        await cache.set_many({f"key-{number}": b"x" for number in range(1000)})
        await trio.sleep(1)
        found = (await cluster.ask("n1", "overview"))["summary"]
        assert (found["nodes_up"], found["nodes"], len(found["releases"])) == (5, 5, 1)
        assert (found["keys"], found["is_estimate"]) == (1000, False)
        cluster.kill("n5")
        await trio.sleep(30)
        found = (await cluster.ask("n1", "overview"))["summary"]
        assert (found["nodes_up"], found["nodes"], found["is_estimate"]) == (4, 5, True)
        assert found["keys"] == pytest.approx(1000, rel=0.05)


@pytest.mark.slow
@virtual()
async def test_unreadable_databases_are_not_counted_and_reading_them_is_no_client_request():
    async with memory_cluster(3) as cluster:
        await call(cluster, ["set", "key", 1])
        registry = cluster["n1"].node.registry
        counters = ("operations_total", "ordered_transactions_total", "quorum_failures_total")
        before = [total_of(registry, each) for each in counters]
        for expected in (1, None):
            found = (await cluster.ask("n1", "overview"))["summary"]
            assert [found[x] for x in ("keys", "ordered_keys", "cache_keys")] == [expected] * 2 + [
                0
            ]
            cluster.network.faults.partition("n1", ["n2", "n3"])
            await trio.sleep(10)
        assert [total_of(registry, each) for each in counters] == before


def test_the_summary_leaves_out_what_says_nothing():
    owner = {"error": "", "copies": 6, "primaries": 3, "hints": 0, "release": "1"}
    recovering = owner | {"keys": 2, "warming": 5}
    gone = {"error": "it is dead", "copies": 0, "primaries": 0}
    found = summary_of([owner | {"keys": 9, "warming": 0}, recovering, gone], is_changing=False)
    assert found == {"nodes": 2, "nodes_up": 2, "keys": 9, "is_estimate": False, "releases": ["1"]}
    assert summary_of([recovering, recovering], is_changing=False)["keys"] is None


@pytest.fixture
def with_history(monkeypatch):
    """Let simulated nodes keep samples, as real ones do."""
    absent = Wiring.absent.fget
    monkeypatch.setattr(Wiring, "absent", property(lambda wiring: absent(wiring) - {"history"}))


@pytest.mark.slow
@pytest.mark.usefixtures("with_history")
@virtual()
async def test_the_doctor_and_top_read_the_load_from_the_samples_of_nodes():
    async with memory_cluster(3) as cluster:
        shell = SimulatedShell(cluster)
        await trio.sleep(40)
        findings = json.loads((await shell.run("doctor", "--json")).out)["findings"]
        assert "The load is not known" in [each["headline"] for each in findings]

        for name in cluster.names:
            busy = cluster[name].node.registry.counter("hypercache_dist_busy_seconds_total", "x")
            busy.follow(lambda: 0.8 * trio.current_time())
        await trio.sleep(60)
        registry = cluster["n2"].node.registry
        registry.find(SHED_TOTAL).labels("redis").add(120)
        registry.find(WAIT_SECONDS).labels("redis").observe(1.0)
        await trio.sleep(10)
        findings = json.loads((await shell.run("doctor", "--json")).out)["findings"]
        overview = json.loads((await shell.run("top", "--json")).out)["overview"]
        assert [row["busy"] for row in overview["nodes"]] == [0.8] * 3
        assert [row["shed_per_s"] for row in overview["nodes"]] == [0, 2, 0], "120 in a minute"
        assert 0.7 < overview["nodes"][1]["wait_p99_s"] <= 1.0
        for found in (findings, overview["findings"]):
            assert "n2 refused 120 in the last minute" in [each["seen"] for each in found]
            [headroom] = [each for each in found if each["check"] == HEADROOM]
            assert headroom["advice"], "the check has failed"


@pytest.mark.slow
@pytest.mark.usefixtures("with_history")
@virtual()
async def test_the_history_goes_on_after_all_clocks_were_set_back():
    async with memory_cluster(3) as cluster:
        for skew_ms in (3_600_000, 0):
            for name in cluster.names:
                cluster[name].node.environment.skew_ms = skew_ms
            await trio.sleep(4 * STEP_S)
            body = await cluster.ask("n1", "overview")
            assert 0 <= body["at_ms"] - body["history"][-1]["at_ms"] <= 2 * STEP_S * 1000


@pytest.mark.slow
@virtual()
async def test_many_ordered_databases_are_read_in_time_between_distant_nodes():
    async with memory_cluster(3) as cluster:
        for database in range(16, 32):
            await call(cluster, ["set", "key", "x"], database=database)
        cluster.network.faults.delay(cluster.names, cluster.names, 0.045, 0.045)
        await trio.sleep(6)
        rows = (await cluster.ask("n1", "overview"))["databases"]
        assert [(each["database"], each["keys"]) for each in rows] == [
            (database, 1) for database in range(16, 32)
        ]


@pytest.mark.slow
@virtual()
async def test_a_node_outside_the_ring_passes_on_a_change_with_empty_lists():
    async with memory_cluster(3) as cluster:
        await cluster.start("n4", seeds=("n1",))
        await trio.sleep(5)
        assert (await cluster.ask("n4", "change", join=["n4"], leave=[], weights={}))["committed"]


@pytest.mark.slow
@pytest.mark.usefixtures("with_history")
@virtual()
async def test_the_history_of_one_member_outlasts_it():
    async with memory_cluster(3) as cluster, cluster.client() as cache:
        await cache.set("key", b"x" * 1000)
        await trio.sleep(3 * STEP_S + 1)
        together = (await cluster.ask("n1", "overview"))["history"]
        cluster.kill("n3")
        await trio.sleep(30)
        alone = (await cluster.ask("n1", "overview", history_of="n3"))["history"]
        assert [each["at_ms"] for each in alone] == [each["at_ms"] for each in together]
        assert 3 * alone[-1]["memory_bytes"] == together[-1]["memory_bytes"] > 3000
        counts = [each["nodes"] for each in (await cluster.ask("n1", "overview"))["history"]]
        assert (counts[len(alone) - 1], counts[len(alone)], counts[-1]) == (3, 2, 2)
        with pytest.raises(InvalidValue, match="no member 'n9'"):
            await cluster.ask("n1", "overview", history_of="n9")


@pytest.mark.slow
@virtual()
async def test_a_dead_node_is_found_and_the_answer_is_shared_meanwhile():
    async with memory_cluster(3) as cluster:
        before = await cluster.ask("n1", "overview")
        cluster.kill("n3")
        assert await cluster.ask("n1", "overview") == before, "asked again only after a while"
        await trio.sleep(30)
        body = await cluster.ask("n1", "overview")
        assert body["findings"][0]["headline"] == "Node n3 is down"
        [gone] = [each for each in body["nodes"] if each["id"] == "n3"]
        assert gone["error"] == "n1 sees it as dead"
        assert "keys" not in gone


@pytest.mark.slow
@virtual()
async def test_one_node_answers_for_another():
    async with memory_cluster(3) as cluster, cluster.client("n1") as cache:
        for member in ("n1", "n2"):
            body = await cache.control("config", node="n1", member=member)
            assert body == await cluster.ask(member, "config")
        with pytest.raises(InvalidValue, match="no member 'n9'"):
            await cache.control("config", node="n1", member="n9")


@virtual()
async def test_options_are_described_with_their_defaults():
    async with memory_cluster(1) as cluster:
        rows = (await cluster.ask("n1", "config", described=1))["options"]
        assert {row["name"]: row["value"] for row in rows} == await cluster.ask("n1", "config")
        is_default = {row["flag"]: row["is_default"] for row in rows}
        assert (is_default["--node-id"], is_default["--read-consistency"]) == (False, True)
        assert is_default["--frame-max"]


@pytest.mark.parametrize(
    ("flag", "field", "expected"),
    [
        ("--value-max=16MiB", "frame_max_bytes", True),
        ("--frame-max=16MiB", "frame_max_bytes", False),
        ("--memory-max=64MiB", "hint_bytes_max", True),
        ("--hint-bytes-max=24MiB", "hint_bytes_max", False),
    ],
)
def test_a_derived_default_is_not_a_changed_option(flag, field, expected):
    assert load([flag], {}).is_default(field) == expected


@pytest.mark.slow
@virtual()
async def test_a_read_is_followed_through_all_nodes():
    async with memory_cluster(3) as cluster, cluster.client(direct=False) as cache:
        await cache.set("key", "value")
        for asked in ({"key": "key"}, {"chain": f"{cache.last_chain:x}"}):
            body = await cluster.ask("n1", "sequence", **asked)
            text = "\n".join(body["mermaid"])
            assert body["silent"] == []
            assert text.startswith("sequenceDiagram")
            assert text.count(" as n") >= 2, "the coordinator and another owner"
            assert ("ReplicaRead" in text) is ("key" in asked)
        assert (await cluster.ask("n1", "sequence", chain="abc"))["mermaid"] == []


@pytest.mark.slow
@virtual()
async def test_a_diagram_has_the_answers_of_the_owners_and_that_to_the_client():
    async with memory_cluster(3) as cluster, cluster.client(direct=False) as cache:
        await cache.set("key", "value")
        await trio.sleep(1)
        body = await cluster.ask("n1", "sequence", chain=f"{cache.last_chain:x}")
        text = "\n".join(body["mermaid"])
        asked = re.findall(r"(p\d)->>(p\d): \S+ ms gets (\w+)", text)
        answered = re.findall(r"(p\d)-->>(p\d): \S+ ms (\w+)", text)
        assert [name for *_, name in asked] == ["ClientRequest", "ReplicaWrite", "ReplicaWrite"]
        assert body["why"].startswith("waited ")
        assert "key" not in text
        assert sorted((a, b) for a, b, _ in asked) == sorted((b, a) for a, b, _ in answered)


@pytest.mark.slow
@pytest.mark.parametrize("skew_s", [-0.2, 0.0, 0.2])
@virtual()
async def test_a_diagram_has_the_order_of_the_coordinator_whatever_other_clocks_say(skew_s):
    async with memory_cluster(3) as cluster, cluster.only("n1", direct=False) as cache:
        await cache.set("key", "value", consistency=Consistency.ALL)
        chain = f"{cache.last_chain:x}"
        own, *others = [await cluster.ask(each, "trace", chain=chain) for each in cluster.names]
    others = [each | {"anchor_s": each["anchor_s"] + skew_s} for each in others]
    lines = list(call_diagram(call_of(int(chain, 16), [own, *others])))
    for owner in ("n2", "n3"):
        (column,) = [line.split()[1] for line in lines if line.endswith(f" as {owner}")]
        told = [it.partition(" ms ")[2] for it in lines if owner in it or f">{column}" in it]
        assert told[1:] == [
            f"sends ReplicaWrite to {owner}",
            "gets ReplicaWrite#58; ok",
            f"has the answer of {owner}",
        ]


def test_a_sample_in_figures_for_people():
    """In 5 s there were 50 requests, and a third of 30 direct writes to three owners."""
    found = shown(sample(3, requests=50, direct_writes=30, hits=9, misses=1, evicted=10), 3)
    assert found["at_ms"] == 3 * STEP_S * 1000
    assert (found["requests_per_s"], found["hit_ratio"], found["evicted_per_s"]) == (12, 0.9, 2)
    assert found["p99_s"] is None
    assert shown(sample(3), 3)["hit_ratio"] is None, "nothing was read"
    found = shown(sample(3, ordered_calls=50, ordered_failures=5), 3)
    assert (found["requests_per_s"], found["failures_per_s"]) == (10, 1)


def test_samples_survive_the_way_to_another_node():
    sent = sample(3, requests=50, latency=((4, 2), (9, 1)))
    row = row_of_sample(sent) | {"of_a_later_release": 1}
    row["call_latency"] = [list(each) for each in row["call_latency"]]
    assert sample_of(row) == sent
    assert INTERVAL_S == STEP_S
