"""Limits the connected clients of a node, and tracks their requests in flight.

See `core.scheduling.usage`.
"""

from typing import Final

from cluster.core.scheduling.fair_queue import FairAccount
from cluster.core.scheduling.usage import InFlight, Usages
from cluster.gateway.access.access_control import Principal


class ClientSlots:
    """The client connection slots of one node.

    Args:
        node_id: the node's name in refusal messages.
        places: the maximum number of connected clients.
        usages: the connections and requests of each identity at this node.
    """

    def __init__(self, node_id: str, places: int, usages: Usages) -> None:
        self._node_id: Final = node_id
        self._places: Final = places
        self._usages: Final = usages
        self._taken: Final[dict[int, tuple[str, InFlight]]] = {}
        """Maps each connection number to the name that it is charged to and its requests."""
        self._account_without_place: Final = FairAccount()

    def __len__(self) -> int:
        return len(self._taken)

    def __getitem__(self, number: int) -> InFlight:
        """Return the requests in flight on a connection that has a slot."""
        return self._taken[number][1]

    def account_of(self, number: int) -> FairAccount:
        """Return a connection's scheduling account. Connections without a slot share one."""
        taken = self._taken.get(number)
        return self._account_without_place if taken is None else taken[1].usage.account

    def take(self, number: int, principal: Principal) -> str | None:
        """Give a connection a slot. Return None on success, or else the reason for refusing."""
        if number in self._taken:
            return None
        if len(self._taken) >= self._places:
            return (
                f"{self._node_id} has {len(self._taken)} clients, the maximum: ask another node, "
                "or raise this node's open file limit (ulimit -n)"
            )
        name, quota = principal.counts_as, principal.identity.quota
        usage = self._usages.enter(name, quota, self._places)
        if usage is None:
            limit = quota.connections_of(self._places)
            return (
                f"{name} has {limit} connections to {self._node_id}, the maximum allowed: close "
                "some, or ask another node"
            )
        self._taken[number] = name, InFlight(usage)
        return None

    def leave(self, number: int) -> None:
        """Free a closed connection's slot, if it had one."""
        name, flight = self._taken.pop(number, ("", None))
        if flight is not None:
            flight.end()
            self._usages.leave(name)
