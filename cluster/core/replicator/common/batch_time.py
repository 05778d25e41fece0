"""The time of the current message batch. Core code never reads a clock itself."""

from math import inf
from typing import Final

import attrs

from cluster.core.replicator.common.client_load import ClientLoad
from cluster.core.types import MS_PER_S

IDLE_AFTER_S: Final = 1.0
"""After this long without client requests, background work no longer yields to clients."""


@attrs.define(eq=False)
class BatchTime:
    """A node's clock readings, taken by the actor for the current message batch.

    Attributes:
        now: seconds on the node's clock.
        wall_ms: the wall clock in milliseconds.
        asked_at: when this node last served a client request, as coordinator or as replica.
            Requests that clients send directly to their owners do not count.
        load: measures the time spent on those requests.
    """

    now: float = 0.0
    wall_ms: int = 0
    asked_at: float = -inf
    load: ClientLoad = attrs.field(factory=ClientLoad)

    @property
    def is_idle(self) -> bool:
        """Whether this node has served no client request for `IDLE_AFTER_S`."""
        return self.now > self.asked_at + IDLE_AFTER_S

    def wall_ms_at(self, earlier: float) -> int:
        """Convert an earlier time on the node's clock to wall clock milliseconds."""
        return self.wall_ms - int(MS_PER_S * (self.now - earlier))
