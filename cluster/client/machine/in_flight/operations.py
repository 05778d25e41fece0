"""Applies calls, refusals, connection changes and timers to the operations in flight.

An operation is in flight until every key has its outcome. Outside the direct path, each of its keys
is in exactly one place at any time:

* unchecked: the next `tick` decides whether it is sent (`fail_fast`, `budget`),
* waiting for any node to be connected (`placement`),
* in a part that waits in a link's outbox or was sent (`requests`, `inquiries`),
* stranded: sent, but the connection to that node broke (`resends`),
* put off: refused, paused or hopeless, to be tried later (`retries`, `fail_fast`).

The exception is a hedged read, which is at both a late node and another node. The first successful
answer counts, and a refusal counts only if it is the last answer. A control request that changes
nothing and names no node is treated as a read.
"""

import random
from collections.abc import Iterator, Sequence
from typing import Final

from cluster.client.machine.health import ResponseTimes
from cluster.client.machine.in_flight.budget import RetryBudget
from cluster.client.machine.in_flight.explain import (
    no_answer,
    no_budget,
    nowhere_to_ask,
    refused_repeat,
)
from cluster.client.machine.in_flight.fail_fast import FailFast
from cluster.client.machine.in_flight.inquiries import Inquiries
from cluster.client.machine.in_flight.open_operations import OpenOperations
from cluster.client.machine.in_flight.placement import KeyPlacement
from cluster.client.machine.in_flight.refusals import RefusedKey
from cluster.client.machine.in_flight.requests import Delayed, DelayedRetries, Requests
from cluster.client.machine.in_flight.resends import WriteResends
from cluster.client.machine.in_flight.retries import KeyRetries, OverloadPause
from cluster.client.machine.links import ClientLink, Links
from cluster.client.machine.operation import OPEN, BatchOperation, ControlOperation, NodePart
from cluster.client.machine.output import AT_ONCE, Actions
from cluster.client.machine.routing import Router
from cluster.client.machine.seen_stamps import SeenStamps
from cluster.core.messages.operations import FailureCode, Refused
from cluster.core.telemetry.calls import NO_CHAIN, NO_NODE
from cluster.core.types import Level
from cluster.errors import ClusterError

IN_FLIGHT_MAX: Final = 10_000

_OWNERS_MISSING: Final = (FailureCode.TIMEOUT, FailureCode.UNAVAILABLE)


class OperationsInFlight:
    """The operations in flight.

    Args:
        session: the stamps that this session has seen.
        router: decides which node to ask.
        links: the connections.
        times: provides the usual response time.
        rng: the source of jitter for retries.
        now: seconds on the client's clock.
        actions: receives completed operations and the time of the next `tick`.
        in_flight_max: maximum number of operations in flight.
        session_id: this client's session id.
    """

    def __init__(
        self,
        session: SeenStamps,
        router: Router,
        links: Links,
        times: ResponseTimes,
        rng: random.Random,
        now: float,
        actions: Actions,
        in_flight_max: int,
        session_id: int,
    ) -> None:
        self._router: Final = router
        self._links: Final = links
        self._delayed: Final[DelayedRetries[Delayed]] = DelayedRetries(rng, actions.wake_by)
        self._unchecked: list[BatchOperation] = []
        """Background retries, and operations submitted during a silence or an overload pause."""
        self.wake_by: Final = actions.wake_by
        self.budget: Final = RetryBudget(now)
        self.requests: Final = Requests(actions, session_id)
        self.open: Final = OpenOperations(session, self.requests, actions, in_flight_max)
        self.placement: Final = KeyPlacement(router, links, self.requests, self.open)
        self.fail_fast: Final = FailFast(router, links, times)
        self.resends: Final = WriteResends(self.open, self.requests, self._delayed)
        self.inquiries: Final = Inquiries(
            links, self.requests, self.resends, times, self.budget, now
        )
        self.pause: Final = OverloadPause(links, self.open, rng)
        self.retries: Final = KeyRetries(
            self.placement,
            self.open,
            self.requests,
            self._delayed,
            self.budget,
            router.coordinators,
        )

    # ---------------------------------------------------------------- callers

    @property
    def needs_session(self) -> bool:
        """Whether an open request or a tried stamp depends on the current session id."""
        return not self.requests.is_empty or any(each.tried for each in self.open.in_order())

    def submit(self, operation: BatchOperation) -> None:
        """Start an operation through a coordinator."""
        if not self.open.admit(operation):
            return
        keys = operation.keys
        if operation.meets_others:
            self._router.coordinators.share(keys)
        needs_check = self.fail_fast.is_alert or self.pause.is_on or operation.is_retry
        if needs_check and not self._links.all_away:
            self._unchecked.append(operation)
            self.wake_by(AT_ONCE)  # The check needs the time, which only `tick` gets.
            return
        if len(keys) == 1 and type(operation) is not ControlOperation:
            link = self._router.one(keys[0], operation.level)
            if link is not None:
                self.requests.add(operation, None, link, ())
                return
        self.placement.place(operation, range(len(keys)))

    def take_over(self, operation: BatchOperation, indices: Sequence[int]) -> None:
        """Send keys from the direct path to a coordinator."""
        operation.alone = bool(operation.tried)  # A bundle cannot carry the tried stamps.
        self.placement.place(operation, indices)

    def take_over_later(
        self, operation: BatchOperation, indices: Sequence[int], overload: Refused, now: float
    ) -> None:
        """Like `take_over`, but after an overload backoff. Without retry budget, the keys fail."""
        operation.alone = bool(operation.tried)  # A bundle cannot carry the tried stamps.
        self.retries.overloaded(operation, indices, overload, now)

    def close(self, reason: str) -> None:
        """Fail everything in flight."""
        for operation in self.open.in_order():
            self._give_up(operation, reason)

    def give_up_writes(self, reason: str) -> None:
        """Fail everything in flight except reads, which another session can repeat."""
        for operation in self.open.in_order():
            if not operation.moves_freely:
                self._give_up(operation, reason)

    # ---------------------------------------------------------------- nodes

    def refused(self, part: NodePart, refusals: list[RefusedKey], now: float) -> None:
        """Retry or fail the keys of a request that a node has refused."""
        if any(refusal.code in _OWNERS_MISSING for refusal in refusals):
            part.link.failed_at = now
        self.retries.refused(part, refusals, now)

    def connected(self, link: ClientLink, now: float) -> None:
        """Handle a new connection: resend what the node may have, then send waiting keys."""
        self.resends.resume(link, now)
        self.placement.place_waiting()

    def disconnected(self, link: ClientLink, now: float) -> None:
        """Handle the end of a connection: its reads and unsent requests go to other nodes.

        Writes that the node may have executed are stranded until it is connected again.
        """
        for part in self.requests.of_link(link):
            operation = part.operation
            self.requests.note_answer(part.request_id, "lost", now)
            part.on_wire = False
            part.put_off = False
            if part.sent:
                if not operation.moves_freely:
                    continue
                operation.silent_node = link.node_id
            # If all remaining nodes have already refused these keys, allow asking them again.
            has_untried = self.placement.has_untried_node(part.tried)
            self.placement.replace(part, part.tried if has_untried else ())
        second_link = self._links.up.get(link.node_id)
        if second_link is not None:
            self.resends.resume(second_link, now)

    def shut_out(self, address: str, reason: str) -> None:
        """Fail the stranded requests of a node that no longer accepts this client."""
        for part in self.requests.stranded_at(address):
            self.open.fail_part(part, no_answer(part, "this client was shut out", reason))

    def left_unread(self, link: ClientLink, said: str) -> None:
        """Move the unread requests of a node that is shutting down cleanly to other nodes.

        This includes writes. Only resends fail with an unknown outcome, because their first copy
        may have been executed.
        """
        for part in self.requests.of_link(link):
            if part.repeat_until is None:
                self.retries.move_unread(part)
            else:
                self.open.fail_part(part, refused_repeat(part, said))

    def hedge(self, link: ClientLink, now: float) -> None:
        """Hedge a late node's reads, and move its unsent requests to other nodes.

        Hedging uses the retry budget, except after a stale answer, when the read would try the next
        owner anyway. The late node keeps its reads: it may only be slow, and others may refuse.
        """
        for part, tried in self._movable(link):
            operation = part.operation
            if not part.sent:
                _note_wait(operation, [link.node_id], min(now, link.unanswered_since), now)
            if not (part.sent and operation.moves_freely):
                continue
            if operation.is_searching(part.all_indices()) or self.budget.take(now):
                operation.silent_node = link.node_id
                self.placement.duplicate(part, tried)
        self.move_unsent(link)

    def bypass(self, link: ClientLink, now: float) -> None:
        """Ask other nodes for the requests that may be queued behind a large frame.

        The client cannot tell which read that frame answers. So it hedges a read only after half of
        its time has passed, and never if it is the only request on the connection.
        """
        for part, tried in self._movable(link):
            operation = part.operation
            is_urgent = now >= (link.unanswered_since + operation.deadline) / 2
            may_be_queued = part.sent and operation.moves_freely and link.outstanding > 1
            if may_be_queued and is_urgent and self.budget.take(now):
                self.placement.duplicate(part, tried)
        self.move_unsent(link)

    def move_unsent(self, link: ClientLink) -> None:
        """Move a node's unsent requests to other nodes where possible."""
        for part, tried in self._movable(link):
            if not part.sent and not self._is_bound_to(part.operation, link, tried):
                self.placement.replace(part, tried)
        if link.outbox:  # these requests cannot move, and must not wait for a late answer
            self.requests.send_now(link)

    def _movable(self, link: ClientLink) -> Iterator[tuple[NodePart, tuple[int, ...]]]:
        """Yield each part of a link that another node could take, with the boot ids tried."""
        for part in self.requests.of_link(link):
            tried = (*part.tried, link.boot)
            indices = part.all_indices()
            if not part.elsewhere and self.placement.can_move(part.operation, indices, tried):
                yield part, tried

    def _is_bound_to(
        self, operation: BatchOperation, link: ClientLink, tried: Sequence[int]
    ) -> bool:
        """Whether even an unsent request has to stay with a late node.

        A write cannot move once it is sent, so it waits here if all other nodes rank worse.
        """
        coordinators = self._router.coordinators
        if operation.level is Level.LINEARIZABLE:
            if coordinators.is_steady(link):
                return True  # A second coordinator would compete with this one for the register.
            if coordinators.has_steady(tried):
                return False
        if operation.moves_freely:
            return False
        return type(operation) is ControlOperation or self.placement.outranks_untried(link, tried)

    # ---------------------------------------------------------------- time

    def tick(self, now: float) -> float:
        """Start, retry or time out the operations that are due, and return the next tick's time."""
        if self.pause.is_on:
            for operation, indices in self.pause.release(now):
                self._place_unless_hopeless(operation, indices, now)
        unchecked = self._unchecked
        self._unchecked = []
        for operation in unchecked:
            self._check_and_start(operation, now)
        if now >= self._delayed.at:
            self._send_delayed(now)
        if now >= self.open.check_at:
            for operation in self.open.take_overdue(now):
                self._note_timeout(operation, now)
                self._give_up(operation, "the deadline passed")
            self.placement.sweep()
        self.inquiries.tick(now)
        return min(self.open.check_at, self._delayed.at, self.inquiries.at, self.pause.due_at)

    def _note_timeout(self, operation: BatchOperation, now: float) -> None:
        """Set `failed_at` on the links where this operation has timed out."""
        for request_id in operation.request_ids:
            for part in self.requests.waiting_for(request_id):
                if part.sent:
                    part.link.failed_at = now

    def _check_and_start(self, operation: BatchOperation, now: float) -> None:
        """Send a new operation, unless it lacks retry budget or has to wait."""
        indices = range(len(operation.keys))
        if operation.is_retry and not operation.done and not self.budget.take(now):
            self.open.fail_keys(operation, indices, no_budget())
        elif self.pause.hold(operation, indices):
            return
        elif self.fail_fast.hopeless_keys(operation, indices, now):
            check_again_at = self.fail_fast.begin_last_chance(now)
            # A node that is merely late may itself be waiting for an unreachable one.
            awaited = self._links.unreached() or self.fail_fast.missing_nodes()
            _note_wait(operation, sorted(awaited), now, check_again_at)
            self._delayed.put(check_again_at, (operation, indices))
        else:
            self.placement.place(operation, indices)

    def _send_delayed(self, now: float) -> None:
        """Send the resends and retries whose delay has ended."""
        for due in self._delayed.due(now):
            if isinstance(due, list):
                self.resends.end_pause(due)
            elif not self.pause.hold(*due):
                self._place_unless_hopeless(*due, now)

    def _place_unless_hopeless(
        self, operation: BatchOperation, indices: Sequence[int], now: float
    ) -> None:
        """Fail the keys whose owners have been silent for too long, and send the others."""
        hopeless = self.fail_fast.hopeless_keys(operation, indices, now)
        others = sorted(set(indices).difference(hopeless)) if hopeless else indices
        if others:
            self.placement.place(operation, others)
        if hopeless and not operation.done:
            self.open.fail_keys(operation, hopeless, self.fail_fast.error(operation, hopeless, now))

    # ---------------------------------------------------------------- giving up

    def _give_up(self, operation: BatchOperation, why: str) -> None:
        """Fail all keys without an outcome; the error says whether they may have been written."""
        for request_id in operation.request_ids:
            part = self.requests.answered(request_id)
            if part is not None and part.sent:
                missing = self.fail_fast.missing_owners(part)
                timeout = no_answer(part, why, self._links.failures(), missing)
                operation.set_same_outcome(part.all_indices(), timeout)
        self._fail_unsent_keys(operation, why)
        self.open.complete_if_ready(operation)

    def _fail_unsent_keys(self, operation: BatchOperation, why: str) -> None:
        """Fail the remaining open keys, which no coordinator is working on."""
        # An owner may have stored the keys that the direct path has tried, so their error differs.
        by_was_tried: dict[bool, list[int]] = {}
        for index, outcome in enumerate(operation.outcomes):
            if outcome is OPEN:
                by_was_tried.setdefault(index in operation.tried, []).append(index)
        for indices in by_was_tried.values():
            missing = self.fail_fast.missing_nodes()
            error = nowhere_to_ask(operation, indices, why, self._links.failures(), missing)
            operation.set_same_outcome(indices, error)

    # ---------------------------------------------------------------- for the core

    @property
    def active(self) -> int:
        """The number of operations in flight."""
        return self.open.count

    @property
    def moved(self) -> int:
        """The number of refused or unread keys that were moved to another node."""
        return self.retries.moved

    @property
    def put_off(self) -> int:
        """The number of refused keys that were scheduled for a later retry."""
        return self.retries.put_off

    @property
    def resent(self) -> int:
        """The number of writes that were sent again to the same node."""
        return self.resends.count

    @property
    def request_bytes_max(self) -> int:
        """Maximum size of the keys and values in one request."""
        return self.placement.request_bytes_max

    @request_bytes_max.setter
    def request_bytes_max(self, value: int) -> None:
        self.placement.request_bytes_max = value

    @property
    def absent(self) -> frozenset[str]:
        """The nodes that get no new requests."""
        return self.placement.absent

    @absent.setter
    def absent(self, value: frozenset[str]) -> None:
        self.placement.absent = value

    def forget(self, operation: BatchOperation) -> None:
        """Drop an operation whose caller has stopped waiting."""
        self.open.forget(operation)

    def fail(self, part: NodePart, error: ClusterError) -> None:
        """Fail the keys of a request."""
        self.open.fail_part(part, error)

    def place_waiting(self) -> None:
        """Try again to send the keys that wait for a node."""
        self.placement.place_waiting()


def _note_wait(operation: BatchOperation, nodes: Sequence[str], since: float, until: float) -> None:
    """Record in the call's trace that it was held back waiting for these nodes."""
    if operation.origin is not None:
        _, started, *_ = operation.origin
        what = f"a response from {', '.join(nodes) or 'any node'}"
        operation.steps += (
            [(until, "wait", what, NO_NODE, NO_CHAIN, until - max(since, started))],
        )
