"""The time of the batch of mail that a node is handling. The cores read no clock themselves."""

from math import inf
from typing import Final

import attrs

from cluster.core.replicator.common.client_load import ClientLoad
from cluster.core.types import MS_PER_S

IDLE_AFTER_S: Final = 1.0
"""After this time without clients, background work need not leave room for them."""


@attrs.define(eq=False)
class BatchTime:
    """The clocks of a node, as its shell has read them for the current batch of mail.

    Attributes:
        now: seconds on the node's clock.
        wall_ms: the wall clock in milliseconds.
        asked_at: when this node last worked for a client, either its own or one of another node.
        load: measures that work.
    """

    now: float = 0.0
    wall_ms: int = 0
    asked_at: float = -inf
    load: ClientLoad = attrs.field(factory=ClientLoad)

    @property
    def is_idle(self) -> bool:
        """Whether this node has not worked for any client for `IDLE_AFTER_S`."""
        return self.now > self.asked_at + IDLE_AFTER_S

    def wall_ms_at(self, earlier: float) -> int:
        """The wall clock at an earlier time of the node's clock."""
        return self.wall_ms - int(MS_PER_S * (self.now - earlier))
