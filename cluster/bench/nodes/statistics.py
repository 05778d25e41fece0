"""The nodes' own counters, read by control topics: frames, batch sizes, pauses.

If a node lacks a metric, the figure is None, and is printed as a dash.
"""

import math
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

import attrs

from cluster.client import Cache

FRAMES: Final = "hypercache_dist_frames_total"
FRAME_BYTES: Final = "hypercache_dist_frame_bytes_total"
FRAME_MESSAGES: Final = "hypercache_dist_frame_messages"
LOOP_LAG: Final = "hypercache_dist_loop_lag_seconds"
LOOP_LAG_MAX: Final = "hypercache_dist_loop_lag_max_seconds"
GC_PAUSE_MAX: Final = "hypercache_dist_gc_pause_max_seconds"
STEP_MAX: Final = "hypercache_dist_step_max_seconds"
STEP_CPU: Final = "hypercache_dist_step_cpu_seconds"
STEP_CPU_MAX: Final = "hypercache_dist_step_cpu_max_seconds"
OUT: Final = {"direction": "out"}
TIMEOUT_S: Final = 10.0
TRANSITIONS: Final = "hypercache_dist_member_transitions_total"


@attrs.frozen
class SentTraffic:
    """The traffic sent by all nodes together; an operation is one key."""

    frames_per_operation: float
    messages_per_frame: float | None
    bytes_per_operation: float | None


@attrs.frozen
class Pauses:
    """The longest times in seconds for which a node did nothing else; None if unknown.

    Attributes:
        loop_lag_s: the longest delay of a timer of the event loop (an idle node has about one timer
            a second).
        step_s: the longest step of the event loop, including everything that the machine did
            meanwhile.
        step_cpu_s: the longest step of the event loop in CPU time; 0 if all took less than 1 ms.
        collection_s: the longest garbage collection.
    """

    loop_lag_s: float | None
    step_s: float | None
    step_cpu_s: float | None
    collection_s: float | None

    @property
    def longest_s(self) -> float | None:
        """The longest pause that the node itself caused.

        Lag and wall time include the machine's load.
        """
        return max(_known([self.step_cpu_s, self.collection_s]), default=None)


@attrs.frozen
class NodeCounters:
    """The frames, messages and bytes sent by one node or several.

    None if a node does not count them.
    """

    frames: float | None = None
    messages: float | None = None
    sent_bytes: float | None = None

    @staticmethod
    def add(nodes: "Sequence[NodeCounters]") -> "NodeCounters":
        """Sums over nodes."""
        return NodeCounters(*map(_total, zip(*map(attrs.astuple, nodes), strict=True)))

    def since(self, earlier: "NodeCounters") -> "NodeCounters":
        """Subtract an earlier reading."""
        return NodeCounters(*map(_difference, attrs.astuple(self), attrs.astuple(earlier)))

    def traffic(self, operations: int) -> SentTraffic | None:
        """Return the traffic per operation; None if no frames were counted."""
        if not self.frames:
            return None
        return SentTraffic(
            frames_per_operation=self.frames / operations,
            messages_per_frame=_per(self.messages, self.frames),
            bytes_per_operation=_per(self.sent_bytes, operations),
        )


def counters_of(metrics: Mapping[str, Any]) -> NodeCounters:
    """Pick the counters out of the metrics of a node.

    Args:
        metrics: `{name: {"series": [{"labels": {...}, "value" or "sum": ...}, ...]}}`.
    """
    return NodeCounters(
        frames=_total(list(_values(metrics, FRAMES, "value", OUT))),
        messages=_total(list(_values(metrics, FRAME_MESSAGES, "sum"))),
        sent_bytes=_total(list(_values(metrics, FRAME_BYTES, "value", OUT))),
    )


def pauses_of(before: Mapping[str, Any], after: Mapping[str, Any]) -> Pauses:
    """Return the longest pauses between two readings of the metrics of a node.

    Args:
        before: metrics at the beginning, so that the delays of the node's start do not count.
        after: metrics at the end.
    """
    return Pauses(
        loop_lag_s=_longest(before, after, LOOP_LAG, LOOP_LAG_MAX),
        step_s=max(_values(after, STEP_MAX, "value"), default=None),
        step_cpu_s=_longest(before, after, STEP_CPU, STEP_CPU_MAX),
        collection_s=max(_values(after, GC_PAUSE_MAX, "value"), default=None),
    )


def transitions(metrics: Mapping[str, Any], state: str) -> int:
    """Return how many changes of members to this state a node has seen."""
    return int(sum(_values(metrics, TRANSITIONS, "value", {"state": state})))


def total_of(metrics: Mapping[str, Any], name: str) -> float:
    """The sum of a counter over its labels; 0 if the node does not have it."""
    return float(sum(_values(metrics, name, "value")))


async def read_metrics(cache: Cache, node: str) -> dict[str, Any]:
    """The metrics of one node.

    Raises:
        ClusterError: it did not answer.
    """
    body = await cache.control("stats", node=node, timeout=TIMEOUT_S)
    metrics: dict[str, Any] = body["metrics"]
    return metrics


async def read_counters(cache: Cache, nodes: Sequence[str]) -> NodeCounters:
    """The counters of all those nodes added up.

    Raises:
        ClusterError: one of them did not answer.
    """
    return NodeCounters.add([counters_of(await read_metrics(cache, node)) for node in nodes])


def _values(
    metrics: Mapping[str, Any], name: str, field: str, labels: Mapping[str, str] | None = None
) -> Iterator[Any]:
    for series in metrics.get(name, {}).get("series", ()):
        if labels is None or labels.items() <= series["labels"].items():
            yield series[field]


def _longest(
    before: Mapping[str, Any], after: Mapping[str, Any], histogram: str, gauge: str
) -> float | None:
    """Return an upper estimate of the longest time since the first reading.

    It is the bound of the highest bucket that has grown, but at most the longest time ever.
    """
    longest_s: float | None = max(_values(after, gauge, "value"), default=None)
    earlier = next(_values(before, histogram, "counts"), None)
    if longest_s is None or earlier is None:
        return longest_s
    bounds = [*next(_values(after, histogram, "bounds")), math.inf]
    later = next(_values(after, histogram, "counts"))
    grown = [bound for bound, now, then in zip(bounds, later, earlier, strict=True) if now > then]
    return min(longest_s, max(grown, default=0.0))


def _total(values: Sequence[float | None]) -> float | None:
    known = _known(values)
    return sum(known) if known else None


def _known(values: Sequence[float | None]) -> list[float]:
    return [value for value in values if value is not None]


def _difference(later: float | None, earlier: float | None) -> float | None:
    return None if later is None or earlier is None else later - earlier


def _per(amount: float | None, divisor: float) -> float | None:
    return None if amount is None else amount / divisor
