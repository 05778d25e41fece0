"""Estimates network distance from round-trip times, and picks the nearest nodes.

Queueing only ever lengthens a round trip, so the distance is the minimum of the latest samples. One
fast sample lowers it, but it rises only if all samples are slow.
"""

from collections import deque
from collections.abc import Sequence
from typing import Final, Protocol

NEAR_S: Final = 0.01
"""Shorter round trips count as distance 0, so that load spreads across the zones of one region."""

SIMILAR_RATIO: Final = 1.1
"""Nodes whose distances differ by at most this factor share the load."""

SAMPLES: Final = 3


class RoundTrips:
    """The latest round-trip times to one node."""

    def __init__(self, first_s: float = 0.0) -> None:
        self._samples_s: Final = deque([first_s], maxlen=SAMPLES)

    @property
    def is_provisional(self) -> bool:
        """Whether the node looks distant, but there are too few samples to rule out a busy host."""
        return len(self._samples_s) < SAMPLES and all(self._samples_s)

    def observe(self, took_s: float) -> float:
        """Add a sample, and return the distance in seconds, which is 0 for a nearby node."""
        self._samples_s.append(took_s if took_s >= NEAR_S else 0.0)
        return min(self._samples_s)


class _Located(Protocol):
    distance_s: float


def nearest[Node: _Located](nodes: Sequence[Node], count: int = 1) -> list[Node]:
    """Return the `count` nearest nodes and all that are about as near, in the given order."""
    limit_s = max(sorted(node.distance_s for node in nodes)[:count], default=0.0)
    return [node for node in nodes if node.distance_s <= SIMILAR_RATIO * limit_s]
