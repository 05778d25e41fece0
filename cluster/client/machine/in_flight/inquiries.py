"""Detects requests and answers that were lost on an open connection.

Invariant: on a connection that loses nothing, a late answer never causes a resend. A lost frame and
a busy node look alike, and a resend would add to the busy node's load, so the client asks first.

Example: requests 7 and 8 are overdue, and the client lists them in an `Inquiry`. The node is still
working on 8, so its `InquiryReply` lists only 7; with nothing to list, it would not reply. The
reply follows all earlier answers. If 7 is still unanswered, a frame was lost, and the client
resends it under the same id (`resends`). The reply cache keeps a write from running twice.

The first inquiry is due when the node counts as late or after a sixteenth of the request's time,
whichever is sooner, but not before 50 ms. The pauses then double. A client that has never seen a
loss waits 1 s or half of the request's time instead, and pauses at least 1 s if all nodes are late.

Inquiries have their own budget of 10, which grows by one per ten successes and by one every 10 s.
Finding a loss refills it and resets the response time estimate. None are sent while nodes are busy.

One inquiry is exempt from these limits: the last one before a connection would be closed as silent
while a caller still waits. The node may be replicating a large value over a slow link, and a new
connection would carry that value again.
"""

from math import inf
from typing import Final, NamedTuple

from cluster.client.machine.health import CLOSE_AFTER_S, SILENT_AFTER_S, ResponseTimes
from cluster.client.machine.in_flight.budget import RetryBudget
from cluster.client.machine.in_flight.requests import Requests
from cluster.client.machine.in_flight.resends import WriteResends
from cluster.client.machine.links import ClientLink, Links
from cluster.client.machine.operation import ControlOperation, NodePart
from cluster.core.messages.operations import INQUIRY_IDS_MAX, Inquiry, InquiryReply

CHECK_EVERY_S: Final = 0.05
"""Interval between checks while any request is unanswered."""

FIRST_PAUSE_SHARE: Final = 1 / 16
"""Once the client has seen a loss, the first pause is at most this share of a call's remaining
time, so that several inquiries fit in. It is never shorter than `CHECK_EVERY_S`.
"""

INQUIRIES_SAVED_MAX: Final = 10.0
INQUIRIES_PER_S: Final = 0.1
"""The capacity of the inquiry budget, and its growth per second."""

UNUSED_ID: Final = 0
"""No request has this id, so a node always answers an inquiry that names it."""

INQUIRY_LIFE_S: Final = 1.0
"""The timeout of an inquiry, which a busy node uses to decide whether to shed it."""


class _Wait(NamedTuple):
    """The time of a request's next inquiry, and half of the pause that will follow it."""

    until: float
    pause_s: float


class Inquiries:
    """Asks nodes about overdue requests, and triggers resends of the lost ones.

    Args:
        links: shows whether nodes are busy, which would explain the delays.
        requests: the requests in flight.
        resends: resends requests under their original ids.
        times: provides the usual response time.
        retry_budget: counts the successes, which also refill the inquiry budget.
        now: seconds on the client's clock.
    """

    def __init__(
        self,
        links: Links,
        requests: Requests,
        resends: WriteResends,
        times: ResponseTimes,
        retry_budget: RetryBudget,
        now: float,
    ) -> None:
        self.at = inf
        """When the next check is due, or inf if the last one found no waiting request."""
        self.budget: Final = RetryBudget(now, INQUIRIES_PER_S, INQUIRIES_SAVED_MAX)
        self.lost = 0
        """Number of requests or answers that turned out to be lost."""
        self._links: Final = links
        self._requests: Final = requests
        self._resends: Final = resends
        self._times: Final = times
        self._retry_budget: Final = retry_budget
        self._checked_at = now
        self._waits: dict[int, _Wait] = {}
        """The requests that were waiting at the last check, by the id that their node knows."""

    def begin(self, now: float) -> float:
        """Start the periodic checks when a request is sent, and return the time of the first."""
        self.at = now + CHECK_EVERY_S
        return self.at

    def tick(self, now: float) -> None:
        """Schedule inquiries for the requests whose pause has ended.

        A request's first pause begins at the first check after it was sent, so requests that are
        answered promptly cost nothing here.
        """
        if now < self.at:
            return
        waits: dict[int, _Wait] = {}
        due: dict[ClientLink, list[int]] = {}
        for request_id, part in self._waiting().items():
            wait = self._waits.get(request_id) or self._first_wait(part, now)
            if self._is_last_chance(part, now):
                part.link.to_inquire = [UNUSED_ID, request_id]
                self._requests.send_now(part.link)
            elif wait.until <= now and not part.link.is_transferring(now):
                due.setdefault(part.link, []).append(request_id)
                wait = self._next_wait(wait, now)
            waits[request_id] = wait
        self._waits = waits
        self._checked_at = now
        self.at = now + CHECK_EVERY_S if waits else inf
        for link, request_ids in due.items():
            self._inquire(link, request_ids, now)

    def message(self, link: ClientLink, now: float) -> Inquiry:
        """Return the planned inquiry for a node, to be sent now."""
        request_ids = link.to_inquire
        link.to_inquire = []
        return Inquiry(self._requests.new_id(), now + INQUIRY_LIFE_S, request_ids)

    def answered(self, link: ClientLink, reply: InquiryReply, now: float) -> None:
        """Resend the requests that a node is not working on, and that still have no answer."""
        for request_id in reply.absent:
            parts = self._requests.parts_of(request_id)
            if lost := [part for part in parts if part.on_wire and part.link is link]:
                self.lost += 1
                self.budget.fill()
                self._times.note_loss(link, now)
                self._waits.pop(request_id, None)
                self._resends.resend_lost(lost)

    def _waiting(self) -> dict[int, NodePart]:
        """Map the id of each unanswered request, except control requests, to one of its parts."""
        parts = (x for x in self._requests.on_wire() if type(x.operation) is not ControlOperation)
        return {part.bundle_id or part.request_id: part for part in parts}

    def _is_last_chance(self, part: NodePart, now: float) -> bool:
        """Whether a silence just reached half of `CLOSE_AFTER_S`, and the call may wait longer."""
        since = part.link.silent_since
        is_half_time = self._checked_at < since + CLOSE_AFTER_S / 2 <= now
        return is_half_time and part.operation.deadline > since + CLOSE_AFTER_S

    def _first_wait(self, part: NodePart, now: float) -> _Wait:
        """Return the wait before the first inquiry, shortened if the caller has little time.

        TCP loses no frames, so a delay is far more likely than a loss. Until the client has seen a
        loss, it therefore gives a busy node time to answer or refuse before it starts asking.
        """
        left_s = part.operation.deadline - now
        if not self.lost:
            return _Wait(now + min(SILENT_AFTER_S, left_s / 2), CHECK_EVERY_S / 2)
        share_s = left_s * FIRST_PAUSE_SHARE
        pause_s = max(CHECK_EVERY_S, min(self._times.late_after_s, share_s))
        return _Wait(now + pause_s, pause_s)

    def _next_wait(self, wait: _Wait, now: float) -> _Wait:
        """Double the pause. If all other nodes are late too, overload is likelier than a loss."""
        links = self._links.up.values()
        seems_overloaded = not self.lost and len(links) > 1 and all(x.is_late for x in links)
        pause_s = max(2 * wait.pause_s, SILENT_AFTER_S if seems_overloaded else 0.0)
        return _Wait(now + pause_s, pause_s)

    def _inquire(self, link: ClientLink, request_ids: list[int], now: float) -> None:
        """Make an inquiry the next frame to a node, if the budget allows it."""
        self.budget.successes = self._retry_budget.successes
        are_nodes_busy = now < self._links.busy_until
        if not link.to_inquire and not are_nodes_busy and self.budget.take(now):
            link.to_inquire = request_ids[:INQUIRY_IDS_MAX]
            self._requests.send_now(link)
