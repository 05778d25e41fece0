"""The busiest clients: their rates are right, also among very many others, in bounded memory."""

import random

import pytest

from cluster.core.telemetry.busiest_clients import (
    CLIENTS_MAX,
    PERIOD_S,
    BusiestClients,
    BusyClient,
)


@pytest.mark.parametrize("began", [0.0, 3.0, -47.5, 123_456.0])
def test_steady_clients_are_listed_with_their_rates(began):
    clients = BusiestClients()
    for step in range(350):
        for name, requests in (("shop", 16), ("10.0.0.7", 48), ("cron", 1)):
            clients.add(name, requests, began + step / 10)
    assert clients.top(began + 35, 2) == [
        BusyClient("10.0.0.7", pytest.approx(480, rel=0.01)),
        BusyClient("shop", pytest.approx(160, rel=0.01)),
    ]


def test_a_client_that_stops_is_forgotten_after_two_periods():
    clients = BusiestClients()
    clients.add("import", 3_000, 1.0)
    assert clients.top(1.5 * PERIOD_S, 5) == [BusyClient("import", 3_000 / (1.5 * PERIOD_S))]
    assert clients.top(2 * PERIOD_S, 5) == []


def test_requests_from_before_an_idle_time_do_not_count():
    clients = BusiestClients()
    clients.add("import", 3_000, 1.0)
    clients.add("shop", 20, 5 * PERIOD_S)
    assert clients.top(5 * PERIOD_S, 5) == [BusyClient("shop", 20 / PERIOD_S)]


@pytest.mark.parametrize("seed", range(3))
def test_a_busy_client_that_comes_late_is_found_among_very_many(seed):
    chance = random.Random(seed)
    clients = BusiestClients()
    total = 0
    for number in range(10 * CLIENTS_MAX):
        requests = chance.randint(1, 200)
        clients.add(f"client {number}", requests, 0.0)
        total += requests
        if number >= 8 * CLIENTS_MAX:
            clients.add("late", 16, 0.0)
            total += 16
        assert len(clients) <= CLIENTS_MAX
    [first] = clients.top(0.0, 1)
    missing = 2 * CLIENTS_MAX * 16 - first.requests_per_s * PERIOD_S
    assert first.client == "late"
    assert 0 <= missing <= 2 * total / CLIENTS_MAX
