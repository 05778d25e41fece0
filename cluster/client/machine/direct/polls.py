"""Sends a shared near cache's polls to the nodes, and collects the replies.

A poll is never retried or rerouted. Its operation completes once each replica set has a majority,
and a second operation waits for the remaining replies. A missing reply can only cause cache misses.
"""

from bisect import bisect_right
from itertools import accumulate
from math import inf
from typing import Any, Final

from cluster.client.machine.in_flight.operations import OperationsInFlight
from cluster.client.machine.links import ClientLink, Links
from cluster.client.machine.operation import PollOperation
from cluster.core.messages.operations import Poll, PollReply, Refused
from cluster.core.types import ITEM_BYTES
from cluster.core.values import quorum

LIST_BYTES_MAX: Final = 64 * 1024
"""Maximum size of each list of keys in a poll."""
DISTANT_RATIO: Final = 2
"""A node is distant if its round trip exceeds those of the nodes that replied by this factor."""


class Polls:
    """The polls that one client has in flight."""

    def __init__(self, links: Links, operations: OperationsInFlight) -> None:
        self._links: Final = links
        self._operations: Final = operations
        self._open: Final[dict[int, tuple[PollOperation, list[ClientLink]]]] = {}
        """Maps each request id to its poll and the nodes that have yet to reply."""

    def submit(self, operation: PollOperation) -> None:
        """Start a poll, or wait for the remaining replies to one."""
        if not self._operations.open.admit(operation):
            return
        if operation.continues is None:
            self._send(operation)
            return
        for request_id, (first, awaited) in self._open.items():
            if first is operation.continues:
                self._open[request_id] = operation, awaited
                return
        self._complete(operation)

    def _send(self, operation: PollOperation) -> None:
        """Queue a request for each node that can be expected to answer in time."""
        requests = self._operations.requests
        request_id = requests.new_id()
        asked = []
        for node, poll in operation.polls.items():
            link = self._links.up.get(node)
            if link is None or link.silent or link.distance_s >= operation.wait_s:
                continue
            poll.request_id, poll.deadline = request_id, operation.deadline
            poll.keys, poll.used = self._fitting(poll.keys), self._fitting(poll.used)
            link.poll = poll
            link.outstanding += 1
            requests.send_now(link)
            asked.append(link)
        self._open[request_id] = operation, asked
        self.settle()

    def _fitting(self, keys: list[bytes]) -> list[bytes]:
        bytes_max = min(LIST_BYTES_MAX, self._operations.request_bytes_max // 4)
        sizes = list(accumulate(len(key) + ITEM_BYTES for key in keys))
        return keys[: bisect_right(sizes, bytes_max)]

    def fetch(self, link: ClientLink, now: float) -> list[Poll]:
        """Take the poll that is queued for a node, if it is still needed."""
        poll, link.poll = link.poll, None
        if poll is None or poll.request_id not in self._open:
            return []
        link.unanswered_since = min(link.unanswered_since, now)
        return [poll]

    def take(self, link: ClientLink, reply: Any) -> bool:
        """Handle a message. Return False if it does not belong to a poll."""
        if type(reply) not in (PollReply, Refused) or reply.request_id not in self._open:
            return type(reply) is PollReply
        operation, awaited = self._open[reply.request_id]
        if link in awaited:
            awaited.remove(link)
            link.outstanding -= 1
            if type(reply) is PollReply:
                operation.replies[link.node_id] = reply
            self.settle()
        return True

    def settle(self, now: float = -inf) -> None:
        """Complete the operations that have enough replies, and drop finished or overdue polls."""
        for request_id, (operation, awaited) in list(self._open.items()):
            left = [link for link in awaited if link.is_up and now < operation.deadline]
            if not operation.done and self._awaits_majority(operation, left):
                continue
            if all(link.is_late for link in left):
                del self._open[request_id]
                # `unanswered_since` stays set, so that a frozen node still becomes late.
                for link in awaited:
                    link.outstanding -= 1
                self._complete(operation)
            elif operation.continues is None:
                self._complete(operation)

    def _awaits_majority(self, operation: PollOperation, left: list[ClientLink]) -> bool:
        """Whether the replies worth waiting for could give another replica set its majority."""
        replied = set(operation.replies)
        lacking = [each for each in operation.replica_sets if not _has_majority(each, replied)]
        if len(lacking) < len(operation.replica_sets):  # slow sets must not hold up the others
            distances = (
                link.distance_s for node, link in self._links.up.items() if node in replied
            )
            reach_s = DISTANT_RATIO * max(distances, default=0.0)
            left = [link for link in left if link.distance_s <= reach_s and not link.is_late]
        expected = replied.union(link.node_id for link in left)
        return any(_has_majority(each, expected) for each in lacking)

    def _complete(self, operation: PollOperation) -> None:
        if not operation.done:
            operation.set_outcome(0, None)
            self._operations.open.complete_if_ready(operation)


def _has_majority(owners: frozenset[str], nodes: set[str]) -> bool:
    return len(owners & nodes) >= quorum(len(owners))
