"""The trace log: an always-on ring buffer of events for all messages.

A record is a plain tuple; it becomes an object only when it is read. It holds types, ids, sizes and
times, never payloads. Recording never waits and never raises. A file writer (`_trace_files`) is a
sink that can be attached and detached while the system runs.

The buffer is a flat, bounded deque of fields. In a full deque of tuples, each new tuple would free
an old one. Allocations would then not trigger the garbage collector, and the next collection would
have to visit the whole buffer.

Several systems in one process, as in a simulation, have one log each. Message ids carry the log's
prefix in their upper bits, so that cause ids link the files of several nodes.
"""

import enum
import itertools
import operator
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from typing import Any, Final

import attrs
import trio

from actors._fields import ACTOR, CHAIN_ID, CLOCK, KIND, TYPE, WIDTH, ClockCheck
from actors._fields import Record as Record  # noqa: PLC0414 - it is a part of this module's API
from actors._hops import HopLog
from actors._key_log import KeyLog
from actors._retention.kept import BLOCK_FIELDS, KeptCalls
from actors._vocabulary import Vocabulary

CAPACITY: Final = 100_000
_FRESH_MAX: Final = 2 * BLOCK_FIELDS
ID_BITS: Final = 40
PREFIX_MAX: Final = (1 << 24) - 1
SCAN_MAX: Final = 20_000  # limits the search in `last_of`, so that a crash cannot stall a node


class Kind(enum.StrEnum):
    """The kinds of trace records. Words listed after a colon are the values of `outcome`."""

    SEND = "send"
    """A message was accepted. `queue_len` is the user lane's length afterwards."""
    DROP = "drop"
    """A message was discarded: reject, drop_new, drop_old, or expired if its asker gave up."""
    DELIVER = "deliver"
    """A message was dequeued after `waited` seconds."""
    HANDLE = "handle"
    """A handler finished after `took` seconds."""
    REPLY = "reply"
    """An ask ended after `waited` seconds: ok, failed, refused, stopped or cycle."""
    FAIL = "fail"
    """A handler or task raised the exception named in `outcome`."""
    EXPIRE = "expire"
    """An ask ended unanswered: timeout or cancelled."""
    LATE = "late"
    """An answer arrived after its ask ended."""
    DEAD = "dead"
    """A dead letter: crashed, cancelled, queued or ended."""
    WATCH = "watch"
    """A watched actor terminated."""
    TIMER = "timer"
    """A timer fired."""
    START = "start"
    """`started` finished after `took` seconds."""
    RESTART = "restart"
    """A restart is scheduled in `waited` seconds."""
    STOP = "stop"
    """An incarnation ended: normal, killed, or the exception type."""
    NOTE = "note"
    """An application event, typically for one item of a batch."""
    CALL = "call"
    """A call ended after `took` seconds, measured by the caller."""
    ATTEMPT = "attempt"
    """A call was sent to node `outcome` as request `message_id`."""
    ANSWER = "answer"
    """Node `outcome` answered request `cause_id` with the result `type`."""
    WAIT = "wait"
    """A wait for `type` ended after `took` seconds."""
    FAULT = "fault"
    """The injected fault `outcome` hit request or round `cause_id`."""
    DECISION = "decision"
    """The decision with the code `type`, and an amount in `bytes`. `outcome` is a JSON object."""
    PROBLEM = "problem"
    """The problem with the code `type` has lasted `took` seconds. `outcome` is a JSON object."""
    READ = "read"
    """A reader forwards work `cause_id` from peer `outcome` in the next message."""
    CARRY = "carry"
    """The next message carries work `cause_id` for peer `outcome`."""
    WORK = "work"
    """The current handler performs work `cause_id`."""
    LEAD = "lead"
    """Work `cause_id` causes work `message_id`."""
    KEY = "key"
    """Client or peer `actor` caused event `type` on the keys in `outcome`."""


@attrs.frozen
class TraceRecord:
    """One trace record. Times are in seconds on its node's trio clock.

    Attributes:
        seq: Orders all records of the node.
        at: The time on the node's monotonic clock, which is virtual in a simulation.
        kind: See `Kind`.
        actor: The path of the actor that the record is about; for a `send`, the receiver.
        incarnation: The incarnation of that actor.
        message_id: Unique over all nodes.
        cause_id: The message that was being handled when this one was sent; after a batch, the
            batch's last message.
        chain_id: The trace id of the client's request that this belongs to; 0 for none.
        type: The class name of the message.
        queue_len: Messages in the actor's mailbox.
        waited: Time in the mailbox; for an ask, since it was sent; for a restart, the backoff. For
            an event that is recorded late, how long before `at` it happened.
        took: Duration of the handler, start, call or wait.
        outcome: How it ended; see `Kind`.
        bytes: The weight of the message, if the mailbox weighs messages; in a note, an amount that
            the application defines.
    """

    seq: int
    at: float
    kind: str
    actor: str
    incarnation: int
    message_id: int
    cause_id: int
    chain_id: int
    type: str
    queue_len: int
    waited: float
    took: float
    outcome: str
    bytes: int


FIELDS: Final = tuple(field.name for field in attrs.fields(TraceRecord))
assert len(FIELDS) == WIDTH, "both describe the same record"


def _rows(fields: Iterable[Any]) -> Iterator[Any]:
    return zip(*[iter(fields)] * WIDTH, strict=True)


class TraceLog:
    """A system's ring buffer of trace records."""

    def __init__(
        self,
        node: str,
        *,
        prefix: int,
        capacity: int = CAPACITY,
        clock: Callable[[], float] = trio.current_time,
        boot_id: int = 0,
        anchor_s: float = 0.0,
        vocabulary: Vocabulary | None = None,
    ) -> None:
        """Create an empty log.

        Args:
            node: The node's name in trace files.
            prefix: 0 to 2**24 - 1, the upper bits of this log's ids.
            capacity: Maximum number of records, about 200 bytes each.
            clock: Returns the time in seconds.
            boot_id: Identifies this run in trace files.
            anchor_s: Wall clock minus `clock()`, for merging files. trio's clock differs from
                `time.monotonic()` by hours.
            vocabulary: What the application's codes mean.
        """
        if not 0 <= prefix <= PREFIX_MAX:
            raise ValueError(f"a trace prefix must be 0 to {PREFIX_MAX}, not {prefix}")
        if capacity < 1:
            raise ValueError(f"a trace ring must hold at least one record, not {capacity}")
        self.node = node
        self.boot_id = boot_id
        self.anchor_s = anchor_s
        self.clock_check = ClockCheck(state="")
        self.clock = clock
        self.vocabulary: Final = vocabulary or Vocabulary()
        self.kept: Final = KeptCalls(node, self.vocabulary)
        """Records of decisions and of slow and failed calls, which outlast the ring buffer."""
        self.hops: HopLog | None = None
        """Records which work each message carries; None unless the sink wants hops."""
        self.keys: KeyLog | None = None
        """Records what happens to each key; None unless the sink wants keys."""
        self._ring: deque[Any] = deque(maxlen=capacity * WIDTH)
        self.append: Callable[[Record], None] = self._ring.extend
        """Adds one record.

        Do not cache this function across batches, because `attach` and `detach` replace it.
        """
        self.next_seq: Callable[[], int] = itertools.count().__next__
        self.new_id: Callable[[], int] = itertools.count((prefix << ID_BITS) + 1).__next__
        """Returns the next message id, unique across logs with different prefixes."""

    def bind_clock(self, clock: Callable[[], float]) -> None:
        """Replace the default clock with the run's own clock method, which is faster."""
        if self.clock is trio.current_time:
            self.clock = clock
        if self.hops is not None:
            self.hops.clock = self.clock
        if self.keys is not None:
            self.keys.clock = self.clock

    def attach(
        self, sink: Callable[[Record], None], *, hops: bool = False, keys: float = 0.0
    ) -> None:
        """Also pass every record to `sink`, which must not block or raise.

        Some kinds go only to the sink. `hops` enables `read`, `carry`, `work` and `lead` records.
        `keys` is the fraction of trace ids that get `key` records.
        """
        self.hops = HopLog(sink, self.next_seq, self.clock) if hops else None
        self.keys = KeyLog(sink, self.next_seq, self.clock, keys) if keys else None
        keep = self._ring.extend

        def append(record: Record) -> None:
            keep(record)
            sink(record)

        self.append = append

    @property
    def has_sink(self) -> bool:
        """Whether a sink is attached."""
        return self.append != self._ring.extend

    def detach(self) -> None:
        """Remove the sink."""
        self.hops = None
        self.keys = None
        self.append = self._ring.extend

    def add(
        self, kind: str, actor: str, type: str, *,  # noqa: A002  # the name of the field
        chain: int = 0, message_id: int = 0, cause: int = 0, outcome: str = "",
        took: float = 0.0, ago: float = 0.0, bytes: int = 0,  # noqa: A002  # likewise
    ) -> None:  # fmt: skip
        """Record an event that happened `ago` seconds before now."""
        record = (
            self.next_seq(), self.clock(), kind, actor, 0,
            message_id, cause, chain, type, 0, ago, took, outcome, bytes,
        )  # fmt: skip
        self.append(record)
        fresh = self.kept.fresh
        fresh += record
        # A call's steps are added just before its end. Wait for the end to sift them together.
        if len(fresh) >= (self.kept.due_at if kind == "call" else _FRESH_MAX):
            self.kept.on_due()

    def correct_clock(self, check: ClockCheck) -> None:
        """Record a check. Its correction applies to all records, including earlier ones."""
        self.anchor_s += (check.correction_ms - self.clock_check.correction_ms) / 1000
        self.clock_check = check
        self.add("note", f"/{self.node}", CLOCK, outcome=check.state, bytes=check.correction_ms)

    def __len__(self) -> int:
        return len(self._ring) // WIDTH

    def records(self) -> Iterator[TraceRecord]:
        """Iterate over the records, oldest first."""
        return (TraceRecord(*record) for record in self.raw())

    def raw(self) -> tuple[Record, ...]:
        """Return the records as tuples, oldest first."""
        return tuple(_rows(self._ring.copy()))

    def where(
        self,
        *,
        kind: str | None = None,
        actor: str | None = None,
        type: str | None = None,  # noqa: A002  # the name of the field
        chain: int | None = None,
    ) -> list[TraceRecord]:
        """Return the records that match all arguments, oldest first."""
        wanted = [
            (position, value)
            for position, value in ((KIND, kind), (ACTOR, actor), (TYPE, type), (CHAIN_ID, chain))
            if value is not None
        ]
        fields = self._ring.copy()
        rows = _rows(fields)
        if wanted:  # apply the first filter, which rejects most records, without a Python loop
            first, value = wanted[0]
            column = itertools.islice(fields, first, None, WIDTH)
            rows = itertools.compress(rows, map(operator.eq, column, itertools.repeat(value)))
        return [
            TraceRecord(*record)
            for record in rows
            if all(record[position] == value for position, value in wanted)
        ]

    def chain(self, chain: int) -> list[TraceRecord]:
        """Return the records with this trace id."""
        return self.where(chain=chain)

    def actor(self, path: str) -> list[TraceRecord]:
        """Return an actor's records."""
        return self.where(actor=path)

    def last_of(self, path: str, count: int) -> list[TraceRecord]:
        """Return an actor's last records among the newest 20,000, oldest first."""
        found: list[TraceRecord] = []
        for backwards in itertools.islice(_rows(reversed(self._ring)), SCAN_MAX):
            if backwards[-1 - ACTOR] == path:
                found.append(TraceRecord(*reversed(backwards)))
                if len(found) == count:
                    break
        found.reverse()
        return found
