"""Estimates network distance from round trips, and picks the nearest nodes.

Queueing only ever lengthens a round trip, so the distance is the minimum of the latest samples. It
falls with one quick sample, and rises only if all of them agree.
"""

from collections import deque
from collections.abc import Sequence
from typing import Final, Protocol, TypeVar

NEAR_S: Final = 0.01
"""Shorter round trips count as no distance, so that load spreads over the zones of one region."""

SIMILAR_RATIO: Final = 1.1
"""Nodes whose distances differ by at most this factor share the load."""

SAMPLES: Final = 3


class RoundTrips:
    """The latest round trips to one node."""

    def __init__(self, first_s: float = 0.0) -> None:
        self._samples_s: Final = deque([first_s], maxlen=SAMPLES)

    @property
    def is_provisional(self) -> bool:
        """Whether the node seems far by too few samples, as it may on a busy machine."""
        return len(self._samples_s) < SAMPLES and all(self._samples_s)

    def observe(self, took_s: float) -> float:
        """Add a sample; returns the distance in seconds, which is 0 for a near node."""
        self._samples_s.append(took_s if took_s >= NEAR_S else 0.0)
        return min(self._samples_s)


class _Located(Protocol):
    distance_s: float


_Node = TypeVar("_Node", bound=_Located)


def nearest(nodes: Sequence[_Node], count: int = 1) -> list[_Node]:
    """Return the `count` nearest nodes and all that are about as near, in the given order."""
    limit_s = max(sorted(node.distance_s for node in nodes)[:count], default=0.0)
    return [node for node in nodes if node.distance_s <= SIMILAR_RATIO * limit_s]
