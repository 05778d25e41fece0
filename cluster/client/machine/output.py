"""The actions of the client core: plain data that a driver carries out."""

from math import inf
from typing import Any, Final

import attrs

from cluster.client.machine.operation import BatchOperation
from cluster.wire.client_messages import FrameHeader

AT_ONCE: Final = 0.0
"""A time on the client's clock that has always passed."""


@attrs.define(eq=False)
class Actions:
    """The actions to carry out, in this order, and when to call `tick`.

    Attributes:
        dirty: whether there are actions to take.
        wake_at: call `tick` no later than this.
        closes: (address, reason) of connections to close; `disconnected` is still to be called.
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
        """Have `tick` called at this time at the latest."""
        self.wake_at = min(self.wake_at, when)


@attrs.define(eq=False)
class Flush:
    """The messages to send on one connection now, in one frame or several if one is too small.

    Attributes:
        header: of the frames.
        messages: in the order in which they leave.
        has_more: whether further messages may wait for the connection.
    """

    header: FrameHeader
    messages: list[Any]
    has_more: bool
