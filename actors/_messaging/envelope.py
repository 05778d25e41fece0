"""The items that wait in a mailbox: envelopes and control events.

On the user lane every item is an **envelope**, a plain tuple: building one costs a tenth of the
smallest class, and every message needs one. On the control lane there are envelopes too, and
three kinds of events that must be judged at the moment they are taken out, because the actor may
have moved on since they were queued: `Tick`, `FromIncarnation` and `Directive`.
"""

import enum
from collections.abc import Hashable
from typing import Any, TypeAlias

import attrs

from actors._messaging.reply import Reply

# (message, message id, cause id, trace id, sent at, reply slot of an ask, weight)
Envelope: TypeAlias = tuple[object, int, int, int, float, Reply[Any] | None, int]


class Directive(enum.Enum):
    """An order of the runtime to an actor."""

    STOP = "stop"
    SUSPEND = "suspend"
    SETTLE = "settle"


@attrs.frozen
class Tick:
    """A timer has fired; void if its key was set or cancelled since."""

    key: Hashable
    generation: int
    envelope: Envelope


@attrs.frozen
class FromIncarnation:
    """A message that an incarnation arranged for itself: the outcome of a helper, or a watch.

    It is void if the actor has restarted since, because it belongs to the lost state.
    """

    incarnation: int
    envelope: Envelope


ControlItem: TypeAlias = Envelope | Tick | FromIncarnation | Directive
