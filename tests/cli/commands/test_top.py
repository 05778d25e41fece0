"""The live view in a terminal: once in a pipe, sorted, and with nodes that do not answer.

Exit codes besides 0: 3 (not done, or not in time).
"""

import io
import json

import pytest
import trio

from actors.testing import virtual
from cluster.cli.commands.activity import busiest_keys, slowest_requests
from cluster.cli.commands.top import look, with_members
from cluster.cli.commands.top_page import PIPED_COLUMNS, View, clients_of_all, page, piped_rows
from cluster.cli.main import parse_line
from cluster.errors import Unavailable
from tests.cli.kit.simulated_shell import SimulatedShell
from tests.cluster.kit.memory_cluster import memory_cluster

LOAD = {
    "busy": 0.62,
    "cpu_cores": 0.31,
    "wait_p99_s": 0.25,
    "shed_per_s": 40.0,
    "resident_bytes": 90 << 20,
    "container_bytes": 1 << 30,
}


def node(name, **fields):
    return {
        "id": name,
        "error": "",
        "ready": True,
        "reason": "",
        "requests_per_s": 10.0,
        "p99_s": 0.002,
        "keys": 1000,
        "memory_bytes": 2048,
        "memory_max": 4096,
        "hints": 0,
        "safe_to_restart": True,
        **dict.fromkeys(LOAD),
    } | fields


def step(requests_per_s, at_ms=0):
    return {
        "at_ms": at_ms,
        "requests_per_s": requests_per_s,
        "failures_per_s": 0.0,
        "hit_ratio": 0.931,
        "call_p50_s": 0.0004,
        "call_p99_s": 1.5,
        "replica_p99_s": None,
        "busy": None,
        "shed_per_s": None,
        "memory_bytes": 1 << 20,
        "evicted_per_s": 0.0,
        "hints": 3,
    }


def view(*nodes, history=(), findings=(), change=None, at_ms=0, **more):
    overview = {"cluster": "shop", "at_ms": at_ms, "nodes": nodes, "ring": {"change": change}}
    overview |= {"history": history, "findings": findings, "databases": [], "logs": []}
    return View(overview, **more)


def names(seen, sort):
    return [row[0] for row in piped_rows(seen, sort)]


def test_the_keys_of_a_node_include_those_of_its_ordered_databases():
    seen = view(node("n1"), node("n2"))
    seen.overview["databases"] += [{"database": 16, "keys": 234}, {"database": 17, "error": "x"}]
    seen.overview["logs"] += [{"database": x, "owners": ["n1"]} for x in (16, 17)]
    rows = [line for line in page(seen, "node", 200).splitlines() if line.startswith(("n1", "n2"))]
    assert ("1,234" in rows[0], "1,000" in rows[1]) == (True, True)


def test_nodes_are_sorted_by_name_or_the_greatest_first_and_silent_ones_come_last():
    silent = {"id": "n0", "error": "refused"}
    seen = view(node("n2", keys=5), silent, node("n1", keys=4), node("n3", keys=9, p99_s=None))
    assert names(seen, "node") == ["n1", "n2", "n3", "n0"]
    assert names(seen, "keys") == ["n3", "n2", "n1", "n0"]
    assert names(seen, "latency") == ["n1", "n2", "n3", "n0"]
    assert {len(row) for row in piped_rows(seen, "node")} == {len(PIPED_COLUMNS)}


def test_the_page_begins_with_the_figures_of_all_nodes_and_with_what_is_wrong():
    """The newest step may lack the part of some nodes, so the one before counts."""
    wrong = {"word": "WRONG", "check": "members answer", "seen": "n3", "advice": "start it"}
    well = {"word": "ok", "check": "clocks agree", "seen": "0 ms", "advice": ""}
    findings = [wrong | {"headline": "Node n3 does not answer", "caused_by": ""}, well]
    seen = view(node("n1"), history=[step(1.0), step(8412.4), step(2.0)], findings=findings)
    head, problems, *_ = page(seen, "node", 200).split("\n\n")
    assert "requests 8,412/s" in head
    assert "hits 93.1 %" in head
    assert "p50 0.4 ms   p99 1.5 s" in head
    assert problems.splitlines() == ["WRONG  Node n3 does not answer: n3", "       start it"]
    assert "no data yet" in page(view(node("n1")), "node", 200)


def test_direct_requests_are_not_shown_as_calls():
    direct = step(1.0) | {"call_p50_s": None, "call_p99_s": None, "replica_p99_s": 1.5}
    text = page(view(node("n1"), history=[direct] * 3), "node", 200)
    assert "call p50 -   p99 -   replica p99 1.5 s" in text
    assert "call p99" not in text


def test_a_curve_shows_the_greatest_rate_of_each_part_of_the_last_ten_minutes():
    rates = {0: 9.0, 540_000: 40.0, 545_000: 20.0, 595_000: 80.0, 600_000: 10.0}
    history = [step(rate, at_ms=300_000 + at_ms) for at_ms, rate in rates.items()]
    text = page(view(node("n1"), history=history, at_ms=900_000), "node", 40)
    [curve] = [line for line in text.splitlines() if line.endswith("up to 80")]
    assert curve == "requests/s          ▅█  up to 80", "ten characters: a minute each"
    assert "last ten minutes" not in page(view(node("n1")), "node", 40)


def test_a_ring_change_is_shown_as_it_moves():
    change = {"text": "n4 joins", "partitions": 1024, "to_go": 1000, "waits_for": ["n4"]}
    text = page(view(node("n1"), change=change), "node", 200)
    assert "ring change: n4 joins, 24 of 1,024 replicas are complete\n" in text
    assert "n4, which cannot" in text


def test_the_rates_of_a_key_are_added_up():
    def row(key, reads, writes):
        return {"key": key, "reads_per_s": reads, "writes_per_s": writes}

    answers = [{"keys": [row("a", 5, 1), row("b", 9, 0)]}, {"keys": [row("a", 20, 1)]}]
    assert busiest_keys(answers) == [row("a", 25, 2), row("b", 9, 0)]


def test_the_load_of_each_node_is_shown():
    seen = view(node("n1"), node("n2", **LOAD))
    table = page(seen, "busy", 80).split("\n\n")[2]
    assert [" ".join(line.replace("│", "").split()) for line in table.splitlines()[-2:]] == [
        "n2 62 % 0.31 250.0 ms 40 90.0 MiB of 1.0 GiB",
        "n1 - - - - -",
    ]
    assert piped_rows(seen, "busy")[0][8:] == [True, *LOAD.values()]


def test_the_requests_of_a_client_at_all_nodes_add_up_and_its_name_stays_text():
    def answer(node_id, rates):
        rows = [{"client": client, "requests_per_s": rate} for client, rate in rates.items()]
        return {"node": node_id, "clients": rows}

    name = "\x1b[2J[bold]"
    clients = clients_of_all([answer("n1", {"shop": 50, name: 20}), answer("n2", {name: 40})])
    assert clients == [
        {"client": name, "requests_per_s": 60, "node": "n2"},
        {"client": "shop", "requests_per_s": 50, "node": "n1"},
    ]
    text = page(view(node("n1"), busiest_clients=clients), "node", 200)
    assert "[2J[bold]" in text
    assert "\x1b" not in text


def test_keys_cannot_control_the_terminal():
    key = {"key": "\x1b[2J\n", "reads_per_s": 1.0, "writes_per_s": 0.0}
    request = {
        "chain": "1f",
        "took_s": 2.0,
        "at_ms": 0,
        "op": "get",
        "level": "QUORUM",
        "outcome": "ok",
        "keys": ["\x1b[2J"],
        "key_count": 7,
    }
    slow = slowest_requests([{"node": "n1", "requests": [request]}])
    text = page(view(node("n1"), hot_keys=[key], slow_requests=slow), "node", 200)
    assert "\x1b" not in text
    assert "and 6 more" in text


@pytest.mark.slow
@virtual()
async def test_in_a_pipe_it_prints_a_row_for_each_node():
    async with memory_cluster(3) as cluster:
        shell = SimulatedShell(cluster)
        ran = await shell.run("top", "--sort", "requests")
        columns, *rows = [line.split("\t") for line in ran.out.decode().splitlines()]
        assert tuple(columns) == PIPED_COLUMNS
        assert [row[:2] for row in rows] == [["n1", "ready"], ["n2", "ready"], ["n3", "ready"]]

        cluster.kill("n3")
        await trio.sleep(15)
        found = json.loads((await shell.run("top", "--json")).out)
        [silent] = [row for row in found["overview"]["nodes"] if row["error"]]
        assert silent["id"] == "n3"


@pytest.mark.slow
@virtual()
async def test_without_an_answer_it_says_which_node_is_silent():
    async with memory_cluster(1) as cluster:
        ran = await SimulatedShell(cluster).run("top", "--target", "nowhere:7946")
        assert ran.code == 3
        assert "nowhere:7946" in ran.err


@pytest.mark.slow
@virtual()
async def test_it_goes_on_when_the_only_target_fails():
    async with memory_cluster(3) as cluster:
        parsed = parse_line(["top", "--target", cluster["n1"].address])
        shell = SimulatedShell(cluster).surroundings(parsed, io.BytesIO(), io.StringIO())
        seen = await look(shell)
        cluster.kill("n1")
        await trio.sleep(15)
        with pytest.raises(Unavailable):
            await look(shell)
        seen = await look(with_members(shell, seen))
        assert [row["id"] for row in seen.nodes("node") if row["error"]] == ["n1"]
