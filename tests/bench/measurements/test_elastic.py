"""The figures of a ring that changes: which are measured, and how they are computed."""

import pytest

from cluster.bench.findings import Figure
from cluster.bench.main import job_of, main, make_parser
from cluster.bench.measurements import elastic
from cluster.bench.measurements.elastic import (
    CHANGES,
    EAGER_CHANGES,
    ElasticPlan,
    measure_table,
    run_elastic,
)
from tests.process.kit.raw import UNHURRIED


def test_a_plan_has_a_step_for_each_change():
    plan = job_of(make_parser().parse_args(["--elastic"]))[1]
    assert plan == ElasticPlan()
    assert plan.steps == len(CHANGES) + len(EAGER_CHANGES) + 3  # the tables, and two fills


@pytest.mark.parametrize("other", ["--target a:1", "--atomic", "--resilience", "--memory"])
def test_it_is_measured_alone(other, capsys):
    with pytest.raises(SystemExit) as ended:
        main(["--elastic", *other.split()])
    assert ended.value.code == 2
    printed = capsys.readouterr().err
    assert "cannot be combined with" in printed
    assert "--elastic" in printed


def test_a_bound_may_be_the_least():
    for value, met in ((59.0, False), (60.0, True), (61.0, True)):
        assert Figure(name="rate", value=value, bound=60.0, is_least=True).met is met


@pytest.mark.slow
def test_tables_are_made_in_steps():
    whole, longest = measure_table(members=40, partitions=512, bound_ms=60.0)
    assert 0.0 < longest.value < whole.value
    assert (whole.bound, longest.unit) == (60.0, "ms")


@pytest.mark.nightly
@pytest.mark.process
@pytest.mark.usefixtures("patient_load")
async def test_a_ring_that_changes_on_real_nodes_loses_nothing(tmp_path, monkeypatch):
    changes = [("join", "r4"), ("leave", "r1")]
    monkeypatch.setattr(elastic, "CHANGES", changes)
    monkeypatch.setattr(elastic, "TABLES", ())
    plan = ElasticPlan(
        records=4_000, rate=20.0, calm_s=1.0, node_options=UNHURRIED, log_dir=tmp_path
    )
    found = await run_elastic(plan, lambda *_: None)
    by_name = {each.name: each for each in found.figures}
    titles = [f"{node} {kind}s" for kind, node in changes]
    titles += [f"{node} {kind}s at full speed" for kind, node in EAGER_CHANGES]
    for title in titles:
        for name in ("records lost", "deleted records that are back", "stale reads meanwhile"):
            assert by_name[f"{title}: {name}"].value == 0
        moved = by_name[f"{title}: records moved a second"]
        assert moved.value > 0, "the rate itself is meaningful only on a quiet machine"
        # Only the changes at full speed have a bound.
        assert (moved.bound is None) is (title in titles[: len(changes)])
