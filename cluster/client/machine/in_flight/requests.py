"""Indexes requests in flight by id, and operations and retries by time.

* `Requests` holds the parts that have been sent or are waiting in a link's outbox. A part stays
  until it is answered, replaced or abandoned, and keeps its id so that its node recognises a retry.
  Small parts are bundled when they are sent.
* `Deadlines` orders operations by deadline. Nearly all complete long before it, so a new one is
  only appended to a list, and those still open at the next check move to a heap. Completed ones are
  swept out, so neither grows much beyond twice the number of operations in flight.
* `DelayedRetries` holds refused requests until their retry is due.

This module does not decide which node is asked, or what an answer means.
"""

import heapq
import random
from collections.abc import Callable, Iterator, Sequence
from itertools import count
from math import inf
from typing import Final, NamedTuple, TypeAlias

from cluster.client.machine.in_flight.bundles import Bundles
from cluster.client.machine.links import ClientLink, LinkState
from cluster.client.machine.operation import BatchOperation, NodePart, Request
from cluster.client.machine.output import Actions
from cluster.core.backoff import RetryDelays
from cluster.core.messages.operations import Atomic, Delete, Expire, Touch, Write, chain_of
from cluster.core.telemetry.calls import NO_WAIT
from cluster.core.types import Level
from cluster.wire.control import ControlRequest

GATHERED_FROM: Final = 3
"""While a node owes this many answers, new requests at LINEARIZABLE wait for its next answer."""

WAITING_MAX: Final = 32
TOGETHER_MAX: Final = 64
"""Requests at LINEARIZABLE stop waiting once the outbox has `WAITING_MAX`, and a frame carries at
most `TOGETHER_MAX` of them. This pipelines the work: otherwise either the node or the client would
always be idle.
"""

SWEEP_SLACK: Final = 16
"""A list is swept once it exceeds twice the open operations by this many. The number is small, so
that the memory of completed operations is reused while it is still in the CPU cache.
"""

RETRY_BACKOFF_FIRST_S: Final = 0.02
RETRY_BACKOFF_MAX_S: Final = 1.0

_WRITES: Final = (Write, Delete, Atomic, Touch, Expire)


Piece: TypeAlias = tuple[BatchOperation, Sequence[int]]
"""An operation and the indices of some of its keys."""
Delayed: TypeAlias = Piece | list[NodePart]
"""A delayed retry: either keys for any node, or parts to resend to the same node."""


class _Timed[T](NamedTuple):
    """A heap entry. `arrival` breaks ties between equal times."""

    at: float
    arrival: int
    item: T


class Requests:
    """All parts in flight.

    Args:
        actions: receives the addresses of links that need flushing.
        session_id: this client's session id.
    """

    def __init__(self, actions: Actions, session_id: int) -> None:
        self.bundles: Final = Bundles(self.new_id)
        self.session_id = session_id
        self.last_id = 0
        """The last request id that was issued, or 0 before the first."""
        self._actions = actions
        self._parts: dict[int, NodePart] = {}
        """The parts by request id. Ids are added only once, so they are in ascending order."""

    @property
    def is_empty(self) -> bool:
        """Whether no part is in flight."""
        return not self._parts

    def __contains__(self, part: NodePart) -> bool:
        return part.request_id in self._parts

    def add(
        self,
        operation: BatchOperation,
        indices: Sequence[int] | None,
        link: ClientLink,
        tried: tuple[int, ...],
    ) -> None:
        """Queue a request to a node for some of an operation's keys, or for all if None."""
        self.last_id = request_id = self.last_id + 1
        message = operation.request(request_id, indices)
        part = self._parts[request_id] = NodePart(
            request_id, operation, indices, message, link, tried
        )
        operation.request_ids += (request_id,)
        self.put(part)

    def put(self, part: NodePart) -> None:
        """Put a part into its link's outbox, to be sent at once or after the next answer.

        At LINEARIZABLE each key has one coordinator. If callers use many keys, each answer triggers
        requests to all nodes, so without waiting, most frames would carry only one or two requests.
        """
        link = part.link
        link.outbox.append(part.request_id)
        if link.gathering:
            return
        can_wait = part.operation.level is Level.LINEARIZABLE and len(link.outbox) < WAITING_MAX
        if not (can_wait and link.outstanding >= GATHERED_FROM) or link.is_late:
            self.send_now(link)

    def has_unsent_write(self, link: ClientLink) -> bool:
        """Whether the outbox has a write that was never sent, and so can still move elsewhere."""
        parts = (self._parts[each] for each in link.outbox if each in self._parts)
        return any(
            not (part.sent or part.operation.moves_freely or type(part.message) is ControlRequest)
            for part in parts
        )

    def send_now(self, link: ClientLink) -> None:
        """Tell the driver to send the outbox of a link now."""
        if not link.gathering and not link.writing:
            link.gathering = self._actions.dirty = True
            self._actions.flushes.append(link.address)

    def fetch(self, link: ClientLink, now: float) -> list[Request]:
        """Take the requests from a link's outbox, to be sent now."""
        known = self._parts
        parts = [known[request_id] for request_id in link.outbox if request_id in known]
        link.outbox = []
        if not parts:
            return []
        if len(parts) > TOGETHER_MAX and parts[0].operation.level is Level.LINEARIZABLE:
            link.outbox = [part.request_id for part in parts[TOGETHER_MAX:]]
            del parts[TOGETHER_MAX:]
        for part in parts:
            part.sent = part.on_wire = True
        link.outstanding += len(parts)
        if now < link.unanswered_since:  # noqa: PLR1730 - a call of `min` takes longer
            link.unanswered_since = now
        if len(parts) == 1 and not parts[0].bundle_id:
            requests = [parts[0].message]
        else:
            requests = self.bundles.pack(parts, now, link.bundle_bytes_max)
        link.unsettled += len(requests)
        for request in requests:
            if isinstance(request, _WRITES):
                request.wall_deadline_ms = link.wall_ms_at(request.deadline)
            chain = chain_of(self.session_id, request.request_id)
            bundle = self.bundles.find(request.request_id)
            steps = [(now, "attempt", type(request).__name__, link.node_id, chain, NO_WAIT)]
            for part in bundle.members if bundle else (known[request.request_id],):
                part.steps = steps
                part.operation.steps += (steps,)
            if not bundle and not part.operation.chain:
                part.operation.chain = chain
        return requests

    def note_answer(self, request_id: int, name: str, now: float) -> None:
        """Record how a request ended, for the call log."""
        bundle = self.bundles.find(request_id)
        part = bundle.members[0] if bundle else self._parts.get(request_id)
        if part is not None and part.steps is not None and len(part.steps) == 1:
            _, _, _, node, chain, _ = part.steps[0]
            part.steps.append((now, "answer", name, node, chain, NO_WAIT))

    def take_back(self, part: NodePart) -> None:
        """Mark a part as no longer sent, although it was not answered."""
        if part.on_wire:
            part.on_wire = False
            part.link.outstanding -= 1

    def take_apart(self, parts: Sequence[NodePart]) -> None:
        """Resend the parts of a bundle individually. The bundle must not have been executed.

        The node has never seen the parts' own ids, so they are safe to use.
        """
        for part in [part for part in parts if part in self]:
            if part.bundle_id:
                self.bundles.remove(part)
            self.take_back(part)
            part.operation.alone = True
            part.sent = False
            part.repeat_until = None
            self.put(part)

    def answered(self, request_id: int) -> NodePart | None:
        """Remove and return the part with this id, or None if no caller is waiting for it."""
        part = self._parts.pop(request_id, None)
        if part is not None:
            if part.bundle_id:
                self.bundles.remove(part)
            if part.on_wire:
                part.on_wire = False
                part.link.outstanding -= 1
        return part

    def waiting_for(self, request_id: int) -> list[NodePart]:
        """Return a list with the part that has this id; empty if no caller is waiting for it."""
        part = self._parts.get(request_id)
        return [] if part is None else [part]

    def parts_of(self, request_id: int) -> list[NodePart]:
        """Return the parts of a request or bundle for which callers still wait."""
        bundle = self.bundles.find(request_id)
        if bundle is None:
            return self.waiting_for(request_id)
        return [part for part in bundle.members if part in self]

    def on_wire(self) -> list[NodePart]:
        """Return the parts that were sent on open connections, and wait for their answers."""
        return [part for part in self._parts.values() if part.on_wire]

    def keys_of(self, request_id: int) -> Sequence[bytes]:
        """Return the keys of a request or bundle; empty if no caller is waiting for it."""
        bundle, part = self.bundles.find(request_id), self._parts.get(request_id)
        if bundle is not None:
            return bundle.keys
        return [] if part is None else getattr(part.message, "keys", [])

    def of_link(self, link: ClientLink) -> list[NodePart]:
        """Return all parts that are assigned to this link."""
        return [part for part in self._parts.values() if part.link is link]

    def stranded(self, node_id: str) -> list[NodePart]:
        """Return the parts that a node may have executed before their connection broke."""
        links = ((part, part.link) for part in self._parts.values())
        return [
            part for part, link in links if link.node_id == node_id and link.state is LinkState.DOWN
        ]

    def stranded_at(self, address: str) -> list[NodePart]:
        """Like `stranded`, but identify the node by its address."""
        links = ((part, part.link) for part in self._parts.values())
        return [
            part for part, link in links if link.address == address and link.state is LinkState.DOWN
        ]

    def settled_below(self) -> int:
        """Return the lowest id that may still be sent or resent."""
        return next(iter(self._parts), self.last_id + 1)

    def new_id(self) -> int:
        """Allocate a request id."""
        self.last_id += 1
        return self.last_id


class Deadlines:
    """The operations in flight by deadline.

    Args:
        on_wake: called with a new deadline if it is the earliest.
    """

    __slots__ = ("_fresh", "_heap", "_numbers", "_on_wake", "at")

    def __init__(self, on_wake: Callable[[float], None]) -> None:
        self._on_wake = on_wake
        self.at = inf
        """The earliest deadline, or a time before it."""
        self._fresh: list[BatchOperation] = []
        """The operations added since the last check, in order of arrival."""
        self._heap: list[_Timed[BatchOperation]] = []
        self._numbers = count()

    def __len__(self) -> int:
        return len(self._fresh) + len(self._heap)

    def add(self, operation: BatchOperation, active: int) -> None:
        """Add an operation; `active` is the number of operations in flight."""
        fresh = self._fresh
        fresh.append(operation)
        if len(fresh) > 2 * active + SWEEP_SLACK:
            self._fresh = [operation for operation in fresh if not operation.done]
        if operation.deadline < self.at:
            self.at = operation.deadline
            self._on_wake(operation.deadline)

    def due(self, now: float, active: int) -> list[BatchOperation]:
        """Remove and return the operations whose deadline has passed, the earliest first."""
        heap = self._heap
        if len(heap) > 2 * active + SWEEP_SLACK:
            heap = self._heap = [entry for entry in heap if not entry.item.done]
            heapq.heapify(heap)
        for operation in self._fresh:
            if not operation.done:
                heapq.heappush(heap, _Timed(operation.deadline, next(self._numbers), operation))
        self._fresh = []
        due = []
        while heap and (heap[0].item.done or heap[0].at <= now):
            operation = heapq.heappop(heap).item
            if not operation.done:
                due.append(operation)
        self.at = heap[0].at if heap else inf
        return due

    def in_order(self) -> list[BatchOperation]:
        """Return all open operations, in the order of their arrival."""
        known = [entry.item for entry in sorted(self._heap, key=lambda entry: entry.arrival)]
        return [operation for operation in (*known, *self._fresh) if not operation.done]


class DelayedRetries[T]:
    """A heap of items, ordered by the time at which they are due.

    Args:
        rng: the source of jitter for the backoff.
        on_wake: called with the due time of each new item.
    """

    def __init__(self, rng: random.Random, on_wake: Callable[[float], None]) -> None:
        self._rng = rng
        self._on_wake = on_wake
        self._numbers = count()
        self._heap: list[_Timed[T]] = []
        self.at = inf
        """When the next item is due."""

    def pause_of(self, operation: BatchOperation) -> float:
        """Return an operation's next backoff in seconds, which grows with each refusal."""
        if operation.backoff is None:
            operation.backoff = RetryDelays(RETRY_BACKOFF_FIRST_S, RETRY_BACKOFF_MAX_S, self._rng)
        return operation.backoff.next_delay()

    def put(self, at: float, what: T) -> None:
        """Schedule an item for the given time."""
        heapq.heappush(self._heap, _Timed(at, next(self._numbers), what))
        self.at = self._heap[0].at
        self._on_wake(at)

    def due(self, now: float) -> Iterator[T]:
        """Remove and return the items that are due, the earliest first."""
        while self._heap and self._heap[0].at <= now:
            due = heapq.heappop(self._heap).item
            self.at = self._heap[0].at if self._heap else inf
            yield due
