"""The figures of `--overload`, from made-up calls. The names of the figures are left empty."""

import pytest

from cluster.bench.overload.judging import (
    SKIPPED,
    LoadPeriod,
    TimedCall,
    capacity_of,
    failed_share,
    goodput,
    if_punctual,
    recovery,
    wait_factor,
)

PERIOD = LoadPeriod(begin_s=10.0, end_s=20.0, rate=100.0)


def calls(begin_s, end_s, *, rate=100, took_s=0.01, failure="", late_s=0.0):
    """Return calls that are due evenly over a span, `rate` a second; by default they succeed."""
    times = (begin_s + (number + 0.5) / rate for number in range(round((end_s - begin_s) * rate)))
    return [TimedCall(at, at + late_s, at + took_s, failure) for at in times]


def test_the_capacity_ignores_failures_and_one_hiccup():
    made = calls(0, 1, rate=10) + calls(1, 4, took_s=0) + calls(0, 4, failure="Timeout")
    assert capacity_of(made, 4) == 100


def test_goodput_counts_the_successes_that_end_in_the_second_half():
    made = calls(10, 15, took_s=0) + calls(15, 20, rate=30) + calls(15, 20, failure="Overloaded")
    made += calls(15, 20, took_s=5)
    figure = goodput("", made, PERIOD, capacity=50)
    assert figure.value == pytest.approx(0.6), "30 calls a second, of a capacity of 50"
    assert figure.met is False
    assert figure.note.endswith("1,150 calls succeeded (median 10 ms), 500 Overloaded")


def test_failures_count_in_the_period_in_which_they_were_due():
    made = calls(0, 10, took_s=12, failure="Timeout") + calls(10, 19.7)
    figure = failed_share("", made + calls(19.7, 20, took_s=2, failure="Timeout"), PERIOD)
    assert figure.value == pytest.approx(3), "percent: the last 0.3 of 10 seconds"
    assert figure.met is False


@pytest.mark.parametrize(
    ("made", "seconds", "met"),
    [
        (calls(10, 20), 0, True),
        (calls(10, 14.5, failure="Timeout") + calls(14.5, 20), 5, True),
        (calls(10, 16, took_s=0.3) + calls(16, 20), 6, False),
        (calls(10, 12) + calls(12, 13, failure="Overloaded") + calls(13, 20), 3, True),
        (calls(10, 20) + calls(10, 20, rate=2, failure="Timeout"), 10, False),
        ([], 10, False),
    ],
)
def test_a_cluster_has_recovered_when_three_seconds_in_a_row_are_normal(made, seconds, met):
    figure = recovery("", made, PERIOD)
    assert (figure.value, figure.met) == (seconds, met)


def test_the_wait_factor_ignores_one_hiccup():
    crowded = calls(0, 0.25, took_s=1) + calls(0.25, 2, took_s=0.02)
    assert wait_factor("", calls(0, 1), crowded).value == pytest.approx(2)


def test_quick_refusals_do_not_improve_the_wait_factor():
    """A refusal counts as the timeout of 2 s, which is 200 times the calm 10 ms."""
    refused = calls(0, 2, rate=20, took_s=0.001, failure="Overloaded")
    assert wait_factor("", calls(0, 1), calls(0, 2) + refused).value == pytest.approx(200)


@pytest.mark.parametrize("behind", [{"late_s": 0.3, "took_s": 0.4}, {"failure": SKIPPED}])
def test_a_load_that_fell_behind_gives_no_verdict(behind):
    made = calls(10, 19) + calls(19, 20, **behind)
    figure = failed_share("", made, PERIOD)
    doubted = if_punctual(figure, made, PERIOD)
    assert doubted.value is None
    assert doubted.met is None
    assert "90%" in doubted.note
    assert if_punctual(figure, made, LoadPeriod(10, 19.2, 100)) == figure
