"""The client load that paces rebalancing."""

import pytest

from cluster.core.replicator.common.client_load import UNREAD_S, WINDOW_S, ClientLoad


def levels(rates, took_s):
    """Return the level after each window with such a request rate, on a node that was idle."""
    load, found = ClientLoad(), []
    assert load.level(0.0, is_idle=True) == 0
    for window, rate in enumerate(rates, 1):
        now = window * WINDOW_S
        for _ in range(round(rate * WINDOW_S)):
            load.add(now - took_s, now)
        found.append(load.level(now, is_idle=False))
    return found


@pytest.mark.parametrize(
    ("rate", "took_s", "level"),
    [(20, 0.0003, 0), (80, 0.0001, 40), (120, 0.0002, 100), (5000, 0.0001, 100), (4, 0.02, 100)],
)
def test_the_level_follows_the_time_that_requests_take(rate, took_s, level):
    assert levels([rate], took_s) == [level]


def test_the_level_rises_at_once_and_falls_in_steps():
    assert levels([4, 5000, 4, 4], 0.0001) == [0, 100, 50, 0]


def test_measuring_stops_without_readers_and_then_any_client_counts_as_heavy_load():
    load = ClientLoad()
    load.level(0.0, is_idle=True)
    assert load.is_measured
    load.add(UNREAD_S, UNREAD_S)
    assert not load.is_measured
    assert load.level(UNREAD_S, is_idle=False) == 100
