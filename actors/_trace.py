"""The trace ring: an event log of all messages, always on.

A record is a plain tuple; it becomes an object only when it is read. It holds types, ids, sizes and
times, never payloads. Recording never waits and never raises. Writing records to a file is a sink
that is attached and detached while the system runs (`_trace_files`).

The ring is a bounded deque of the records' fields, one after the other. It keeps no tuples: in a
full ring each new one would free an old one, so no collection of garbage would become due, and the
next one would have to visit the whole ring.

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

from actors._fields import ACTOR, CHAIN_ID, KIND, TYPE, WIDTH
from actors._fields import Record as Record  # noqa: PLC0414 - it is a part of this module's API
from actors._hops import HopLog
from actors._key_log import KeyLog
from actors._retention.kept import BLOCK_FIELDS, KeptCalls

CAPACITY: Final = 100_000
ID_BITS: Final = 40
PREFIX_MAX: Final = (1 << 24) - 1
SCAN_MAX: Final = 20_000  # how far back the flight recorder looks: a crash must not stall a node


class Kind(enum.StrEnum):
    """All kinds of records. `actor` is the actor that it happened to; for `SEND`, the receiver."""

    SEND = "send"
    """Queued. `queue_len` counts the user messages that wait, this one included."""
    DROP = "drop"
    """Refused or dropped by a full mailbox (outcome reject, drop_new or drop_old), or an ask whose
    sender had given up when it was taken out (expired)."""
    DELIVER = "deliver"
    """Taken out to be handled; `waited` is the time in the queue."""
    HANDLE = "handle"
    """Handled; `took` is the time it took."""
    REPLY = "reply"
    """An ask ended: outcome ok, failed, refused, stopped or cycle; `waited` since it was sent."""
    FAIL = "fail"
    """The handler raised, or another task of the actor did; outcome is the error's type."""
    EXPIRE = "expire"
    """An ask ended without an answer: outcome timeout or cancelled."""
    LATE = "late"
    """An answer that came after the ask had ended."""
    DEAD = "dead"
    """A dead letter, which will never be handled: outcome crashed, cancelled, queued or ended."""
    WATCH = "watch"
    """A watched actor has ended and its watcher is notified."""
    TIMER = "timer"
    """A timer fired."""
    START = "start"
    """An incarnation is ready; `took` is the time its `started` took."""
    RESTART = "restart"
    """The supervisor will start the next incarnation; `waited` is the backoff."""
    STOP = "stop"
    """An incarnation has ended: outcome normal, killed, or the error's type."""
    NOTE = "note"
    """A record of the application, for what travels inside batches."""
    CALL = "call"
    """A call has ended; `took` is the time that its caller saw."""
    ATTEMPT = "attempt"
    """A call was sent to the node in `outcome`, in the request whose trace id is `message_id`."""
    ANSWER = "answer"
    """The node in `outcome` has answered the request `cause_id`; `type` says how."""
    WAIT = "wait"
    """A wait of `took` seconds has ended; `type` says for what."""
    FAULT = "fault"
    """An injected fault has hit the request or round `cause_id`; `outcome` names it."""
    DECISION = "decision"
    """An actor has decided what `type` says. `outcome` names the peers, with commas between them;
    `bytes` is the amount."""
    READ = "read"
    """A reader passes the work `cause_id` on with the next message; `outcome` names its peer."""
    CARRY = "carry"
    """The next message carries the work `cause_id`, for the peer in `outcome`."""
    WORK = "work"
    """The running handler does the work `cause_id`."""
    LEAD = "lead"
    """The work `cause_id` leads to the work `message_id`."""
    KEY = "key"
    """The event `type` has happened to the keys in `outcome`; `actor` is the client or peer."""


@attrs.frozen
class TraceRecord:
    """One record, as a reader sees it. Times in seconds on the trio clock of its node.

    Attributes:
        seq: Orders all records of the node.
        at: The time on its monotonic clock, which is virtual in a simulation.
        kind: See `Kind`.
        actor: The path of the actor that the record is about; for a `send`, the receiver.
        incarnation: The incarnation of that actor.
        message_id: Unique over all nodes.
        cause_id: The message that was being handled when this one was sent; for one that was sent
            after a batch, the last of that batch.
        chain_id: The trace id of the client's request that this belongs to; 0 for none.
        type: The class name of the message.
        queue_len: Messages in the actor's mailbox.
        waited: Time in the mailbox; for an ask, since it was sent; for a restart, the backoff.
            For what is recorded afterwards, how long before `at` it happened.
        took: Time of handling or starting.
        outcome: How it ended; see `Kind`.
        bytes: The weight of the message, if the mailbox weighs messages; in a note, what the
            application counts.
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
    """Group fields into tuples, one for each record."""
    return zip(*[iter(fields)] * WIDTH, strict=True)


class TraceLog:
    """The ring of one system, its clock and its source of ids.

    Attributes:
        append: Records one tuple. Look it up again for every batch: it changes with the sink.
        next_seq: Returns the next sequence number.
        new_id: Returns the next message id, unique over all logs with different prefixes.
        clock: Returns seconds; the trio clock unless another was given.
        kept: The records of decisions and of slow and failed calls, which outlast the ring.
        hops: Records which work each message carries; None unless a sink wants that.
        keys: Records what happens to each key; None unless a sink wants that.
    """

    def __init__(
        self,
        node: str,
        *,
        prefix: int,
        capacity: int = CAPACITY,
        clock: Callable[[], float] = trio.current_time,
        boot_id: int = 0,
        anchor_s: float = 0.0,
    ) -> None:
        """Create an empty log.

        Args:
            node: The name of the node in trace files.
            prefix: 0 to 2**24 - 1, the upper bits of all ids of this log.
            capacity: Records in the ring; one takes about 200 bytes.
            clock: Another clock than trio's.
            boot_id: The boot of the node, for the header of trace files.
            anchor_s: Wall clock minus trio clock, by which files of several nodes are merged.
        """
        if not 0 <= prefix <= PREFIX_MAX:
            raise ValueError(f"a trace prefix must be 0 to {PREFIX_MAX}, not {prefix}")
        if capacity < 1:
            raise ValueError(f"a trace ring must hold at least one record, not {capacity}")
        self.node = node
        self.boot_id = boot_id
        self.anchor_s = anchor_s
        self.clock = clock
        self.kept: Final = KeptCalls()
        self.hops: HopLog | None = None
        self.keys: KeyLog | None = None
        self._ring: deque[Any] = deque(maxlen=capacity * WIDTH)
        self.append: Callable[[Record], None] = self._ring.extend
        self.next_seq: Callable[[], int] = itertools.count().__next__
        self.new_id: Callable[[], int] = itertools.count((prefix << ID_BITS) + 1).__next__

    def bind_clock(self, clock: Callable[[], float]) -> None:
        """Call the clock of the trio run directly, which is faster, unless `clock` was given."""
        if self.clock is trio.current_time:
            self.clock = clock
        if self.hops is not None:
            self.hops.clock = self.clock
        if self.keys is not None:
            self.keys.clock = self.clock

    def attach(
        self, sink: Callable[[Record], None], *, hops: bool = False, keys: float = 0.0
    ) -> None:
        """Pass every record to a sink as well. It must neither wait nor raise.

        With `hops`, it also gets the kinds `read`, `carry`, `work` and `lead`; the ring never does.
        The same applies to the kind `key`, which it gets for the share `keys` of all trace ids.
        """
        self.hops = HopLog(sink, self.next_seq, self.clock) if hops else None
        self.keys = KeyLog(sink, self.next_seq, self.clock, keys) if keys else None
        keep = self._ring.extend

        def append(record: Record) -> None:
            keep(record)
            sink(record)

        self.append = append

    def detach(self) -> None:
        """Stop passing records to the sink; the ring continues."""
        self.hops = None
        self.keys = None
        self.append = self._ring.extend

    def add(
        self, kind: str, actor: str, type: str, *,  # noqa: A002  # the name of the field
        chain: int = 0, message_id: int = 0, cause: int = 0, outcome: str = "",
        took: float = 0.0, ago: float = 0.0, bytes: int = 0,  # noqa: A002  # likewise
    ) -> None:  # fmt: skip
        """Record something that has happened `ago` seconds before now."""
        record = (
            self.next_seq(), self.clock(), kind, actor, 0,
            message_id, cause, chain, type, 0, ago, took, outcome, bytes,
        )  # fmt: skip
        self.append(record)
        fresh = self.kept.fresh
        fresh += record
        # The steps of a call are added just before its end, and have to be sifted with that.
        if len(fresh) >= (self.kept.due_at if kind == "call" else 2 * BLOCK_FIELDS):
            self.kept.on_due()

    def __len__(self) -> int:
        return len(self._ring) // WIDTH

    def records(self) -> Iterator[TraceRecord]:
        """The records in the ring, oldest first."""
        return (TraceRecord(*record) for record in self.raw())

    def raw(self) -> tuple[Record, ...]:
        """The ring as it is, oldest first."""
        return tuple(_rows(self._ring.copy()))

    def where(
        self,
        *,
        kind: str | None = None,
        actor: str | None = None,
        type: str | None = None,  # noqa: A002  # the name of the field
        chain: int | None = None,
    ) -> list[TraceRecord]:
        """The records that have all the given values, oldest first."""
        wanted = [
            (position, value)
            for position, value in ((KIND, kind), (ACTOR, actor), (TYPE, type), (CHAIN_ID, chain))
            if value is not None
        ]
        fields = self._ring.copy()
        rows = _rows(fields)
        if wanted:  # most records fail the first test, which costs no Python code this way
            first, value = wanted[0]
            column = itertools.islice(fields, first, None, WIDTH)
            rows = itertools.compress(rows, map(operator.eq, column, itertools.repeat(value)))
        return [
            TraceRecord(*record)
            for record in rows
            if all(record[position] == value for position, value in wanted)
        ]

    def chain(self, chain: int) -> list[TraceRecord]:
        """All records of one client request."""
        return self.where(chain=chain)

    def actor(self, path: str) -> list[TraceRecord]:
        """All records of one actor."""
        return self.where(actor=path)

    def last_of(self, path: str, count: int) -> list[TraceRecord]:
        """Return the last records of one actor, oldest first, if a bounded search finds them."""
        found: list[TraceRecord] = []
        for backwards in itertools.islice(_rows(reversed(self._ring)), SCAN_MAX):
            if backwards[-1 - ACTOR] == path:
                found.append(TraceRecord(*reversed(backwards)))
                if len(found) == count:
                    break
        found.reverse()
        return found
