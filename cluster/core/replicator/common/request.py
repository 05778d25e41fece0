"""The state of a client request at its coordinator, and its reply.

A request may be split across several rounds, because it is large or some keys need special
treatment. Each of these rounds holds a `RequestPart`. Once no part is open, the request moves to
its next `RequestStage` or is answered.
"""

from collections.abc import Sequence
from enum import Enum, auto
from typing import Final

import attrs

from cluster.core.messages.operations import (
    AtomicKind,
    AtomicReply,
    ClientReply,
    Failure,
    FailureCode,
    ReadReply,
    Refused,
    TouchReply,
    WriteReply,
    chain_of,
)
from cluster.core.storage import claims
from cluster.core.storage import record as rec
from cluster.core.storage.record import NO_EXPIRY
from cluster.core.types import NO_STAMP, Level

SET: Final = "set"
GET: Final = "get"
DELETE: Final = "delete"
TOUCH: Final = "touch"
EXPIRE: Final = "expire"
ATOMIC: Final = "atomic"
DELIVER: Final = "deliver"
UPKEEP: Final = "upkeep"
"""Operation names for errors, metrics and traces. The last two are internal operations."""

OK: Final = "ok"
LEVEL_NAMES: Final = ("", *(level.name for level in Level))


NO_SESSION: Final = 0
"""The session id of the node's internal requests."""

_BEFORE_ANY_EXPIRY_MS: Final = 0

REPLY_ITEM_BYTES: Final = 8
"""Encoding overhead per record in a reply."""


class RequestStage(Enum):
    """What a request is waiting for, which determines what happens when its last part closes.

    In any stage, individual keys may be reread, rewritten or continued as registers.
    """

    WRITING = auto()
    """A set or delete is waiting for the owners' acks."""
    ASKING_FIRST = auto()
    """Like WRITING, but some keys first wait for their owners' highest stamps."""
    READING = auto()
    """A get is waiting for the records, and then for any expired registers to be sealed."""
    READING_VALUES = auto()
    """A touch or expire is reading the values that will get a new expiry."""
    WRITING_EXPIRIES = auto()
    """A touch or expire is writing the values with their new expiry."""
    READING_GAPS = auto()
    """A fill is reading its keys and their watermarks to find the absent ones; see `fills`."""
    FILLING = auto()
    """A fill is writing the absent keys."""
    PROPOSING = auto()
    """A LINEARIZABLE operation other than a get is waiting for the results of its steps."""
    CHECKING_GUESSES = auto()
    """The node is reading keys to resolve undecided guesses; see `undecided_guesses`."""
    DELIVERING = auto()
    """The node is sending existing records to one peer; see `push`."""
    MAINTAINING = auto()
    """The node is maintaining a register (`upkeep`) or forwarding `stray_writes`."""
    DONE = auto()
    """The request has ended. Rounds may still be delivering its records to stragglers."""


@attrs.define(eq=False)
class PendingRequest:
    """The state of a client request or an internal request.

    `deadline` and `started` are seconds on the node's clock.
    """

    op: str
    session_id: int
    request_id: int
    level: int
    deadline: float
    started: float
    keys: list[bytes]
    stage: RequestStage
    size_bytes: int = 0
    """Size of the records to write. For a delivery, this includes the keys."""
    expiry_ms: int = NO_EXPIRY
    """For touch and expire, the new expiry in wall clock milliseconds, or 0 for no expiry."""
    ttl_ms: int = 0
    """The requested TTL, for the trace."""
    purpose: int = 0
    """For a set, the `Write.purpose`, which matters if a key turns out to be a register."""
    kind: AtomicKind | None = None
    """The operation of an `atomic` request."""
    stamp: bytes = NO_STAMP
    open_parts: int = 0
    """Number of rounds and register steps that the request is waiting for."""
    asked: int = 0
    answered: int = 0
    """Number of owners per key, and how many of them have answered. The reply reports both."""
    refusers: tuple[str, ...] = ()
    """For a reread, the owners that have a newer record than the previous read found."""
    unsent: Sequence[bytes] = ()
    """For ASKING_FIRST and fills, the records by key index. They are stamped after the read."""
    took_s: float = 0.0
    """Time from receiving the request to answering it. Set when it is answered."""
    records: list[bytes | None] = attrs.field(factory=list)
    """For get, touch, expire and atomic, the records found, by key index."""
    restamped: dict[int, bytes] | None = None
    """The new stamps of restamped keys, by key index, or None if there are none."""
    earlier: dict[int, list[bytes]] | None = None
    """The stamps of earlier write attempts, by key index, or None if there are none."""
    failures: dict[int, Failure] | None = None
    """Failures by key index, or None if there are none yet."""
    contended: list[int] = attrs.field(factory=list)
    """Indices of keys that another coordinator has written recently; see `WriteReply`."""
    known: Sequence[bytes] = ()
    """For get, the stamps of values that the reply may omit; see `Read`."""

    @property
    def chain(self) -> int:
        """The request's trace id. Internal requests use their request id."""
        return chain_of(self.session_id, self.request_id) if self.session_id else self.request_id

    @property
    def verb(self) -> str:
        """The operation name for error messages, such as `add` rather than `atomic`."""
        return self.op if self.kind is None else self.kind.verb

    @property
    def level_name(self) -> str:
        """The name of the consistency level, such as `QUORUM`."""
        return LEVEL_NAMES[self.level]

    def open_part(self, start: int, indices: Sequence[int]) -> "RequestPart":
        """Open a part for the keys at `indices`, beginning at position `start` of a round."""
        self.open_parts += 1
        return RequestPart(self, start, indices)

    def fail(self, indices: Sequence[int], code: FailureCode, message: str) -> None:
        """Fail the keys at `indices`. Only the first failure of each key is reported."""
        if self.failures is None:
            self.failures = {}
        for index in indices:
            if index not in self.failures:
                self.failures[index] = Failure(index, code, message)

    def has_failed(self, index: int) -> bool:
        """Return whether the key at `index` has failed."""
        return self.failures is not None and index in self.failures

    def tried(self, index: int, stamp: bytes) -> None:
        """Record a key's previous stamp before it is rewritten. An owner may have stored it."""
        if self.earlier is None:
            self.earlier = {}
        self.earlier.setdefault(index, []).append(stamp)

    def restamp(self, indices: Sequence[int], stamp: bytes) -> None:
        """Set the stamp that the reply reports for the keys at `indices`."""
        self.restamped = self.restamped or {}
        self.restamped.update(dict.fromkeys(indices, stamp))
        if len(indices) == len(self.keys):
            self.stamp = stamp

    @property
    def outcome(self) -> str:
        """The label for metrics and traces: `ok`, or the first failure's code in lower case."""
        if not self.failures:
            return OK
        return next(iter(self.failures.values())).code.name.lower()

    @property
    def reason(self) -> str:
        """The first failure's message, or an empty string. It contains no keys or values."""
        return next(iter(self.failures.values())).message if self.failures else ""

    def reply(self, wall_ms: int, reply_bytes_max: int) -> ClientReply:
        """Build the reply, which is `Refused` if all keys failed for the same reason.

        Args:
            wall_ms: the wall clock in milliseconds, used to decide what has expired.
            reply_bytes_max: maximum total size of the records. Those that do not fit are omitted,
                and their keys fail as `OVERLOADED`.
        """
        if self.op in (GET, ATOMIC):
            self._trim_records(reply_bytes_max)
        failures = list(self.failures.values()) if self.failures else []
        if len(failures) == len(self.keys) and len({each.code for each in failures}) == 1:
            first = failures[0]
            return Refused(self.request_id, first.code, first.message)
        if self.op == GET:
            seen = [record and rec.as_seen(record, wall_ms) for record in self.records]
            return ReadReply(
                self.request_id, seen, failures, self.asked, self.answered, contended=self.contended
            )
        if self.op in (TOUCH, EXPIRE):
            stamps = [self._version_found(at, wall_ms) for at in range(len(self.keys))]
            return TouchReply(
                self.request_id, stamps, failures, self.asked, self.answered, self.contended
            )
        if self.op == ATOMIC:
            return self._atomic_reply(failures, wall_ms)
        restamped: list[tuple[int, bytes]] = []
        if self.restamped:  # at LINEARIZABLE this has every key, and `stamp` is the last key's
            restamped = [(at, stamp) for at, stamp in self.restamped.items() if stamp != self.stamp]
        return WriteReply(
            self.request_id,
            self.stamp,
            restamped,
            failures,
            self.asked,
            self.answered,
            self.contended,
        )

    def _atomic_reply(self, failures: list[Failure], wall_ms: int) -> AtomicReply:
        """Build an atomic operation's reply from the stamps written and the records seen."""
        written = self.restamped or {}
        stamps = [written.get(index, NO_STAMP) for index in range(len(self.keys))]
        seen: list[bytes | None] = []
        for record, stamp in zip(self.records, stamps, strict=True):
            if self.kind is AtomicKind.CLAIM and claims.is_open(record, wall_ms):
                seen.append(record)
            elif stamp:  # a key that was written did exist, even if it has expired since
                seen.append(_if_visible(record, _BEFORE_ANY_EXPIRY_MS))
            else:
                seen.append(_if_visible(record, wall_ms))
        return AtomicReply(self.request_id, stamps, seen, failures, self.asked, self.answered)

    def _version_found(self, index: int, wall_ms: int) -> bytes:
        """Return the version of a key whose expiry was changed, or `NO_STAMP` if it was absent.

        A key that was written did exist, even if it has expired since.
        """
        written = (self.restamped or {}).get(index, NO_STAMP)
        record = self.records[index]
        if self.op == EXPIRE and written:
            return written
        if rec.has_value(record) and (written or rec.is_visible(record, wall_ms)):
            return rec.value_stamp_of(record)
        return written

    def _trim_records(self, reply_bytes_max: int) -> None:
        """Drop records so that the reply fits into a frame. The client requests them again."""
        if self.known:
            self.records = rec.without_known(self.records, self.known)
        size = 0
        records = list(self.records)
        written = self.restamped or {}
        for index, record in enumerate(records):
            if index in written:
                continue  # the record is short, and a failure would make the client write again
            more = REPLY_ITEM_BYTES + (0 if record is None else len(record))
            if size + more > reply_bytes_max and index > 0:  # the first record always fits
                text = "the reply is full: ask again for this key, and for fewer keys at once"
                self.fail((index,), FailureCode.OVERLOADED, text)
                records[index] = None
            else:  # a small record may still fit after one that did not
                size += more
        self.records = records


def _if_visible(record: bytes | None, wall_ms: int) -> bytes | None:
    """Return the record as a client sees it, or None if it is absent, deleted or expired."""
    if record is None or not rec.is_visible(record, wall_ms):
        return None
    return rec.as_seen(record, wall_ms)


@attrs.define(eq=False)
class RequestPart:
    """The keys of one request that are sent in one round.

    Their positions in the round are `start`, `start + 1`, ...
    """

    request: PendingRequest
    start: int
    indices: Sequence[int]
    """Each key's index in the request, in round order."""
    open: bool = True

    @property
    def positions(self) -> range:
        """The positions of this part's keys in the round."""
        return range(self.start, self.start + len(self.indices))

    def index_at(self, position: int) -> int | None:
        """Convert a round position to a request index, or None if it is outside this part."""
        offset = position - self.start
        return self.indices[offset] if 0 <= offset < len(self.indices) else None
