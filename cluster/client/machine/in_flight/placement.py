"""Turns an operation's keys into requests to nodes, and queues them while no node is available.

The router chooses the node. This module excludes nodes that were already tried for the same keys.
Its callers decide whether keys may be sent or resent.

After a stale answer at level ONE, keys go to the other nodes in turn, since what the session has
seen may exist on just one of them. Late nodes are skipped, and when no node is left, the keys are
read at QUORUM. So a read at ONE never fails or waits where a read at QUORUM would succeed.

Every `tried` argument holds the boot ids of the nodes that were already asked for the keys.
"""

from collections.abc import Sequence
from typing import Final

from cluster.client.machine.in_flight.explain import all_away, known_absent
from cluster.client.machine.in_flight.open_operations import OpenOperations
from cluster.client.machine.in_flight.requests import SWEEP_SLACK, Piece, Requests
from cluster.client.machine.links import ClientLink, Links
from cluster.client.machine.operation import OPEN, BatchOperation, ControlOperation, NodePart
from cluster.client.machine.routing import Router, sizes_of
from cluster.errors import ClusterError

TRIED_MAX: Final = 5
"""Refused or hedged keys stop moving to other nodes once this many have been asked. A delayed retry
or the switch to QUORUM restarts the count.
"""
FRAME_BYTES_DEFAULT: Final = 4 * 1024 * 1024
"""The assumed frame size limit until a node reports its own."""


class KeyPlacement:
    """Sends keys to coordinators, and queues those that have to wait for one."""

    def __init__(
        self, router: Router, links: Links, requests: Requests, operations: OpenOperations
    ) -> None:
        self.request_bytes_max = FRAME_BYTES_DEFAULT // 2
        """Maximum size of the keys and values in one request."""
        self.absent: frozenset[str] = frozenset()
        """Nodes that get no new requests, even if they are connected; see `ClientCore.follow`."""
        self._router: Final = router
        self._links: Final = links
        self._requests: Final = requests
        self._operations: Final = operations
        self._waiting: list[Piece] = []

    # ---------------------------------------------------------------- sending

    def place(
        self, operation: BatchOperation, indices: Sequence[int], tried: tuple[int, ...] = ()
    ) -> None:
        """Send keys to nodes. Without a node, queue the keys, or fail them if waiting is futile."""
        if operation.done or self.try_send(operation, indices, tried):
            return
        error = self._why_not_wait(operation, indices)
        if error is None:
            self._waiting.append((operation, indices))
        else:
            self._operations.fail_keys(operation, indices, error)

    def try_send(
        self, operation: BatchOperation, indices: Sequence[int], tried: tuple[int, ...] = ()
    ) -> bool:
        """Send keys to untried nodes. Return False if there are none."""
        if isinstance(operation, ControlOperation):
            return self._try_send_control(operation, tried)
        if operation.is_searching(indices):
            late = tuple(link.boot for link in self._links.up.values() if link.is_late)
            if len(tried) < TRIED_MAX and self._try_send_keys(operation, indices, tried, late):
                return True
            operation.at_quorum = operation.at_quorum.union(indices)
            tried = ()
        return self._try_send_keys(operation, indices, tried)

    def _try_send_keys(
        self,
        operation: BatchOperation,
        indices: Sequence[int],
        tried: tuple[int, ...],
        late: tuple[int, ...] = (),
    ) -> bool:
        """Send keys to nodes that are neither tried nor late. Return False if there are none."""
        batches = self._router.plan(
            operation.keys,
            indices,
            sizes_of(operation, self.request_bytes_max),
            self.request_bytes_max,
            tried + late,
            operation.level,
        )
        for batch in batches:
            self._requests.add(operation, batch.indices, batch.link, tried)
        return bool(batches)

    def _try_send_control(self, operation: ControlOperation, tried: tuple[int, ...]) -> bool:
        """Send a control request to its named node, or else to any. Return False if that fails."""
        if tried and not operation.moves_freely:
            return False
        named = operation.node
        link = self._router.any_node(tried) if named is None else self._links.find(named)
        operation.relayed_to = ""
        if link is None and named is not None and (member := self._unconnected_member(named)):
            link = self._router.any_node(tried)
            operation.relayed_to = member
        if link is None or link.node_id in self.absent:
            return False
        self._requests.add(operation, None, link, tried)
        return True

    def _unconnected_member(self, named: str) -> str:
        """Return the id of the member with this id or address, if a relay may reach it."""
        for member, addresses in self._links.members.items():
            if named == member or named in addresses:
                is_connecting = member in self._router.coordinators.expected
                return "" if is_connecting or member in self.absent else member
        return ""

    def replace(self, part: NodePart, tried: tuple[int, ...]) -> None:
        """Drop a request, and place its keys again unless they are already hedged elsewhere."""
        self._requests.answered(part.request_id)
        if indices := part.own_indices():
            self.place(part.operation, indices, tried)

    def duplicate(self, part: NodePart, tried: tuple[int, ...]) -> None:
        """Hedge a read: ask another node as well for the keys that have no outcome yet."""
        operation = part.operation
        assert operation.moves_freely, "a write with two coordinators can take effect twice"
        assert not part.elsewhere, "a request is hedged only once at a time"
        # With `indices` None, this part's answer would overwrite outcomes that arrived earlier.
        part.indices = part.all_indices()
        part.elsewhere = frozenset(at for at in part.indices if operation.outcomes[at] is OPEN)
        self.place(operation, sorted(part.elsewhere), tried)

    # ---------------------------------------------------------------- waiting

    def place_waiting(self) -> None:
        """Try again to send the keys that wait for a node."""
        waiting = self._waiting
        self._waiting = []
        for operation, indices in waiting:
            self.place(operation, indices)

    def sweep(self) -> None:
        """Drop the waiting keys of completed operations, once there may be many of them."""
        open_count = self._operations.count
        if not open_count or len(self._waiting) > 2 * open_count + SWEEP_SLACK:
            self._waiting = [(each, indices) for each, indices in self._waiting if not each.done]

    def _why_not_wait(
        self, operation: BatchOperation, indices: Sequence[int]
    ) -> ClusterError | None:
        """Return an error if waiting for a node is pointless, and None otherwise.

        It is pointless in two cases:

        * This client has failed to connect at every address (`all_away`).
        * It runs inside a node that cannot reach any member that could answer (`absent`).
        """
        if self._links.all_away:
            return all_away(operation, indices, self._links.failures())
        named = operation.node if isinstance(operation, ControlOperation) else None
        candidates = list(self._links.members) if named is None else [named]
        if candidates and self.absent.issuperset(candidates):
            return known_absent(operation, indices, candidates)
        return None

    # ---------------------------------------------------------------- nodes

    def can_move(
        self, operation: BatchOperation, indices: Sequence[int], tried: tuple[int, ...]
    ) -> bool:
        """Whether the keys can still go to another node or be read at QUORUM."""
        if operation.is_searching(indices):
            return True
        return len(tried) < TRIED_MAX and self.has_untried_node(tried)

    def has_untried_node(self, tried: tuple[int, ...]) -> bool:
        """Whether any usable node was not tried."""
        return any(link.boot not in tried for link in self._usable_links())

    def outranks_untried(self, link: ClientLink, tried: Sequence[int]) -> bool:
        """Whether this node ranks better than every usable node that was not tried."""
        untried = (other for other in self._usable_links() if other.boot not in tried)
        return link.node_id not in self.absent and all(link.rank < other.rank for other in untried)

    def _usable_links(self) -> list[ClientLink]:
        return [link for link in self._links.up.values() if link.node_id not in self.absent]
