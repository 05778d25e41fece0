"""How loaded a node has been, and how loaded the others would be without it.

A node works in one thread, so it is saturated when that thread is busy all the time. `busy` is that
share of the time, from 0 to 1. docs/alerts/HyperCacheNoHeadroom.md explains the estimate, and
has the measurements behind it. The alert HyperCacheNoHeadroom computes the same estimate.
"""

from collections.abc import Collection, Sequence
from statistics import median
from typing import Final

import attrs

from cluster.core.telemetry.history import Sample, percentile

RECENT: Final = 12
"""Samples that make up the present load of a node: the last minute."""
BUSY_MAX: Final = 0.9
"""How busy a node may be after the loss of another one."""
LOSS_COST: Final = 2.5
"""The work that the loss of a node adds to all others together, in units of its own work.
It is above 1, since calls for its keys leave the direct path, and writes leave hints."""


@attrs.frozen(kw_only=True)
class AverageLoad:
    """The load of one node over some time. None: the node does not measure that.

    Attributes:
        seconds: the time that it covers.
        busy: the share of that time in which the node could not have done more work.
        cpu_cores: CPU seconds of its process in a second.
        wait_p99_s: how long 99 of 100 requests waited for their turn at most.
        shed_per_s: requests that it refused as overloaded, in a second.
    """

    seconds: float
    busy: float | None = None
    cpu_cores: float | None = None
    wait_p99_s: float | None = None
    shed_per_s: float | None = None


def load_of(samples: Sequence[Sample]) -> AverageLoad:
    """Return the average load in some samples of one node."""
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
    """Return the rate of amounts that each come with their seconds, without the unknown ones."""
    known = [(amount, seconds) for amount, seconds in amounts if amount is not None]
    total_s = sum(seconds for _, seconds in known)
    return round(sum(amount for amount, _ in known) / total_s, 4) if total_s else None


def busy_after_loss(busy: Collection[float], owners: int) -> float:
    """Estimate how busy the busiest node would be after the loss of another one.

    The load that is typical of all nodes spreads evenly over the remaining ones. Load beyond that
    comes from a hot key or from clients that use few nodes, and may all go to one node.

    Args:
        busy: how busy the nodes are that measure it; at least one.
        owners: how many running nodes own keys; at least two.
    """
    assert owners > 1, "another node has to take the load"
    *others, busiest = sorted(busy)
    second_busiest = max(others, default=busiest)
    typical = median(busy)
    uneven = max(0.0, second_busiest - typical)
    return busiest + uneven + LOSS_COST * typical / (owners - 1)
