"""From a file to a run: loading, verdicts, and the files of a failed run."""

import json
import re

import pytest
import trio

from actors.tracing import TraceReader
from chaos.history.operations import History
from chaos.history.result import Run, Verdict, verdict_of
from chaos.history.violation import (
    CONVERGENCE,
    LIVENESS,
    NO_CRASH,
    Violation,
)
from chaos.runner.scenario import BadScenario, Scenario, load, run_simulated
from tests.chaos.kit.playing import DIFFERS, HOLDS

# --------------------------------------------------------------------------- loading


def test_a_scenario_is_loaded_from_a_file_with_what_it_wants(written):
    function = HOLDS.removeprefix("\nNODES = 3")
    scenario = load(written("NODES = 4\nOPTIONS = {'replication_factor': 2}\n" + function))
    assert (scenario.name, scenario.nodes) == ("mine", 4)
    assert scenario.options == {"replication_factor": 2}


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("x = ", "failed to load: SyntaxError"),
        ("import nothing_of_this_name", "mine.py:1: ModuleNotFoundError"),
        ("y = 1\nx = 1 / 0", "mine.py:2: ZeroDivisionError"),
        ("import sys; sys.exit(3)", "mine.py:1: SystemExit: 3"),
        ("x = 1", "defines no `async def scenario(world)`"),
        ("def scenario(world): ...", "`scenario` is not async; write `async def scenario(world)`"),
        ("scenario = 3", "defines no `async def scenario(world)`"),
        ("NODES = 'a'\nasync def scenario(world): ...", "NODES must be a number"),
        ("OPTIONS = {1: 2}\nasync def scenario(world): ...", "OPTIONS a dict of node options"),
    ],
)
def test_a_scenario_that_cannot_be_loaded_raises_with_the_reason(written, text, words):
    with pytest.raises(BadScenario) as caught:
        load(written(text))
    assert words in str(caught.value)


@pytest.mark.parametrize(
    ("text", "meant"),
    [
        ("nodes = 3", ["NODES"]),
        ("nodes = 3\nnames = range(nodes)", ["NODES"]),
        ("NODE: int = 3", ["NODES"]),
        ("NUM_NODES = 3", ["NODES"]),
        ("node_count = 3", ["NODES"]),
        ("OPTS = {'fsync_interval': 0}\nredis = True", ["OPTIONS", "REDIS"]),
        ("nodes = 3\nNODES = nodes", []),
        ("nodes = ['n1', 'n2']", []),
        ("options = {'timeout': 1}\ncopy = dict(options)", []),
        ("LOADS = 3\nrounds = range(LOADS)", []),
        ("redis = 'redis://localhost'", []),
        ("def count():\n    nodes = 3", []),
    ],
)
def test_a_misspelt_setting_is_an_error(written, text, meant):
    path = written(f"{text}\nasync def scenario(world): ...")
    if not meant:
        assert load(path).nodes == (3 if "\nNODES" in text else 5)
        return
    with pytest.raises(BadScenario) as caught:
        load(path)
    assert re.findall(r"`(\w+)`\?", str(caught.value)) == meant


def test_an_unknown_scenario_name_raises_and_hints_at_the_list():
    with pytest.raises(BadScenario, match="chaos list` shows"):
        load("no_such_scenario")
    assert load("ten_percent_loss").name == "ten_percent_loss"


# --------------------------------------------------------------------------- verdicts


def run_of(text, written, **options):
    return run_simulated(load(written(text)), seed=1, **options)


@pytest.mark.slow
def test_a_scenario_that_holds(written, tmp_path):
    run = run_of(HOLDS, written, trace_dir=tmp_path / "kept")
    assert (run.verdict, run.error, run.violations) == (Verdict.HELD, "", ())
    assert run.nodes == 3
    assert run.digest
    assert run.counters["faults_lost"] > 0
    assert run.counters["requests"] > 50
    assert run.counters["hypercache_dist_frames_total"] > 100
    assert run.members[:3] == ((0.0, "n1", "up"), (0.0, "n2", "up"), (0.0, "n3", "up"))
    assert {flow.lost for flow in run.flows} <= {"", "dropped"}
    assert not (tmp_path / "kept").exists()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("body", "verdict", "words"),
    [
        ("world.cut('n1', 'n7')", Verdict.USAGE, "mine.py:3: UnknownName: unknown node or"),
        ("world.freeze_actor('n1', 'x')", Verdict.USAGE, "mine.py:3: NotPossible: node n1 has no"),
        ("await world.sleep(-1)", Verdict.USAGE, "mine.py:3: ScenarioError: sleep"),
        ("await world.settle(timeout=0)", Verdict.USAGE, "ScenarioError: settle"),
        ("raise KeyError('k')", Verdict.FAILED, "mine.py:3: KeyError: 'k'"),
        ("world.kill('n1')", Verdict.USAGE, "'kill'; did you mean crash?"),
        ("len(7)", Verdict.FAILED, "mine.py:3: TypeError: "),
        ("world.crash('n1')", Verdict.USAGE, "mine.py:3: crash(...) was never awaited: `await` is"),
        ("await world.crash('n1'); x = world.sleep(1)", Verdict.USAGE, "mine.py:3: sleep(...) was"),
        ("assert world.settle() is None", Verdict.USAGE, "mine.py:3: settle(...) was never"),
        ("await trio.sleep(100)", Verdict.NOT_LIVE, "HorizonPassed: still running after 60 "),
        (
            "async with trio.open_nursery() as n: n.start_soon(world.nothing)",
            Verdict.USAGE, "mine.py:3: AttributeError",
        ),
    ],
)  # fmt: skip
def test_a_scenario_that_goes_wrong_is_told_by_its_line(written, body, verdict, words):
    text = f"import trio\nasync def scenario(world):\n    {body}\n"
    run = run_of(text, written, horizon_s=60)
    assert run.verdict is verdict
    assert words in run.error
    assert "--seed 1" in run.command


@pytest.mark.swarm
def test_a_scenario_that_waits_for_ever_is_stuck_and_says_where(written):
    text = "import trio\nNODES = 1\nasync def scenario(world): await trio.Event().wait()\n"
    run = run_of(text, written)
    assert run.verdict is Verdict.NOT_LIVE
    assert run.error.startswith("Stuck: nothing happened for 600 virtual seconds:\n")
    assert "mine.py:3 in scenario" in run.error


@pytest.mark.swarm
def test_a_scenario_that_only_sleeps_is_not_stuck(written):
    text = "NODES = 1\nasync def scenario(world):\n    await world.sleep(700)\n"
    assert run_of(text, written).verdict is Verdict.HELD


@pytest.mark.swarm
def test_tasks_that_never_rest_end_as_not_live(written):
    text = "import trio\nasync def scenario(world):\n    while True: await trio.sleep(0)\n"
    run = run_of(text, written)
    assert run.verdict is Verdict.NOT_LIVE
    assert run.error.startswith("Spinning: ")
    assert "mine.py:3 in scenario" in run.error


@pytest.mark.slow
def test_an_error_in_a_task_beside_the_scenario_is_told_too():
    async def scenario(world):
        async def fail():
            await trio.sleep(1)
            raise KeyError("beside")

        world.spawn(fail)
        await world.sleep(10)

    run = run_simulated(Scenario("test", scenario), seed=1, nodes=3)
    assert run.verdict is Verdict.CRASHED
    assert "KeyError: 'beside'" in run.error
    assert run.duration_s < 2


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ({"nodes": -1}, "0 to 50 nodes"),
        ({"options": {"colour": "red"}}, "no option colour"),
        ({"options": {"replication_factor": "abc"}}, "replication_factor: 'abc' is not a whole"),
        ({"options": {"replication_factor": 99}}, "replication_factor: '99' is out of range"),
        ({"options": {"request_timeout_s": -1.5}}, "request_timeout_s: '-1.500000s' is no"),
    ],
)
def test_clusters_that_cannot_be_are_refused(options, words):
    async def scenario(world):
        raise AssertionError(world)

    run = run_simulated(Scenario("test", scenario), seed=1, **options)
    assert run.verdict is Verdict.USAGE
    assert words in run.error


def test_the_verdict_is_the_gravest_of_what_was_violated():
    def violations(*names):
        return tuple(Violation(property=name, text="") for name in names)

    assert verdict_of(()) is Verdict.HELD
    assert verdict_of(violations(LIVENESS)) is Verdict.NOT_LIVE
    assert verdict_of(violations(LIVENESS, CONVERGENCE)) is Verdict.VIOLATED
    assert verdict_of(violations(CONVERGENCE, NO_CRASH, LIVENESS)) is Verdict.CRASHED
    codes = [each.exit_code for each in Verdict]
    assert codes == [0, 1, 2, 3, 5, 5, 130], "in the order of `Verdict`"


# --------------------------------------------------------------------------- what is left


@pytest.mark.slow
def test_a_failure_leaves_traces_log_and_history(written, tmp_path):
    run = run_of(DIFFERS, written, trace_dir=tmp_path / "kept")
    assert run.verdict is Verdict.VIOLATED
    assert run.trace_dir == str(tmp_path / "kept")
    kept = sorted(path.name for path in (tmp_path / "kept").iterdir())
    assert {"c1.trace", "faults.trace"} <= set(kept[:-5])
    assert kept[-5:] == [*(f"n{n}-life1.trace" for n in (1, 2, 3)), "nodes.log", "run.json"]
    left = json.loads((tmp_path / "kept" / "run.json").read_text())
    assert left["verdict"] == "violated"
    assert left["exit_code"] == 1
    history = History.from_json(left["history"])
    assert history.operations == run.history.operations
    chain = next(each.chain for each in history.operations if each.value == "two")
    with TraceReader(tmp_path / "kept" / "n2-life1.trace") as trace:
        assert any(record.chain_id == chain for record in trace)


@pytest.mark.slow
def test_full_traces_change_nothing_about_a_run(written, tmp_path):
    bare = run_of(DIFFERS, written, flows=False)
    full = run_of(DIFFERS, written, trace_dir=tmp_path / "kept", trace=True)
    assert bare.digest == full.digest
    assert not bare.flows
    assert {"Write", "ReplicaWrite", "ReplicaWriteReply"} <= {
        name for flow in full.flows for name in flow.types
    }
    chain = next(each.chain for each in full.history.operations if each.value == "two")
    hosts = {(flow.source, flow.target) for flow in full.flows if chain in flow.chains}
    assert any(source == "c1" for source, _ in hosts)
    assert any(target == "c1" for _, target in hosts)
    assert any(source.startswith("n") and target.startswith("n") for source, target in hosts)
    assert {flow.lost for flow in full.flows if "n1" in (flow.source, flow.target)} > {""}


@pytest.mark.slow
def test_a_run_is_plain_data():
    async def scenario(world):
        async with world.client() as client:
            await client.set("key", "value")

    run = run_simulated(Scenario("test", scenario), seed=1, nodes=1)
    plain = json.loads(json.dumps(run.as_json()))
    assert plain["outcomes"] == {"ok": 1}
    assert plain["history"][0]["value"] == "value"
    assert set(plain) >= {field.name for field in Run.__attrs_attrs__}
    chain = f"{run.history.operations[0].chain:x}"
    assert plain["history"][0]["chain"] == chain
    assert any(chain in flow["chains"] for flow in plain["flows"])
    assert History.from_json(plain["history"]).operations == run.history.operations
