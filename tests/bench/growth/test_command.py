"""The options of `hypercache bench --growth`."""

import pytest

from cluster.bench.growth.real import GrowthPlan
from cluster.bench.growth.simulated import SimulatedPlan
from cluster.bench.main import job_of, main, make_parser


def plan(arguments):
    return job_of(make_parser().parse_args(arguments.split()))[1]


def test_sizes_have_defaults_unless_they_are_chosen():
    assert plan("--growth").sizes == (3, 6, 12, 24)
    assert plan("--growth simulated").sizes == (3, 24, 100, 256)
    assert plan("--growth --nodes 12,3,12 --seconds 2") == GrowthPlan(sizes=(3, 12), seconds=2.0)
    assert plan("--growth simulated --nodes 100") == SimulatedPlan(sizes=(100,))


@pytest.mark.parametrize(
    ("arguments", "part"),
    [
        ("--growth --atomic", "--atomic"),
        ("--growth --target a:1", "--target"),
        ("--nodes 3", "--nodes needs --growth"),
        ("--growth --nodes 2", "'2' is not a whole number from 3 to 256"),
        ("--growth --nodes 3,", "'' is not a whole number"),
        ("--growth simulated --nodes 257", "'257' is not a whole number"),
        ("--growth --nodes 3,100", "use --growth simulated"),
        ("--growth --redis-server {tmp}/none", "is not a program"),
        ("--growth simulated --picture a.svg", "--picture needs --growth real"),
        ("--growth --nodes 3 --picture a.svg", "at least two sizes"),
        ("--growth --picture {tmp}/none/a.svg", "there is no folder"),
        ("--growth --page {tmp}/none.md", "cannot read"),
        ("--growth --page {tmp}/empty.md", "needs the lines <!-- Growth"),
    ],
)
def test_a_bad_option_ends_with_one_line_before_anything_starts(arguments, part, tmp_path, capsys):
    (tmp_path / "empty.md").touch()
    with pytest.raises(SystemExit) as ended:
        main(arguments.format(tmp=tmp_path).split())
    assert ended.value.code == 2
    [line] = capsys.readouterr().err.splitlines()
    assert part in line
