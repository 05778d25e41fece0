"""The same scenarios on real node processes: faults, crash and restart, pause, refusals, leftovers.

The properties are the ones of the simulation; convergence and recovery are looked at more closely
there, with seeds.
"""

import json
import os
import signal
import sys
from pathlib import Path

import pytest
import trio

from actors.tracing import TraceReader
from chaos.errors import NotPossible
from chaos.history.operations import OperationOutcome
from chaos.history.result import Verdict
from chaos.runner.on_processes import run_processes
from chaos.runner.scenario import Scenario
from cluster.errors import ClusterError
from tests.process.kit.raw import PATIENCE_S

pytestmark = pytest.mark.process

ROOT = Path(__file__).parents[3]
NODES = 3
SETTLE_S = 60
"""The limit; settling ends as soon as the nodes are at rest."""
ENOUGH = 100
"""Operations that have to succeed while there is a fault."""


def play(scenario, nodes=NODES, **options):
    named = Scenario(scenario.__name__, scenario)
    return run_processes(named, seed=1, nodes=nodes, **options)


def told(run):
    """Return the violations and the error of a run, for the message of a failed assertion."""
    return [f"{each.property}: {each.text}" for each in run.violations] + [run.error]


def successes(world):
    return sum(each.outcome is OperationOutcome.OK for each in world.history.operations)


async def work_goes_on(world, seconds):
    """Let time pass, and wait until enough operations have succeeded."""
    await world.sleep(seconds)
    while successes(world) < ENOUGH:
        await world.sleep(0.1)


async def loss_and_partition(world):
    async with world.workload(clients=8, keys=10, rate=80):
        world.drop("n*", "n*", rate=0.1)
        world.delay("n1", "n2", low_ms=5, high_ms=50, both=True)
        world.drop("c1", "n*", rate=0.05)
        await work_goes_on(world, 2)
        world.partition("n1", {"n2", "n3"})
        await world.sleep(2)
        world.heal()
    assert await world.converged(timeout=SETTLE_S) < SETTLE_S
    for key in world.history.keys():  # noqa: SIM118 - not a dict
        assert len({await world.copy_of(node, key) for node in world.nodes}) == 1
    await world.settle(timeout=SETTLE_S, idle_s=1)
    world.check_all()


@pytest.mark.nightly
def test_loss_and_partition():
    run = play(loss_and_partition)
    assert run.verdict is Verdict.HELD, told(run)
    assert run.error == ""
    assert not run.simulated
    assert run.outcomes["ok"] >= ENOUGH
    assert run.counters["resends"] > 0
    assert "--processes" in run.command


async def restart_one_node(world):
    await world.stop_node("n1")
    await world.restart("n1")
    with pytest.raises(NotPossible):
        await world.outage()


@pytest.mark.nightly
@pytest.mark.parametrize("has_disk", [True, False])
def test_a_restart_is_reported_as_empty_only_without_a_disk(has_disk, tmp_path):
    options = {"data_dir": str(tmp_path / "disk")} if has_disk else {}
    run = play(restart_one_node, nodes=1, options=options)
    assert run.error == ""
    assert run.events[-1].text == ("restart n1" if has_disk else "restart n1, empty")


async def crash_pause_and_skew(world):
    async with world.workload(clients=5, keys=10, rate=80):
        cut = world.cut("n1", "n2")
        await world.crash("n2")
        await world.sleep(1)
        await world.restart("n2")
        await work_goes_on(world, 1)
        cut.stop()
        world.pause("n3")
        world.skew("n3", ms=200)
        await world.sleep(1)
        world.resume("n3")
        lag = world.lag("n1", ms=100)
        await world.sleep(1)
        lag.stop()
        frozen = world.freeze_actor("n1", "replicator")
        full = world.fill_mailbox("n2", "replicator")
        await world.sleep(1)
        frozen.stop()
        full.stop()
        assert await world.add_node() == "n4"
        assert (await world.status("n3"))["node"] == "n3"
    await world.settle(timeout=SETTLE_S, idle_s=0)
    world.check_all()


@pytest.mark.nightly
def test_crash_pause_and_what_is_wrong_inside_a_node(tmp_path):
    run = play(crash_pause_and_skew, trace_dir=tmp_path / "kept", trace=True)
    assert run.verdict is Verdict.HELD, told(run)
    assert run.error == ""
    assert run.outcomes["ok"] >= ENOUGH
    assert [(node, state) for _, node, state in run.members[NODES:]] == [
        ("n2", "crashed"),
        ("n2", "starting"),
        ("n2", "up"),
        ("n3", "paused"),
        ("n3", "up"),
        ("n4", "starting"),
        ("n4", "up"),
    ]
    assert run.trace_dir == str(tmp_path / "kept")
    left = sorted(each.name for each in (tmp_path / "kept").glob("n*.trace"))
    assert left == ["n1.trace", "n2.1.trace", "n2.trace", "n3.trace", "n4.trace"]
    assert json.loads((tmp_path / "kept" / "run.json").read_text())["seed"] == 1


async def slow_actor(world):
    world.slow_actor("n1", "replicator", ms=10)


def test_an_unsupported_scenario_is_a_usage_error_that_names_it(tmp_path):
    run = play(slow_actor, nodes=1, trace_dir=tmp_path / "kept")
    assert run.verdict is Verdict.USAGE
    assert "slow_actor" in run.error
    assert (tmp_path / "kept" / "n1.log").exists()


async def a_node_ends_by_itself(world):
    os.kill(world.pid("n2"), signal.SIGKILL)
    await world.sleep(1)


def test_a_node_that_ends_by_itself_is_a_crash():
    run = play(a_node_ends_by_itself, nodes=2)
    assert run.verdict is Verdict.CRASHED
    assert "node n2 exited unexpectedly" in run.violations[0].text


async def endless(world):
    await trio.sleep_forever()


def test_a_run_that_does_not_end_is_ended():
    run = play(endless, nodes=1, horizon_s=0.5)
    assert run.verdict is Verdict.NOT_LIVE
    assert run.error == "Stuck: the run did not finish within 0.5 s"


async def no_such_actor(world):
    world.freeze_actor("n1", "nobody")
    await world.sleep(0.1)


def test_an_order_that_a_node_refuses_is_refused_by_name():
    run = play(no_such_actor, nodes=1)
    assert run.verdict is Verdict.USAGE
    assert "nobody" in run.error


INTERRUPTED = """
async def scenario(world):
    print(" ".join(str(world.pid(node)) for node in world.nodes), flush=True)
    await world.sleep(60)
"""


@pytest.mark.nightly
async def test_nothing_is_left_of_a_run_that_is_interrupted(tmp_path):
    path = tmp_path / "interrupted.py"
    path.write_text(INTERRUPTED)
    command = [sys.executable, "-m", "chaos", "run", str(path), "--processes", "--nodes", "2"]
    process = await trio.lowlevel.open_process(command, stdout=-1, stderr=-1, cwd=ROOT)
    try:
        with trio.fail_after(PATIENCE_S):
            line = b""
            while not line.endswith(b"\n"):
                line += await process.stdout.receive_some()
            pids = [int(text) for text in line.split()]
        with trio.fail_after(2 * PATIENCE_S):
            process.send_signal(signal.SIGINT)
            code = await process.wait()
            said = await process.stderr.receive_some()
    finally:
        process.kill()
        await process.wait()
        await process.stdout.aclose()
        await process.stderr.aclose()
    assert len(pids) == 2
    assert code == 130, "128 + SIGINT"
    assert b"Traceback" not in said
    for pid in pids:
        with pytest.raises(ProcessLookupError):
            os.kill(pid, 0)


@pytest.mark.nightly
def test_a_fault_is_in_force_for_the_next_call_and_its_hits_outlive_the_nodes(tmp_path):
    async def scenario(world):
        async with world.cache(direct=False, timeout=PATIENCE_S) as cache:
            await cache.set("k", 0, consistency="ALL")
            world.drop("n*", "n*", 1, message="ReplicaWrite")
            world.drop("n*", "n*", 1, message="RegisterAccept")
            with pytest.raises(ClusterError):
                await cache.set("k", 1, ttl=None, timeout=5)
        for node in world.nodes:
            await world.stop_node(node)

    run = play(scenario, trace_dir=tmp_path, trace=True)
    assert run.verdict is Verdict.HELD, told(run)
    assert run.faults[0].frames >= 2, "the writes to both other owners were dropped"
    assert run.faults[1].frames == 0, "a plain write sends no RegisterAccept"
    marks = []
    for path in tmp_path.glob("n*.trace"):
        with TraceReader(path) as trace:
            marks += [each.outcome for each in trace if each.kind == "fault"]
    assert set(marks) == {"dropped: drop 1 of ReplicaWrite n* -> n*"}
