"""Computes a node's recent load, and estimates the load after a node failure.

A node is single-threaded, so it is saturated when that thread is always busy. `busy` is the busy
fraction of time, from 0 to 1. The HyperCacheNoHeadroom alert computes the same estimate, and
docs/alerts/HyperCacheNoHeadroom.md explains it and lists the measurements behind it.
"""

from collections.abc import Collection, Sequence
from statistics import median
from typing import Final

import attrs

from cluster.core.telemetry.history import Sample, percentile

RECENT: Final = 12
"""Number of samples in a node's current load (one minute)."""
BUSY_MAX: Final = 0.9
"""The highest acceptable `busy` value after another node fails."""
LOSS_COST: Final = 2.5
"""Total extra work on the remaining nodes when a node fails, as a multiple of that node's work.

It exceeds 1 because calls for the node's keys leave the direct path, and writes create hints.
"""


@attrs.frozen(kw_only=True)
class AverageLoad:
    """A node's average load over a period. Fields that the node does not measure are None.

    Attributes:
        seconds: the length of the period.
        busy: the fraction of time in which the node could not have done more work.
        cpu_cores: process CPU seconds per second.
        wait_p99_s: the 99th percentile of request queueing time.
        shed_per_s: requests refused as overloaded, per second.
    """

    seconds: float
    busy: float | None = None
    cpu_cores: float | None = None
    wait_p99_s: float | None = None
    shed_per_s: float | None = None


def load_of(samples: Sequence[Sample]) -> AverageLoad:
    """Return the average load over a node's samples."""
    busy_s = [
        (None if each.busy is None else each.busy * each.seconds, each.seconds) for each in samples
    ]
    return AverageLoad(
        seconds=sum(each.seconds for each in samples),
        busy=_per_second(busy_s),
        cpu_cores=_per_second([(each.cpu_s, each.seconds) for each in samples]),
        wait_p99_s=percentile(tuple(pair for each in samples for pair in each.waits), 0.99),
        shed_per_s=_per_second([(each.shed, each.seconds) for each in samples]),
    )


def _per_second(amounts: Sequence[tuple[float | None, float]]) -> float | None:
    """Return the overall rate of (amount, seconds) pairs, ignoring unknown amounts."""
    known = [(amount, seconds) for amount, seconds in amounts if amount is not None]
    total_s = sum(seconds for _, seconds in known)
    return round(sum(amount for amount, _ in known) / total_s, 4) if total_s else None


def busy_after_loss(busy: Collection[float], owners: int) -> float:
    """Estimate how busy the busiest node would be after another node fails.

    The median load spreads evenly over the remaining nodes. Load above the median comes from a hot
    key or from clients that use few nodes, and may all move to one node.

    Args:
        busy: the busy fraction of each node that measures it. Must not be empty.
        owners: the number of running nodes that own keys, at least two.
    """
    assert owners > 1, "another node has to take the load"
    *others, busiest = sorted(busy)
    second_busiest = max(others, default=busiest)
    typical = median(busy)
    uneven = max(0.0, second_busiest - typical)
    return busiest + uneven + LOSS_COST * typical / (owners - 1)
