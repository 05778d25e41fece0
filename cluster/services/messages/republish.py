"""The message that a starting actor sends to catch up on the state that others publish."""

from typing import Generic, TypeVar

import attrs

from actors import Ref

News = TypeVar("News")


@attrs.frozen
class Republish(Generic[News]):
    """Asks the receiver to publish its current state again.

    An actor sends this to its dependencies each time it starts, so it also catches up after a
    crash. `News` is the type of the messages that `to` then receives.
    """

    to: Ref[News]
