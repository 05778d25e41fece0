"""The actors that have subscribed to ring and membership changes."""

from typing import Final

from actors import Ref


class Subscribers[News]:
    """The receivers of one kind of message.

    The list belongs to the node and holds only refs. If actors subscribed by message instead, a
    crash of the publisher could lose that message, and with it all later ones.
    """

    def __init__(self) -> None:
        self._refs: Final[dict[str, Ref[News]]] = {}

    def add(self, ref: Ref[News]) -> None:
        """Subscribe an actor. This replaces any earlier subscription with the same path."""
        self._refs[ref.path] = ref

    def publish(self, message: News) -> None:
        """Send a message to all subscribers on the control lane: in order, and never lost."""
        for ref in self._refs.values():
            ref.tell_control(message)
