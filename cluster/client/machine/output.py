"""The actions of the client core: plain data that a driver carries out."""

from math import inf
from typing import Any, Final

import attrs

from cluster.client.machine.operation import BatchOperation
from cluster.wire.client_messages import FrameHeader

AT_ONCE: Final = 0.0
"""A time on the client's clock that is always in the past."""


@attrs.define(eq=False)
class Actions:
    """The actions to carry out, and when to call `tick`.

    Attributes:
        dirty: whether there are actions to take.
        wake_at: call `tick` no later than this.
        closes: (address, reason) of connections to close. The driver must then call `disconnected`.
        dials: addresses to dial.
        flushes: addresses whose writer should call `flush`.
        completed: operations for which every key has its outcome.
    """

    dirty: bool = False
    wake_at: float = inf
    closes: list[tuple[str, str]] = attrs.field(factory=list)
    dials: list[str] = attrs.field(factory=list)
    flushes: list[str] = attrs.field(factory=list)
    completed: list[BatchOperation] = attrs.field(factory=list)

    def take(self) -> tuple[list[tuple[str, str]], list[str], list[str], list[BatchOperation]]:
        """Return the four lists and clear them."""
        taken = self.closes, self.dials, self.flushes, self.completed
        self.closes, self.dials, self.flushes, self.completed = [], [], [], []
        self.dirty = False
        return taken

    def wake_by(self, when: float) -> None:
        """Make sure that `tick` is called no later than `when`."""
        self.wake_at = min(self.wake_at, when)


@attrs.define(eq=False)
class Flush:
    """The messages to send on one connection now, in as many frames as they need.

    Attributes:
        header: the header for each frame.
        messages: the messages in sending order.
        has_more: whether more messages may be waiting, so that `flush` must be called again.
    """

    header: FrameHeader
    messages: list[Any]
    has_more: bool
