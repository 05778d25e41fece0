"""The options of `hypercache bench`, and the plan that they make.

A `Measurement` has the kind of access, the calls in flight, and the keys of a batch (0: single
keys).
"""

import pytest

from cluster.bench.load.workload import Access, Measurement
from cluster.bench.main import main, make_parser, make_plan


def plan(*arguments):
    return make_plan(make_parser().parse_args(arguments))


def test_everything_is_measured_by_default():
    default = plan()
    assert len(default.cells) == 13
    assert Measurement(Access.MIXED, 128, 0) in default.cells
    assert Measurement(Access.SET, 1, 1_000) in default.cells
    assert (default.keys, default.value_bytes) == (100_000, 100)
    assert default.product
    assert default.bare
    assert default.memory_records == 0
    cells, sides, slices, other_steps = 13, 2, 8, 3
    assert default.steps == cells * sides * slices + other_steps


def test_the_plan_has_only_the_requested_measurements():
    assert plan("--workload", "set", "--in-flight", "8").cells == [Measurement(Access.SET, 8, 0)]
    assert plan("--workload", "get", "--batch", "10").cells == [Measurement(Access.GET, 1, 10)]
    both = plan("--workload", "set", "--in-flight", "8", "--batch", "10")
    assert both.cells == [Measurement(Access.SET, 8, 0), Measurement(Access.SET, 1, 10)]


def test_memory_alone_measures_memory_alone():
    only = plan("--memory")
    assert only.memory_records == 1_000_000
    assert only.cells == []
    assert not only.product
    assert not only.bare
    assert only.steps == 1
    assert plan("--memory", "500").memory_records == 500
    assert plan("--memory", "500", "--workload", "set").cells


def test_a_running_cluster_is_measured_without_the_yardstick():
    there = plan("--target", "127.0.0.1:7946", "--target", "[::1]:7947")
    assert there.targets == ["127.0.0.1:7946", "[::1]:7947"]
    assert not there.bare


@pytest.mark.parametrize(
    ("arguments", "part"),
    [
        ("--in-flight 0", "--in-flight"),
        ("--in-flight 1.5", "'1.5' is not a whole number"),
        ("--batch 10001", "--batch"),
        ("--batch x", "--batch"),
        ("--value-size -1", "--value-size"),
        ("--keys 0", "--keys"),
        ("--seconds 0", "--seconds"),
        ("--seconds nan", "--seconds"),
        ("--seconds x", "--seconds"),
        ("--memory 0", "--memory"),
        ("--target 127.0.0.1", "--target"),
        ("--target :7946", "--target"),
        ("--target a:99999", "--target"),
        ("--workload scan", "--workload"),
        ("--bogus", "--bogus"),
        ("--no-bare --only-bare", "--only-bare"),
        ("--target a:1 --memory", "--target"),
        ("--only-bare --memory", "--memory"),
        ("--overload storm", "'storm'"),
        ("--overload --memory", "--overload cannot be combined with --memory"),
        ("--tls", "--tls needs --overload"),
        ("--compression", "--compression needs --overload"),
        ("--overload --target a:1", "--overload cannot be combined with --target"),
        ("--overload --slowdown 51", "--slowdown"),
        ("--slowdown 5", "--slowdown needs --overload"),
        ("--keys 10 --batch 100", "--batch 100"),
        ("--keys 10000000 --value-size 1000000", "--value-size"),
    ],
)
def test_a_bad_option_ends_with_one_line_that_names_it(arguments, part, capsys):
    with pytest.raises(SystemExit) as ended:
        main(arguments.split())
    assert ended.value.code == 2
    printed = capsys.readouterr()
    assert printed.out == ""
    assert printed.err.count("\n") == 1
    assert part in printed.err
