"""`--tls`, `--compression` and `--disk` compare clusters with and without that option."""

import pytest

from cluster.bench.main import job_of, main, make_parser
from cluster.bench.measurements import disk, option_costs
from cluster.bench.measurements.disk import DiskPlan, run_disk
from cluster.bench.measurements.option_costs import (
    CompressionPlan,
    TlsPlan,
    run_compression,
    run_tls,
)
from cluster.launch import launch_cluster
from tests.process.kit.raw import UNHURRIED


def test_the_time_is_for_both_clusters():
    """`--seconds` counts for each of the two clusters, so the plan has twice as many."""
    options = make_parser().parse_args(["--tls", "--seconds", "3", "--value-size", "9"])
    assert job_of(options) == (run_tls, TlsPlan(seconds=6.0, value_bytes=9))

    options = make_parser().parse_args(["--disk", "500", "--seconds", "3"])
    assert job_of(options) == (run_disk, DiskPlan(seconds=6.0, records=500))

    options = make_parser().parse_args(["--compression", "--seconds", "3"])
    assert job_of(options) == (run_compression, CompressionPlan(seconds=6.0))


@pytest.mark.parametrize("kind", ["--tls", "--compression", "--disk"])
def test_it_measures_nothing_else(kind, capsys):
    with pytest.raises(SystemExit) as ended:
        main([kind, "--atomic"])
    assert ended.value.code == 2
    assert "--atomic" in capsys.readouterr().err


@pytest.mark.nightly
@pytest.mark.process
@pytest.mark.parametrize(
    ("run", "plan", "figures"),
    [
        (run_tls, TlsPlan(seconds=1.0), 4),
        (run_compression, CompressionPlan(seconds=1.0), 4),
        (run_disk, DiskPlan(seconds=1.0, records=1_000), 8),
    ],
)
async def test_both_clusters_are_measured(run, plan, figures, monkeypatch):
    def launch(_nodes, *, options, **more):  # one node measures as three do
        return launch_cluster(1, options=(*options, *UNHURRIED), **more)

    monkeypatch.setattr(option_costs, "launch_cluster", launch)
    monkeypatch.setattr(disk, "launch_cluster", launch)
    steps = []
    findings = await run(plan, steps.append)
    assert len(steps) == plan.steps
    assert len(findings.figures) == figures
    assert all(each.value > 0 for each in findings.figures[:2])
    assert None not in [each.value for each in findings.figures]
