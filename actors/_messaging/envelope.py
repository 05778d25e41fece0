"""The items in a mailbox: envelopes and control events.

Every item on the user lane is an **envelope**. It is a plain tuple, which costs a tenth as much to
create as the smallest class instance. The control lane also holds `Tick`, `FromIncarnation` and
`Directive` events. These are checked when dequeued, because they may have become stale.
"""

import enum
from collections.abc import Hashable
from typing import Any, TypeAlias

import attrs

from actors._messaging.reply import Reply

# (message, message id, cause id, trace id, sent at, reply slot of an ask, weight)
Envelope: TypeAlias = tuple[object, int, int, int, float, Reply[Any] | None, int]


class Directive(enum.Enum):
    """Wakes an actor's loop so that it stops, suspends or calls `settled`."""

    STOP = "stop"
    SUSPEND = "suspend"
    SETTLE = "settle"


@attrs.frozen
class Tick:
    """A fired timer. It is stale if its key has since been set again or cancelled."""

    key: Hashable
    generation: int
    envelope: Envelope


@attrs.frozen
class FromIncarnation:
    """A helper task's outcome or a watch notification, addressed to one incarnation.

    It is discarded if the actor has restarted since, because it refers to the lost state.
    """

    incarnation: int
    envelope: Envelope


ControlItem: TypeAlias = Envelope | Tick | FromIncarnation | Directive
