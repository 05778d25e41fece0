"""Every list accepts a period, in the format that it prints."""

import json

import pytest

from tests.actors.kit.trace_files import add, log, run, save

MIDNIGHT_S = 1_700_006_400.0


@pytest.mark.parametrize("view", ["--node=n1", "--slow", "--failed"])
@pytest.mark.parametrize(
    ("period", "expected"),
    [
        ("--since 23:59:59", [-0.5, 1.25, 3]),
        ("--since 23:00", [-2, -0.5, 1.25, 3]),
        ("--since 23:59:59 --until 00:00:01", [-0.5, 1.25]),
        ("--since 00:00:01.250000 --until 00:00:01.250000", [1.25]),
        ("--since 02:00+02:00 --until 01:00", [1.25, 3]),
        ("--until 2023-11-15", [-2, -0.5]),
        ("--since 00:10", []),
        ("--since 2s", [1.25, 3]),
        ("--since 1h30m --until 1750ms", [-2, -0.5, 1.25]),
    ],
)
def test_a_time_of_day_takes_its_date_from_the_trace(view, period, expected, tmp_path, capsys):
    trace = log(anchor_s=MIDNIGHT_S)
    for chain, at in enumerate([-2, -0.5, 1.25, 3], 1):
        add(trace, at, "call", "c1", chain=chain, outcome="timeout")
    _, lines, _ = run(capsys, save(trace, tmp_path), view, *period.split(), "--json")
    assert sorted(json.loads(line)["at"] for line in lines) == expected
