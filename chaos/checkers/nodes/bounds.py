"""Bounded queues: no gauge of a node ever exceeds its limit, and all return to their baseline.

A sample holds the gauges of one node at one moment. Samples taken often enough (every virtual
second) show a queue that grows. In the last sample that was taken while the cluster was at rest,
each gauge must be back at its baseline.
"""

from collections.abc import Mapping, Sequence

import attrs

from chaos.history.violation import BOUNDED_QUEUES, Violation


@attrs.frozen(kw_only=True)
class GaugeSample:
    """The gauges of one node at one moment.

    Attributes:
        at_s: seconds since the start of the run.
        node: the node.
        gauges: values by name.
        quiet: whether the cluster had been left alone long enough to be at rest.
    """

    at_s: float
    node: str
    gauges: Mapping[str, float]
    quiet: bool = False


def check(
    samples: Sequence[GaugeSample], limits: Mapping[str, float], baseline: Mapping[str, float]
) -> list[Violation]:
    """Return a violation for each gauge that exceeded its limit or stays above its baseline.

    Args:
        samples: samples of all nodes, in order of time.
        limits: the highest allowed value of each gauge, by name. Other gauges have no limit.
        baseline: the highest allowed value at rest, by name. Other gauges may have any.

    Raises:
        ValueError: a gauge with a limit or baseline occurs in no sample, so nothing was checked.
    """
    seen = {name for sample in samples for name in sample.gauges}
    missing = sorted({*limits, *baseline} - seen) if samples else []
    if missing:
        raise ValueError(f"no sample shows {', '.join(missing)}")
    found: dict[tuple[str, str, bool], Violation] = {}
    last_quiet: dict[str, GaugeSample] = {}
    for sample in samples:
        if sample.quiet:
            last_quiet[sample.node] = sample
        for name, value in _above(sample, limits):
            text = f"{name} of {sample.node} was {value:g}, above its limit of {limits[name]:g}"
            found.setdefault((sample.node, name, False), _violation(sample, text))
    for sample in last_quiet.values():
        for name, value in _above(sample, baseline):
            text = f"{name} of {sample.node} is {value:g} at rest, above {baseline[name]:g}"
            found.setdefault((sample.node, name, True), _violation(sample, text))
    return list(found.values())


def _above(sample: GaugeSample, limits: Mapping[str, float]) -> list[tuple[str, float]]:
    """Return the gauges of a sample that exceed their limits, in the order of the limits."""
    return [
        (name, sample.gauges[name])
        for name, limit in limits.items()
        if sample.gauges.get(name, limit) > limit
    ]


def _violation(sample: GaugeSample, what: str) -> Violation:
    return Violation(BOUNDED_QUEUES, f"{what}.", at_s=sample.at_s, nodes=(sample.node,))
