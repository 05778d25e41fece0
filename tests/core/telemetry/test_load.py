"""The load of a node from its samples, and the estimate for the loss of a node."""

import random

import pytest

from cluster.core.telemetry.load import LOSS_COST, AverageLoad, busy_after_loss, load_of
from cluster.core.telemetry.metrics import SECONDS_BOUNDS
from tests.core.telemetry.test_history import sample


def test_a_long_sample_counts_for_its_time():
    slow = ((SECONDS_BOUNDS.index(0.5), 100),)
    samples = [
        sample(1, seconds=5.0, busy=0.2, cpu_s=1.0, shed=0, waits=((0, 100),)),
        sample(4, seconds=15.0, busy=1.0, cpu_s=3.0, shed=50, waits=slow),
    ]
    assert load_of(samples) == AverageLoad(
        seconds=20.0, busy=0.8, cpu_cores=0.2, wait_p99_s=pytest.approx(0.496), shed_per_s=2.5
    )


def test_samples_from_before_an_upgrade_do_not_count_as_idle():
    assert load_of([]) == AverageLoad(seconds=0)
    assert load_of([sample(1)]) == AverageLoad(seconds=5.0)
    assert load_of([sample(1), sample(2, busy=0.6)]).busy == 0.6


@pytest.mark.parametrize("owners", [2, 3, 6, 256])
def test_an_even_load_spreads_over_the_remaining_nodes(owners):
    expected = 0.4 * (1 + LOSS_COST / (owners - 1))
    assert busy_after_loss([0.4] * owners, owners) == pytest.approx(expected)
    assert busy_after_loss([0.4], owners) == pytest.approx(expected), "the others do not measure it"


def test_further_nodes_do_not_help_with_a_load_on_few_of_them():
    assert busy_after_loss([0.5, 0.5, 0.5, *[0.0] * 21], 24) == 1.0


def test_one_busy_node_gets_only_the_load_of_a_quiet_one():
    assert busy_after_loss([0.7, 0.1, 0.1], 3) == pytest.approx(0.7 + 0.1 * LOSS_COST / 2)


@pytest.mark.parametrize("seed", range(5))
def test_the_estimate_is_at_least_the_busiest_node_and_falls_with_more_owners(seed):
    chance = random.Random(seed)
    for _ in range(200):
        busy = [chance.random() for _ in range(chance.randint(1, 12))]
        owners = max(2, len(busy))
        assert max(busy) <= busy_after_loss(busy, owners + 1) <= busy_after_loss(busy, owners)
