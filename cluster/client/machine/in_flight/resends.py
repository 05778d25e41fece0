"""Resends requests to the same node after a broken connection or a lost frame.

A request other than a read never goes to another node while its outcome is unknown. The first node
may still execute it, and with two coordinators it could take effect both before and after another
write. Instead it is resent with the same id to the same boot of the same node, which recognises it.

If the node refuses the resend, the outcome of the first copy is still unknown. The request is then
resent again later, or fails with an unknown outcome.

Resends do not use the retry budget: they follow a loss rather than a delay, they back off, and
without them the outcome would stay unknown.
"""

from collections.abc import Sequence
from math import inf
from typing import Final

from cluster.client.machine.in_flight.explain import lost_with_boot, refused_repeat
from cluster.client.machine.in_flight.open_operations import OpenOperations
from cluster.client.machine.in_flight.refusals import FOR_GOOD, RefusedKey
from cluster.client.machine.in_flight.requests import Delayed, DelayedRetries, Requests
from cluster.client.machine.links import ClientLink
from cluster.client.machine.operation import NodePart

RESEND_WITHIN_S: Final = 30.0
"""How long after a connection breaks its requests may be resent. Nodes keep their outcomes for
twice as long, and a later resend might be executed twice.
"""


class WriteResends:
    """Resends requests under their old ids, or fails them with an unknown outcome."""

    def __init__(
        self, operations: OpenOperations, requests: Requests, delayed: DelayedRetries[Delayed]
    ) -> None:
        self.count = 0
        """Number of resent requests, not counting reads."""
        self._operations: Final = operations
        self._requests: Final = requests
        self._delayed: Final = delayed

    def resume(self, link: ClientLink, now: float) -> None:
        """Resend a node's stranded requests on this link, or fail those it may have forgotten."""
        remembered = []
        for part in self._requests.stranded(link.node_id):
            until = _remembered_until(part.link)
            if link.boot == part.link.boot and now <= until:
                part.link = link
                part.repeat_until = until
                remembered.append(part)
            else:
                self._operations.fail_part(part, lost_with_boot(part))
        self._send(remembered)

    def resend_lost(self, parts: Sequence[NodePart]) -> None:
        """Resend a request's parts after an open connection has lost the request or its answer."""
        for part in parts:
            self._requests.take_back(part)
            if part.repeat_until is None and not part.operation.moves_freely:
                part.repeat_until = inf  # A node never forgets a connected client's session.
        self._send(parts)

    def refused(self, parts: list[NodePart], refusal: RefusedKey, now: float) -> bool:
        """Delay or fail the parts of a refused resend. Return False if it was not a resend.

        Nodes may refuse a request before they check their reply cache, so the first copy may have
        been executed.
        """
        if not parts or parts[0].repeat_until is None:
            return False
        resend_at = now + refusal.retry_after_s + self._delayed.pause_of(parts[0].operation)
        last_deadline = max(part.operation.deadline for part in parts)
        if refusal.code in FOR_GOOD or resend_at >= min(parts[0].repeat_until, last_deadline):
            for part in parts:
                self._operations.fail_part(part, refused_repeat(part, refusal.message))
        else:
            for part in parts:
                self._requests.take_back(part)
                part.put_off = True
            self._delayed.put(resend_at, parts)
        return True

    def end_pause(self, parts: Sequence[NodePart]) -> None:
        """Resend parts that were put off, unless a broken connection has stranded them since."""
        self._send([part for part in parts if part.put_off])

    def _send(self, parts: Sequence[NodePart]) -> None:
        """Put the parts for which a caller still waits into the outboxes of their links."""
        for part in parts:
            if part in self._requests:
                part.put_off = False
                self.count += not part.operation.moves_freely
                self._requests.put(part)


def _remembered_until(lost: ClientLink) -> float:
    """Return the time until which a node is sure to recognise a broken connection's requests."""
    # A client that was paused notices the break long after the node did.
    broke_at = min(lost.lost_at, lost.heard_at + RESEND_WITHIN_S)
    return broke_at + RESEND_WITHIN_S
