"""Callers' operations, and the parts of them that go to individual nodes.

A `BatchOperation` is one user call: a batch of keys with one level, one deadline and an outcome per
key. It is sent in one or more parts (`NodePart`), each a request to one node.

These classes only hold data and build wire messages. `in_flight.operations` decides which node is
asked, and `in_flight.answers` what an answer means.
"""

import enum
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Any, ClassVar, Final

import attrs

from cluster.core.backoff import RetryDelays
from cluster.core.messages.leases import KeepLease
from cluster.core.messages.operations import (
    NO_TTL,
    Atomic,
    AtomicKind,
    ClientRequest,
    Delete,
    Expire,
    Poll,
    PollReply,
    Read,
    Touch,
    Write,
)
from cluster.core.storage.clock import STAMP_BYTES
from cluster.core.telemetry.calls import Step
from cluster.core.types import NO_STAMP, Level, Stamp
from cluster.errors import ClusterError, Unavailable
from cluster.wire.control import ControlRequest

if TYPE_CHECKING:  # programs that only import the client need no links
    from cluster.client.machine.links import ClientLink

Request = ClientRequest | ControlRequest


QUESTIONS: Final = frozenset((
    "actor", "actors", "busiest_clients", "channels", "clients", "config", "databases", "events",
    "evictions", "hints", "hints_drained", "hot_keys", "incidents", "key_counts", "keys",
    "large_keys",
    "large_writes", "latency", "members", "merkle", "overview", "partitions", "plan", "queues",
    "record", "report", "ring", "sequence", "slow_requests", "stats", "status", "story", "trace",
))  # fmt: skip
"""The control topics that change nothing."""


class _Mark(enum.Enum):
    OPEN = enum.auto()


OPEN: Final = _Mark.OPEN
"""Placeholder for a key that has no outcome yet."""


@attrs.define(eq=False)
class BatchOperation:
    """A batch of keys, each of which gets an outcome.

    An outcome is the result for this kind of operation (a record or None, a stamp, a body) or a
    `ClusterError`.
    """

    meets_others: ClassVar[bool] = False
    """Whether this kind of operation is meant for keys that other clients also change."""

    level: Level
    deadline: float
    """Seconds on the client's clock."""
    keys: list[bytes]
    outcomes: list[Any] = attrs.field(init=False)
    open: int = attrs.field(init=False)
    """The number of keys without an outcome."""
    request_ids: tuple[int, ...] = attrs.field(init=False, default=())
    """The ids of all its requests so far."""
    backoff: RetryDelays | None = attrs.field(init=False, default=None)
    """The delays between its retries, or None until the first one is needed."""
    silent_node: str = attrs.field(init=False, default="")
    """A node that did not answer a part of it, to be named in the error after a timeout."""
    asked: int = attrs.field(init=False, default=0)
    answered: int = attrs.field(init=False, default=0)
    epoch: int = attrs.field(init=False, default=0)
    done: bool = attrs.field(init=False, default=False)
    """Whether every key has its outcome, or the caller has stopped waiting."""
    marks: Sequence[bytes] = attrs.field(init=False, default=())
    """At level ONE, each key's session mark when the operation began; see `SeenStamps`."""
    has_stale_answer: bool = attrs.field(init=False, default=False)
    """Whether an owner has returned a record that is stale according to `marks`."""
    at_quorum: frozenset[int] = attrs.field(init=False, default=frozenset())
    """Indices of the keys that are retried at QUORUM after stale answers; see `KeyPlacement`."""
    tried: dict[int, bytes] = attrs.field(init=False, factory=dict)
    """Maps a key's index to the stamps that the direct path has tried, concatenated oldest first.
    An owner may have stored one of them, so they are passed to the coordinator that takes over.
    """
    alone: bool = attrs.field(init=False, default=False)
    """Whether its requests are no longer bundled with others."""
    is_retry: bool = attrs.field(init=False, default=False)
    """Whether it repeats a failed operation in the background, and so needs retry budget."""
    trace: bytes = attrs.field(init=False, default=b"")
    """The caller's trace context, which is sent with its requests; empty if it is not traced."""
    origin: tuple[str, float, Any, Any] | None = attrs.field(init=False, default=None)
    """The name, start time, enclosing call and span. `call_log` clears this at the end."""
    steps: tuple[list[Step], ...] = attrs.field(init=False, default=())
    """The attempts and answers of each request that carried any of its keys."""
    chain: int = attrs.field(init=False, default=0)
    """The chain id of its first request that was not shared with other operations, or 0."""
    error: ClusterError | None = attrs.field(init=False, default=None)
    """The error of one of its keys."""
    waiter: Any = attrs.field(init=False, default=None)
    """The waiting caller, in a form that only the driver knows."""

    def __attrs_post_init__(self) -> None:
        self.open = count = len(self.keys)
        self.outcomes = [OPEN] * count

    @property
    def moves_freely(self) -> bool:
        """Whether another node may be asked while the first one may still execute the request."""
        return False

    def request(self, request_id: int, indices: Sequence[int] | None) -> Request:
        """Build the wire message for some of the keys, or for all if `indices` is None."""
        raise NotImplementedError

    def is_searching(self, indices: Sequence[int]) -> bool:
        """Whether these keys are trying other owners after a stale answer, before using QUORUM."""
        return self.has_stale_answer and not self.at_quorum.issuperset(indices)

    def _level_of(self, indices: Sequence[int] | None) -> Level:
        """Return the level for a request of these keys."""
        first = 0 if indices is None else indices[0]
        return max(self.level, Level.QUORUM) if first in self.at_quorum else self.level

    def try_with(self, stamp: Stamp, indices: Sequence[int]) -> None:
        """Record a stamp with which the direct path is about to write these keys.

        All of the keys must have been tried with the same stamps so far.
        """
        self.tried.update(dict.fromkeys(indices, self._tried_of(indices) + stamp))

    def untry(self, indices: Sequence[int]) -> None:
        """Forget the last stamp of these keys: no owner has stored it."""
        before = self._tried_of(indices)[:-STAMP_BYTES]
        for index in indices:
            if before:
                self.tried[index] = before
            else:
                del self.tried[index]

    def _tried_of(self, indices: Sequence[int] | None) -> bytes:
        """Return the tried stamps for keys that go to a coordinator in one request."""
        first = indices[0] if indices else 0
        return self.tried.get(first, NO_STAMP)

    def set_outcome(self, index: int, outcome: Any) -> None:
        """Give a key its outcome, unless it has one already."""
        if self.outcomes[index] is OPEN:
            self.outcomes[index] = outcome
            self.open -= 1
            if type(outcome) is not bytes and isinstance(outcome, ClusterError):
                self.error = outcome

    def set_same_outcome(self, indices: Sequence[int], outcome: Any) -> None:
        """Give many keys the same outcome."""
        if type(indices) is range and type(outcome) is bytes:  # nearly always all keys are open
            piece, count = slice(indices.start, indices.stop), len(indices)
            if self.outcomes[piece].count(OPEN) == count:
                self.outcomes[piece] = [outcome] * count
                self.open -= count
                return
        for index in indices:
            self.set_outcome(index, outcome)

    def set_outcomes(self, indices: Sequence[int], outcomes: list[Any]) -> None:
        """Set one outcome per key. None of them may be an error."""
        if self.open == len(self.keys) == len(outcomes) == 1:
            self.outcomes = outcomes
            self.open = 0
            return
        if type(indices) is range:  # nearly always all keys are open
            piece, count = slice(indices.start, indices.stop), len(indices)
            if self.outcomes[piece].count(OPEN) == count == len(outcomes):
                self.outcomes[piece] = outcomes
                self.open -= count
                return
        for index, outcome in zip(indices, outcomes, strict=True):
            self.set_outcome(index, outcome)


@attrs.define(eq=False)
class ReadOperation(BatchOperation):
    """Reads keys. The outcome of a key is its record, or None."""

    known: bytes = b""
    """The record that the caller of a single-key read already has, so that nodes need not resend
    its value. The outcome still includes the value.
    """

    @property
    def moves_freely(self) -> bool:
        """Any node may be asked, at any time."""
        return True

    def request(self, request_id: int, indices: Sequence[int] | None) -> Read:
        """Make a `Read`."""
        keys = self.keys if indices is None else rows(self.keys, indices)
        level = self._level_of(indices) if self.at_quorum else self.level
        known = [self.known[:STAMP_BYTES]] if self.known else []
        return Read(request_id, level, self.deadline, keys, self.trace, known)


@attrs.define(eq=False)
class WriteOperation(BatchOperation):
    """Writes keys. The outcome of a key is its new stamp."""

    bodies: list[bytes]
    ttl_ms: int = NO_TTL
    purpose: int = 0

    def request(self, request_id: int, indices: Sequence[int] | None) -> Write:
        """Make a `Write`."""
        keys, bodies = self.keys, self.bodies
        if indices is not None:
            keys, bodies = rows(keys, indices), rows(bodies, indices)
        return Write(
            request_id,
            self.level,
            self.deadline,
            keys,
            bodies,
            self.ttl_ms,
            self.trace,
            self._tried_of(indices) if self.tried else NO_STAMP,
            purpose=self.purpose,
        )


@attrs.define(eq=False)
class DeleteOperation(BatchOperation):
    """Deletes keys. The outcome of a key is the stamp of its tombstone."""

    def request(self, request_id: int, indices: Sequence[int] | None) -> Delete:
        """Make a `Delete`."""
        keys = rows(self.keys, indices)
        tried = self._tried_of(indices)
        return Delete(request_id, self.level, self.deadline, keys, self.trace, tried)


@attrs.define(eq=False)
class TouchOperation(BatchOperation):
    """Extends the TTL of keys. The outcome of a key is its stamp, or empty if it is absent."""

    ttl_ms: int

    def request(self, request_id: int, indices: Sequence[int] | None) -> Touch | Expire:
        """Make a `Touch`."""
        keys = rows(self.keys, indices)
        level = self._level_of(indices)
        return Touch(request_id, level, self.deadline, keys, self.ttl_ms, self.trace)


@attrs.define(eq=False)
class ExpireOperation(TouchOperation):
    """Sets the expiry of keys; a `ttl_ms` of 0 removes it. Outcomes are those of a touch."""

    def request(self, request_id: int, indices: Sequence[int] | None) -> Expire:
        """Make an `Expire`."""
        keys = rows(self.keys, indices)
        level = self._level_of(indices)
        return Expire(request_id, level, self.deadline, keys, self.ttl_ms, self.trace)


@attrs.define(eq=False)
class AtomicOperation(BatchOperation):
    """Reads and writes keys in one atomic step.

    The outcome of a key is a stamp and a record. The stamp is empty if the condition did not hold.

    The record is the current one, if the node returns it; see `AtomicReply`.
    """

    meets_others: ClassVar[bool] = True

    kind: AtomicKind
    bodies: list[bytes] = attrs.field(factory=list)
    conditions: list[bytes] = attrs.field(factory=list)
    ttl_ms: int = NO_TTL
    purpose: int = 0

    def request(self, request_id: int, indices: Sequence[int] | None) -> Atomic:
        """Make an `Atomic`."""
        keys, bodies, conditions = self.keys, self.bodies, self.conditions
        if indices is not None:
            keys = rows(keys, indices)
            bodies = bodies and rows(bodies, indices)
            conditions = conditions and rows(conditions, indices)
        return Atomic(
            request_id, self.level, self.deadline, keys, self.kind, bodies, conditions, self.ttl_ms,
            self.trace, purpose=self.purpose,
        )  # fmt: skip


@attrs.define(eq=False)
class ControlOperation(BatchOperation):
    """A control request, with one pseudo-key. The outcome is the body of the reply."""

    topic: str
    arguments: Mapping[str, str | int | float | bool]
    node: str | None
    """The id or address of the node to ask, or None for any node."""
    relayed_to: str = attrs.field(init=False, default="")
    """The id of `node` if it is not connected, so that another node relays the request."""

    @property
    def moves_freely(self) -> bool:
        """Whether it changes nothing, and any node may answer it."""
        return self.node is None and self.topic in QUESTIONS

    @property
    def awaits_member(self) -> bool:
        """Whether a relayed request failed to reach the node, and is safe to repeat."""
        is_unreached = bool(self.relayed_to) and isinstance(self.outcomes[0], Unavailable)
        return is_unreached and self.topic in QUESTIONS

    def request(self, request_id: int, indices: Sequence[int] | None) -> ControlRequest:
        """Make a `ControlRequest`."""
        del indices
        arguments = dict(self.arguments)
        if self.relayed_to:
            arguments.setdefault("member", self.relayed_to)
        return ControlRequest(request_id, self.deadline, self.topic, arguments)


@attrs.define(eq=False)
class PollOperation(BatchOperation):
    """Sends each node its own request; see `direct.polls`. It has one pseudo-key."""

    polls: Mapping[str, Poll]
    wait_s: float
    """Nodes with a longer round trip are not asked."""
    replica_sets: set[frozenset[str]]
    continues: "PollOperation | None" = None
    """The operation that has sent the requests, if this one only waits for more replies."""
    replies: dict[str, PollReply] = attrs.field(factory=dict)
    """The replies by node id. Later replies are added even after the operation is done."""


@attrs.define(eq=False)
class KeepOperation(BatchOperation):
    """Starts or stops asking nodes to keep a lease. It has no keys, and waits for no answer."""

    lease: KeepLease
    is_wanted: bool


@attrs.define(eq=False)
class NodePart:
    """The part of an operation that one node is asked for: some of its keys, in one request.

    A refused part is replaced by new parts with new request ids. A part whose connection broke
    keeps its id, because the node may know it.
    """

    request_id: int
    operation: BatchOperation
    indices: Sequence[int] | None
    """The indices of its keys in the operation, or None for all keys in order."""
    message: Request
    link: "ClientLink"
    tried: tuple[int, ...]
    """Boot ids of the nodes that were already tried for these keys."""
    sent: bool = False
    """Whether it may have been sent, on this connection or an earlier one."""
    on_wire: bool = False
    """Whether it is counted in the link's `outstanding`."""
    bundle_id: int = 0
    """The id of the bundle in which it was sent and must be resent, or 0 if it was sent alone."""
    repeat_until: float | None = None
    """For a resend, the time until which the node is sure to recognise it; otherwise None. If a
    resend is refused, the first copy may still have been executed.
    """
    put_off: bool = False
    """Whether its resend was refused, and another is scheduled."""
    elsewhere: frozenset[int] = frozenset()
    """Indices of the keys hedged to another node. If this node refuses them, that is ignored."""
    steps: list[Step] | None = None
    """The attempt and answer of the last request that carried it."""

    def index_of(self, position: int) -> int:
        """Return the index in the operation of the key at a position in the message."""
        return position if self.indices is None else self.indices[position]

    def all_indices(self) -> Sequence[int]:
        """Return the indices in the operation of all keys of this part."""
        return range(len(self.operation.keys)) if self.indices is None else self.indices

    def own_indices(self) -> Sequence[int]:
        """Return the indices of the keys for which no other node was asked."""
        elsewhere = self.elsewhere
        indices = self.all_indices()
        return [index for index in indices if index not in elsewhere] if elsewhere else indices


def rows(column: list[bytes], indices: Sequence[int] | None) -> list[bytes]:
    """Return the items of `column` at these indices, or all of them if `indices` is None."""
    if indices is None or len(indices) == len(column) == 1:
        return column
    if type(indices) is range:  # slices of a batch are ranges
        return column[indices.start : indices.stop]
    return [column[index] for index in indices]
