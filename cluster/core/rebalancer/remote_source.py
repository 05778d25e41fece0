"""The exchange of requests and pages with one source, as the pulling node sees it.

    NoRequest --ask--> AwaitingPage --accept--> MergingPage --finish--> NoRequest

A refusal or a failed merge returns to `NoRequest` after a pause (`fail`). If the source does not
answer, the request is resent with exponential backoff and a smaller page size.
"""

from collections.abc import Container
from enum import Enum, auto
from itertools import islice
from typing import Final

import attrs

from cluster.core.backoff import ExponentialBackoff
from cluster.core.evidence import Field
from cluster.core.messages.transfer import TransferRead, TransferReply
from cluster.core.progress import ResendTimer
from cluster.core.rebalancer.source_queue import SourceQueue
from cluster.core.types import VALUE_BYTES_MAX, BootId, NodeId

ASKED_MAX: Final = 256
"""Maximum number of partitions per request. One page can complete them all if the digests match."""

ASKED_PER_DONE: Final = 4
"""Number of partitions to request for each partition that the previous page completed."""

ASKED_MIN: Final = 4
"""Minimum number of partitions to request. It is low because each digest lookup costs both ends as
much as transferring several records."""

SILENT_FAILURES: Final = 2
"""Number of consecutive failures after which a source no longer blocks other sources."""

PAGE_BYTES_MIN: Final = 4096
"""Resends do not shrink the page size below this."""

SILENT: Final = ExponentialBackoff(0.5, 4.0)
GREETING: Final = ExponentialBackoff(0.05, 4.0)
REFUSED: Final = ExponentialBackoff(0.02, 1.0)
"""Backoff when a source has stopped answering (`SILENT`), has not answered since connecting,
perhaps because it cannot connect back yet (`GREETING`), or has refused a request (`REFUSED`)."""


class _Contact(Enum):
    DOWN = auto()
    """The source is unreachable."""
    UNPROVEN = auto()
    """The source has become reachable, and has not answered since."""
    PROVEN = auto()
    """The source is reachable, and has answered."""


@attrs.frozen
class NoRequest:
    """No request is open."""


@attrs.frozen
class AwaitingPage:
    """A request is waiting for its reply. It was first sent at `asked_at`."""

    request: TransferRead
    asked_at: float


@attrs.frozen
class MergingPage:
    """The page for a request has arrived, and is being merged into the local table."""

    request: TransferRead
    asked_at: float
    page: TransferReply


class RemoteSource:
    """Another owner from which this node pulls. Times are seconds on this node's clock.

    Attributes:
        boot: the source's latest known boot.
        relay: the peer that forwards requests; None if the source is connected directly or down.
        queue: the partitions that the source still has to send.
        state: the state of the current request. Only a reachable source is `AwaitingPage`.
        timer: when to send the next request, or to resend the open one.
        bytes_max: maximum size of the next page.
        partitions_max: maximum number of partitions in the next request.
    """

    def __init__(self, page_bytes: int, value_max: int = VALUE_BYTES_MAX) -> None:
        self._value_max: Final = value_max
        self._page_bytes: Final = page_bytes
        self.boot: BootId = 0
        self.relay: NodeId | None = None
        self.queue = SourceQueue()
        self.state: NoRequest | AwaitingPage | MergingPage = NoRequest()
        self.timer: Final = ResendTimer()
        self.bytes_max = page_bytes
        self.partitions_max = ASKED_MAX
        self._contact = _Contact.DOWN
        self._failures = 0
        """Number of consecutive requests that timed out or failed."""
        self._new_per_page = 0
        """Estimated number of partitions in the next page that this node does not have yet."""

    @property
    def is_up(self) -> bool:
        """Whether the source is reachable."""
        return self._contact is not _Contact.DOWN

    @property
    def is_linked(self) -> bool:
        """Whether the source is reachable directly, without a relay."""
        return self.is_up and self.relay is None

    @property
    def is_silent(self) -> bool:
        """Whether several consecutive requests have timed out or failed."""
        return self._failures >= SILENT_FAILURES

    @property
    def is_busy(self) -> bool:
        """Whether a page is probably in flight or being merged. A silent source is not busy."""
        return not isinstance(self.state, NoRequest) and not self.is_silent

    def describe(self, now: float) -> dict[str, Field]:
        """Return the state of the exchange, for the rebalancer's snapshot."""
        request = None if isinstance(self.state, NoRequest) else self.state
        state = "merging a page" if isinstance(request, MergingPage) else "awaiting a page"
        if request is None:
            state = "idle" if self.is_up else "unreachable"
        return {
            "state": state,
            "asked_s": now - request.asked_at if request else None,
            "failures": self._failures,
            "withheld": len(self.queue.withheld),
            "relay": self.relay,
        }

    def about_to_send(self, here: Container[int]) -> list[int]:
        """Return the partitions whose records will probably come from this source next.

        Args:
            here: the partitions that this node already has, for which little will be sent.
        """
        if self._failures or self._contact is _Contact.DOWN:
            return []  # this source may never resume, so the others must not wait for it
        cursor = self.queue.resume_at
        partitions = [] if cursor is None else [cursor.partition]
        if not isinstance(self.state, NoRequest):
            new = (each for each in self.state.request.partitions if each not in here)
            partitions.extend(islice(new, self._new_per_page))
        return partitions

    # ------------------------------------------------------------------ external events

    def start_over(self) -> None:
        """Drop the queue, the open request and any pause, so that pulling starts from scratch."""
        self.queue = SourceQueue()
        self.state = NoRequest()
        self.timer.due_at = 0.0
        self._failures = 0

    def on_up(self, now: float, relay: NodeId | None = None) -> None:
        """Note a new connection or relay, and allow a request immediately."""
        self.relay = relay
        self._contact = _Contact.UNPROVEN
        self._failures = 0
        self.timer.due_at = now
        self._drop_unanswered()

    def on_progress(self, now: float) -> None:
        """Postpone the resend of the open request, because its page may be arriving."""
        if isinstance(self.state, AwaitingPage):
            self.timer.note_progress(now)

    def on_down(self) -> None:
        """Note that the source is unreachable."""
        self.relay = None
        self._contact = _Contact.DOWN
        self._drop_unanswered()

    def _drop_unanswered(self) -> None:
        """Abandon a request whose connection is gone. A page that has arrived is still merged."""
        if isinstance(self.state, AwaitingPage):
            self.state = NoRequest()

    def on_restart(self, boot: BootId) -> None:
        """Record the source's new boot, which cannot resume a partially sent partition."""
        assert boot > self.boot, "the boots of a node only rise"
        self.boot = boot
        self.queue.drop_cursor()

    # ------------------------------------------------------------------ request lifecycle

    def rest_until(self, due_at: float) -> None:
        """Drop any open request, and delay the next request until `due_at`."""
        self.state = NoRequest()
        self.timer.due_at = due_at

    def ask(self, request: TransferRead, now: float) -> None:
        """Record a new request, and schedule its resend."""
        assert isinstance(self.state, NoRequest), "a source has one request at a time"
        assert request.partitions, "a source is asked only if it has something to send"
        self.state = AwaitingPage(request, now)
        self._schedule_resend(now)

    def resend(self, now: float) -> TransferRead:
        """Count the open request as unanswered, and return it for resending."""
        assert isinstance(self.state, AwaitingPage), "only an unanswered request is sent again"
        self._failures += 1
        if self._contact is _Contact.PROVEN:
            # The connection worked before, so the page may be too large for it.
            self.bytes_max = max(PAGE_BYTES_MIN, self.bytes_max // 2)
        bytes_max = min(self.bytes_max, self.state.request.bytes_max)  # it may be throttled
        request = attrs.evolve(self.state.request, bytes_max=bytes_max)
        self.state = AwaitingPage(request, self.state.asked_at)
        self._schedule_resend(now)
        return request

    def _schedule_resend(self, now: float) -> None:
        assert self.is_up, "only a reachable source is asked"
        backoff = SILENT if self._contact is _Contact.PROVEN else GREETING
        self.timer.due_at = now + backoff.pause_s(self._failures)
        # Allow for two maximum-size values: one that ends the page, and one queued ahead of it.
        self.timer.allow(now, self.bytes_max + 2 * self._value_max)

    def match_reply(self, reply: TransferReply) -> TransferRead | None:
        """Return the open request that a reply answers, and mark the source as responsive.

        Returns:
            The request, or None if the reply is late, a duplicate or from an earlier boot.
        """
        if not isinstance(self.state, AwaitingPage):
            return None
        if reply.request_id != self.state.request.request_id or reply.boot < self.boot:
            return None
        assert self.is_up, "the request of an unreachable source was dropped"
        self._contact = _Contact.PROVEN
        return self.state.request

    def accept(self, page: TransferReply) -> None:
        """Keep the page for the open request until it is merged."""
        assert isinstance(self.state, AwaitingPage), "a page answers an open request"
        self.state = MergingPage(self.state.request, self.state.asked_at, page)

    def fail(self, now: float) -> None:
        """End a failed request, and back off exponentially."""
        self.rest_until(now + REFUSED.pause_s(self._failures))
        self._failures += 1

    def finish(self, next_at: float) -> None:
        """End a request whose page was merged, and adjust the size of the next request."""
        assert isinstance(self.state, MergingPage), "only a page that has arrived is merged"
        page = self.state.page
        self.bytes_max = min(2 * self.bytes_max, self._page_bytes)
        self.partitions_max = partitions_after(page)
        if page.keys:
            # A root of 0 means that the local digest is unknown.
            known = sum(root != 0 for root in self.state.request.roots[: page.done])
            # A page may also cover a partial partition at each end.
            self._new_per_page = len(self.state.request.partitions[: page.done]) - known + 2
        self._failures = 0
        self.rest_until(next_at)


def partitions_after(page: TransferReply) -> int:
    """Return how many partitions to request next: a multiple of what this page completed."""
    return min(ASKED_MAX, max(ASKED_MIN, ASKED_PER_DONE * page.done))
