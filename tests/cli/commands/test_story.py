"""`hypercache story` merges the decisions that the running nodes remember."""

import json
import re

import attrs
import pytest
import trio

from actors.__main__ import main
from actors.calls import episodes_in
from actors.testing import virtual
from actors.tracing import write_ring
from cluster.errors import Forbidden, Unavailable
from cluster.services.vocabulary import VOCABULARY
from tests.actors.views.test_story import MIDNIGHT_S, record
from tests.cli.commands.test_survey import three_nodes
from tests.cli.kit.simulated_shell import SimulatedShell
from tests.cluster.kit.memory_cluster import empty_cluster, memory_cluster


@pytest.mark.slow
@virtual()
async def test_it_is_the_story_of_the_trace_files(tmp_path, capsys):
    async with memory_cluster() as cluster, cluster.client() as cache:
        cluster.kill("n3")
        await trio.sleep(0.1)  # the client notices, so that it sends no write to n3
        for number in range(8):
            await cache.set(f"secret-{number}", "secret")
            await trio.sleep(1)
        cluster["n1"].crash("anti_entropy")
        await trio.sleep(3)
        shell = SimulatedShell(cluster)
        ran, brief = await shell.run("story", "--all"), await shell.run("story")
        body = json.loads((await shell.run("story", "--json", "--limit", 2)).out)
        for name in ("n1", "n2"):
            write_ring(cluster[name].node.system.trace, tmp_path / name)
    main([str(tmp_path / "n1"), str(tmp_path / "n2"), "--story", "--all"])
    story = ran.out.decode()
    of_files = re.sub(r".*trace ends.*\n", "", capsys.readouterr().out)
    assert (ran.code, story) == (0, of_files)
    assert re.search(r"(?s)cannot reach n3.*hints for n3: 8.*declares dead n3.*restarts", story)
    assert "secret" not in story
    assert (b"declares dead n3" in brief.out, b"hints" in brief.out) == (True, False)
    assert ("see --all" in brief.err, "see --all" in ran.err) == (True, False)
    assert ran.err.startswith("hypercache: n3 does not answer, so its decisions are missing: ")
    assert [row["what"] for row in body["rows"]] == ["crashes", "restarts this actor"]
    assert (body["is_cut"], list(body["gaps"])) == (True, ["n3"])


def episode(at_s, node, what):
    """Return a decision as the topic `story` lists it."""
    [found] = episodes_in([(at_s, node, record(at_s, node, what)[1])], VOCABULARY)
    return attrs.asdict(found, filter=attrs.filters.exclude("evidence", "shares"))


async def run(*answers, flags=""):
    world = three_nodes()
    world.environment = {"HYPERCACHE_TARGET": "n1:1"}
    for topics, answer in zip(world.nodes.values(), answers, strict=True):
        if isinstance(answer, dict):
            answer["evidence"] = [[] for _ in answer["episodes"]]
        topics["story"] = answer
    return await world.run("story", *(f"--json {flags}".split() if flags else ()))


async def test_each_node_whose_decisions_are_missing_is_named():
    forgetful = {
        "node": "n1",
        "anchor_s": 0.0,
        "dropped_until_s": 1_700_000_000.0,
        "episodes": [],
        "clock": ["agreed", 0],
    }
    forgetful["now_s"] = 1_700_000_001.0
    ran = await run(forgetful, forgetful | {"dropped_until_s": None}, Unavailable("no route"))
    assert ran.err.splitlines()[:2] == [
        "hypercache: n1 no longer has its decisions from before 2023-11-14 22:13:20 UTC",
        "hypercache: n3 does not answer, so its decisions are missing: no route",
    ]
    assert (ran.code, ran.out) == (0, b"")


@pytest.mark.parametrize(("error", "code"), [(Unavailable("no route"), 3), (Forbidden("no"), 4)])
async def test_it_fails_if_no_node_tells_its_story(error, code):
    assert (await run(error, error, error)).code == code


@pytest.mark.slow
@virtual()
async def test_peers_remember_a_crash_after_the_restart_but_not_a_clean_stop():
    async with memory_cluster() as cluster:
        await trio.sleep(3)
        cluster["n2"].crash("replicator")
        await cluster["n2"].ended.wait()
        assert "cannot_reach" not in kept_codes(cluster["n2"].node.system.trace)
        cluster.bury("n2")
        await cluster.start("n2", seeds=("n1",))
        await cluster.stop("n3")
        await cluster.start("n3", seeds=("n1",))
        await trio.sleep(3)
        body = json.loads((await SimulatedShell(cluster).run("story", "--json")).out)
    assert sorted(body["gaps"]) == ["n2", "n3"]
    rows = body["rows"]
    assert [x["peers"] for x in rows if x["kind"] == "notes_an_unclean_restart_of"] == [["n2"]]


@pytest.mark.slow
@virtual()
async def test_a_clean_shutdown_is_not_a_network_failure():
    async with memory_cluster() as cluster:
        await trio.sleep(3)
        trace = cluster["n3"].node.system.trace
        await cluster.stop("n3")
        await trio.sleep(10)
        rows = json.loads((await SimulatedShell(cluster).run("story", "--json")).out)["rows"]
    assert "cannot_reach" not in kept_codes(trace)
    kinds = [x["kind"] for x in rows if x["peers"] == ["n3"] and x["kind"] != "reaches"]
    assert kinds == ["notes_the_clean_shutdown_of"]


@pytest.mark.parametrize(
    ("flags", "minutes"),
    [
        ("--since 10m", [55]),
        ("--since 40m --until 10m", [30]),
        ("--since 00:20 --until 00:40", [30]),
        ("--until 2023-11-15T00:40", [5, 30]),
        ("--since 1m --until 10m", None),
    ],
)
async def test_a_period_chooses_the_lines_by_the_clock_of_the_cluster(flags, minutes):
    episodes = [episode(60 * at, "n1", "trusts") for at in (5, 30, 55)]
    body = {
        "node": "n1",
        "anchor_s": MIDNIGHT_S,
        "dropped_until_s": None,
        "episodes": [],
        "clock": ["agreed", 0],
    }
    body["now_s"] = MIDNIGHT_S + 3600
    ran = await run(body | {"episodes": episodes}, body, body, flags=flags)
    if minutes is None:
        assert ran.code == 2
    else:
        assert [(x["since_s"] - MIDNIGHT_S) / 60 for x in json.loads(ran.out)["rows"]] == minutes


@pytest.mark.slow
@virtual()
async def test_a_wrong_clock_is_corrected_and_named():
    async with memory_cluster() as cluster:
        await cluster.stop("n1")
        await cluster.start("n1", seeds=("n2",), skew_ms=600_000)
        await trio.sleep(10)
        cluster.kill("n3")
        await trio.sleep(0.5)
        ran = await SimulatedShell(cluster).run("story", "--json", "--since", "5s")
    body = json.loads(ran.out)
    [lost] = [each for each in body["rows"] if each["kind"] == "cannot_reach"]
    assert (sorted(lost["nodes"]), lost["peers"]) == (["n1", "n2"], ["n3"])
    [warning] = body["warnings"]
    assert "n1" in warning
    assert warning in ran.err


@pytest.mark.parametrize("error_s", [-3600, 3600])
async def test_an_uncorrected_clock_does_not_hide_the_lines_of_other_nodes(error_s):
    body = {
        "node": "n1",
        "anchor_s": MIDNIGHT_S,
        "dropped_until_s": None,
        "episodes": [],
        "clock": ["agreed", 0],
    }
    body["now_s"] = MIDNIGHT_S + 600
    right = body | {"episodes": [episode(300, "n1", "trusts")]}
    wrong = body | {"now_s": MIDNIGHT_S + 600 + error_s}
    ran = await run(right, body, wrong, flags="--since 10m --until 1m")
    assert [x["what"] for x in json.loads(ran.out)["rows"]] == ["trusts"]


@pytest.mark.slow
@virtual()
async def test_without_a_majority_no_clock_is_called_wrong():
    async with empty_cluster(1, 1) as cluster:
        await cluster.start("n1", bootstrap_expect=2)
        await cluster.start("n2", seeds=("n1",), bootstrap_expect=2, skew_ms=-600_000)
        await trio.sleep(10)
        ran = await SimulatedShell(cluster).run("story", "--json")
    assert json.loads(ran.out)["warnings"] == [
        "the times of n1 are shifted by -600.0 s, to match the earliest clock",
        "the times of n1, n2 may be off: no majority of the clocks agreed",
    ]


@pytest.mark.parametrize(
    ("flags", "named"),
    [("--since 10m", ["n3"]), ("--since 10m --until 8m", ["n3"]), ("--since 1m", []), (" ", [])],
)
async def test_a_node_that_started_after_the_period_began_is_named(flags, named):
    bodies = [
        {
            "node": node,
            "anchor_s": MIDNIGHT_S,
            "now_s": MIDNIGHT_S + 900,
            "dropped_until_s": None,
            "clock": ["agreed", 0],
        }
        | {"episodes": [episode(at_s, node, "starts")]}
        for node, at_s in {"n1": 0, "n2": 0, "n3": 600}.items()
    ]
    assert list(json.loads((await run(*bodies, flags=flags)).out)["gaps"]) == named


def kept_codes(trace):
    trace.kept.sift()
    return [each.code for each in trace.kept.story]
