"""The message that every starting actor sends to those it depends on."""

from typing import Generic, TypeVar

import attrs

from actors import Ref

News = TypeVar("News")


@attrs.frozen
class Republish(Generic[News]):
    """Asks the receiver to publish its current state again, for an actor that has just started.

    Every actor sends it at every start, so that it has what it needs after a crash, too. `News` is
    the type of the messages that `to` then gets.
    """

    to: Ref[News]
