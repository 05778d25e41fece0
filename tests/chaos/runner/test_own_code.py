"""Scenarios that test an application: loading, verdicts, seeds, and the hits of faults."""

import json
import subprocess
import sys
import tempfile
from contextlib import suppress
from pathlib import Path

import pytest

from actors.tracing import TraceReader
from chaos.__main__ import main
from chaos.runner.scenario import load
from cluster.errors import ClusterError
from tests.chaos.kit.playing import play
from tests.kit.walk_through import check_walk_through

# `--seeds` forks. The command has no threads, but a pytest worker does.
pytestmark = pytest.mark.filterwarnings("ignore:.*multi-threaded.*fork:DeprecationWarning")

EXIT_USAGE, EXIT_FAILED = 2, 5

GUIDE = Path(__file__).parents[3] / "docs" / "chaos" / "scenarios.md"


@pytest.fixture
def run(written, tmp_path, monkeypatch, capsys):
    """Run these lines with a `cache`; returns the exit code and the output."""
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))

    def play_lines(*lines, flags=()):
        head = "NODES = 1\nasync def scenario(world):\n async with world.cache() as cache:"
        code = main(["run", written("\n  ".join((head, *lines))), *flags])
        return code, capsys.readouterr().out

    return play_lines


@pytest.mark.slow
@pytest.mark.parametrize(
    "start", ["## More examples", pytest.param("", id="all", marks=pytest.mark.nightly)]
)
def test_the_manual_shows_real_output(start, tmp_path):
    check_walk_through(GUIDE, tmp_path, start=start)


def test_a_scenario_loads_as_a_script_does(written):
    written("COUNT = 2", "beside_it")
    text = """from __future__ import annotations
import dataclasses, beside_it
@dataclasses.dataclass
class Order:
    count: int
NODES = Order(beside_it.COUNT).count
async def scenario(world): ...
"""
    assert load(written(text)).nodes == 2


@pytest.mark.slow
def test_the_real_client_is_enough_and_a_fault_without_hits_is_reported(run):
    code, out = run(
        "world.drop('*', '*', 1, message='Touch')",
        "world.delay('c*', 'n*', 1, 2)",
        "async def load(): return {'a': 1}",
        "async with cache.lock('job'):",
        " assert await cache.get_or_load('k', load, ttl=5) == {'a': 1}",
    )
    assert code == 0, out
    assert out.count("warning:") == out.count("no frame was affected by drop 1 of Touch") == 1


@pytest.mark.slow
def test_a_failure_names_the_place_in_the_application_and_the_call(run, written):
    written("async def visit(cache):\n await cache.incr('visits')", "failing_site")
    code, out = run(
        "import failing_site", "world.cut('n1', 'c1')", "await failing_site.visit(cache)"
    )
    assert (code, out.splitlines()[0]) == (EXIT_FAILED, "mine: FAILED")
    assert 'failing_site.py", line 2, in visit' in out
    assert "c1 incr visits: timeout after " in out


@pytest.mark.slow
def test_code_for_asyncio_is_pointed_to_a_worker(run):
    code, out = run("import asyncio", "await asyncio.sleep(1)")
    assert (code, "asyncio.run(main())" in out) == (EXIT_USAGE, True)


@pytest.mark.slow
def test_a_seed_that_a_search_finds_fails_alone_in_the_same_way(run, written):
    written("orders = []", "with_state")
    lines = (
        "import random, with_state",
        "with_state.orders.append(random.random())",
        "await cache.set('k', with_state.orders)",
        "assert world.seed != 3, with_state.orders",
    )
    found = json.loads(run(*lines, flags=["--seed", "2", "--seeds", "9", "--json"])[1])
    replay_flags = found["command"].split()[5:]  # after "python -m chaos run FILE"
    again = json.loads(run(*lines, flags=[*replay_flags, "--json"])[1])
    assert (found["seed"], found["verdict"]) == (3, "failed")
    assert (found["error"], found["digest"]) == (again["error"], again["digest"])


@pytest.mark.slow
@pytest.mark.parametrize("direct", [False, True])
def test_hits_are_counted_and_marked_with_their_request_or_round(direct, tmp_path):
    async def scenario(world):
        async with world.cache(direct=direct) as cache:
            await cache.set("k", 0)
            await world.sleep(1)
            world.drop("*", "*", 1, message="ReplicaWrite")
            with suppress(ClusterError):
                await cache.set("k", 1, ttl=None, timeout=0.5)
            world.heal()
            clog = world.clog("n*", "c*")
            world.cluster.clock.call_later(0.2, clog.stop)
            await cache.get("other")
            world.pause("n2")
            await world.sleep(0.25)
            world.resume("n2")

    ran = play(scenario, trace_dir=tmp_path, trace=True)
    assert ran.calls == {"ok": 2, "timeout": 1}
    records = []
    for path in tmp_path.glob("*.trace"):
        with TraceReader(path) as trace:
            records += trace

    def marks(verb):
        return [r for r in records if r.kind == "fault" and r.outcome.startswith(verb)]

    assert len(marks("dropped")) == ran.faults[0].frames
    first = marks("dropped")[0]
    assert first.type == ("DirectWrite" if direct else "ReplicaWrite")
    sent = {each.message_id for each in records if each.chain_id} - {0}
    assert {first.cause_id, marks("delayed: clog")[0].cause_id} <= sent
    assert 0.19 < marks("delayed: clog")[0].took < 0.2
    assert [(r.actor, r.took) for r in marks("paused")] == [("n2", pytest.approx(0.25))]


@pytest.mark.slow
@pytest.mark.parametrize("line", ["with pytest.raises(KeyError): pass", "sys.exit('no')"])
def test_a_failure_that_is_no_exception_has_a_verdict(run, line):
    code, out = run("import pytest, sys", line)
    assert (code, out.splitlines()[0]) == (EXIT_FAILED, "mine: FAILED")


@pytest.mark.process
def test_the_order_of_a_set_replays(written, monkeypatch):
    monkeypatch.delenv("PYTHONHASHSEED", raising=False)
    command = [sys.executable, "-m", "chaos", "run", written("print(set('abcdefghijklmnop'))")]
    first, second = [subprocess.run(command, capture_output=True, check=False) for _ in range(2)]
    assert first.stdout == second.stdout != b""
