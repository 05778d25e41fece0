"""`--atomic`: its options, and its figures on real nodes."""

import pytest

from cluster.bench.main import job_of, main, make_parser
from cluster.bench.measurements.atomic import AtomicPlan, run_atomic
from cluster.bench.measurements.throughput import IN_FLIGHT
from tests.process.kit.raw import UNHURRIED


@pytest.mark.parametrize(
    ("arguments", "part"),
    [
        ("--atomic --resilience", "--resilience"),
        ("--atomic --target a:1", "--target"),
        ("--atomic --memory", "--memory"),
    ],
)
def test_options_that_conflict_with_atomic_are_refused(arguments, part, capsys):
    with pytest.raises(SystemExit) as ended:
        main(arguments.split())
    assert ended.value.code == 2
    assert part in capsys.readouterr().err


def test_the_time_is_for_both_levels():
    """`--seconds` counts for each of LINEARIZABLE and QUORUM, so the plan has twice as many."""
    options = make_parser().parse_args(["--atomic", "--seconds", "3"])
    assert job_of(options)[1] == AtomicPlan(seconds=6.0)


@pytest.mark.nightly
@pytest.mark.process
async def test_every_increment_is_counted_once():
    steps = []
    plan = AtomicPlan(seconds=1.0, clients=8, node_options=UNHURRIED)
    findings = await run_atomic(plan, steps.append)
    assert len(steps) == plan.steps
    figures = {each.name: each for each in findings.figures}
    assert figures["increments lost or counted twice"].value == 0
    assert len(figures) == 9
    for in_flight in IN_FLIGHT:
        figure = figures[f"set, {in_flight} in flight: LINEARIZABLE by QUORUM, operations a second"]
        assert figure.value > 0
        assert figure.met is (figure.value >= figure.bound)
