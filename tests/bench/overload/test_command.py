"""`--overload`: its options, exit codes and loads."""

import json

import pytest
import trio

from cluster.bench.findings import Figure
from cluster.bench.main import job_of, main, make_parser
from cluster.bench.nodes.slowed import launch_slowed
from cluster.bench.overload import command
from cluster.bench.overload.callers import open_callers, set_up
from cluster.bench.overload.judging import LoadPeriod
from cluster.bench.overload.plan import CallMix, OverloadPlan, Trouble
from tests.process.kit.raw import PATIENCE_S


def plan_of(arguments):
    return job_of(make_parser().parse_args(arguments.split()))[1]


def parts_of(arguments):
    return [f"{kind.value} {trouble.value}" for kind, trouble in plan_of(arguments).parts]


@pytest.fixture
def values(monkeypatch):
    """The values that each part measures, with a bound of 1."""
    values = [1.0]

    async def measure(_plan, _kind, trouble):
        return [Figure(name=f"{trouble.value}: p95", value=each, bound=1) for each in values]

    monkeypatch.setattr(command, "_measure", measure)
    return values


def test_each_load_meets_each_event_by_default():
    assert parts_of("--overload") == [
        f"{load} {event}"
        for load in ("cache", "counters", "locks", "redis", "queue")
        for event in ("burst", "restart", "slow", "flood")
    ]


def test_loads_and_events_can_be_chosen():
    assert parts_of("--overload queue killed locks") == ["locks killed", "queue killed"]
    assert parts_of("--overload redis --overload slow") == ["redis slow"]
    assert parts_of("--overload idle") == ["cache idle"]


def test_tls_and_compression_are_settings():
    plan = plan_of("--overload --tls --compression --slowdown 20 --value-size 2000")
    assert plan == OverloadPlan(has_tls=True, has_compression=True, slowdown=20, value_bytes=2000)


@pytest.mark.parametrize(("further", "code"), [([], 0), ([None], 4), ([None, 2.0], 1)])
def test_a_figure_without_a_verdict_has_its_own_exit_code(values, further, code, capsys):
    """The code is 4 if a figure has no value, but 1 as soon as another one misses its bound."""
    values += further
    assert main(["--overload", "locks", "slow", "--json"]) == code
    assert json.loads(capsys.readouterr().out)["figures"][0]["name"] == "locks: slow: p95"


@pytest.mark.nightly
@pytest.mark.process
@pytest.mark.parametrize("kind", CallMix)
async def test_each_load_succeeds_with_tls_and_compression(kind):
    plan = OverloadPlan(has_tls=True, has_compression=True, value_bytes=2_000)
    async with (
        set_up(plan, kind, Trouble.BURST) as setup,
        launch_slowed(1, setup.options, None) as nodes,
        open_callers(setup, nodes.cluster.nodes, clients=2) as callers,
    ):
        calls = await callers.in_turn(2, 0.2) + await callers.on_time(LoadPeriod(0, 0.5, 40))
    assert {each.failure for each in calls} == {""}


@pytest.mark.process
async def test_the_death_of_a_slowed_node_is_read_from_the_logs():
    options = ("--probe-interval", "200ms", "--probe-timeout", "100ms")
    async with launch_slowed(2, options, None) as nodes:
        victim = nodes.cluster.node("n2")
        nodes.slow(victim, 2)
        await victim.kill()
        with trio.fail_after(PATIENCE_S):
            while not nodes.deaths()["n2"]:  # noqa: ASYNC110 - a log has no event
                await trio.sleep(0.05)
