"""One client request on its way through a node, and its reply.

A request may travel in several rounds, because it is large, or some of its keys need special
treatment. Each of these rounds has a `RequestPart` of the request. The request is complete when no
part is open. Then it goes on to its next `RequestStage`, or is answered.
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
"""The names of operations in errors, metrics and traces. No client asks for the last two."""

OK: Final = "ok"
LEVEL_NAMES: Final = ("", *(level.name for level in Level))

EVER_SINCE_MS: Final = 1
"""The `whole_since_ms` with which clients up to 0.4.0 believe "absent"; see `ReadReply`."""

NO_SESSION: Final = 0
"""The session id of a request that the node makes by itself."""

_BEFORE_ANY_EXPIRY_MS: Final = 0

REPLY_ITEM_BYTES: Final = 8
"""Added to the size of each record of a reply, for its encoding."""


class RequestStage(Enum):
    """What a request waits for. That decides what follows when its last part is closed.

    In each stage single keys may take a detour: they are read or written again, or go on as
    registers.
    """

    WRITING = auto()
    """A set or delete waits for the acks of owners."""
    ASKING_FIRST = auto()
    """The same, but some of its keys are written only after owners have told their stamps."""
    READING = auto()
    """A get waits for the records, and then for the seals of expired registers among them."""
    READING_VALUES = auto()
    """A touch or expire reads the values that are to get a new expiry."""
    WRITING_EXPIRIES = auto()
    """It writes them with that expiry."""
    READING_GAPS = auto()
    """A fill reads which of its keys have no value; see `fills`. It also gets watermarks."""
    FILLING = auto()
    """It writes those keys."""
    PROPOSING = auto()
    """An operation of level LINEARIZABLE, other than a get, waits for the results of its steps."""
    CHECKING_GUESSES = auto()
    """The node reads keys whose owners cannot decide a guess; see `undecided_guesses`."""
    DELIVERING = auto()
    """The node sends existing records to one peer; see `push`."""
    MAINTAINING = auto()
    """The node changes a register by itself (`upkeep`), or passes on `stray_writes`."""
    DONE = auto()
    """The request has ended. Rounds may still bring its records to stragglers."""


@attrs.define(eq=False)
class PendingRequest:
    """A request of a client, or of the node itself, from its start to its end.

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
    """Size of the records that it writes; for a delivery, with their keys."""
    expiry_ms: int = NO_EXPIRY
    """For touch and expire: the new expiry, in milliseconds on the wall clock; 0: none."""
    ttl_ms: int = 0
    """The requested TTL, for the trace."""
    kind: AtomicKind | None = None
    """The operation of an `atomic` request."""
    stamp: bytes = NO_STAMP
    open_parts: int = 0
    """How many rounds, and steps on registers, it waits for."""
    asked: int = 0
    answered: int = 0
    """How many owners a key has, and how many of them have answered; for the reply."""
    refusers: tuple[str, ...] = ()
    """For a read that begins again: the owners that have a newer record than it had found."""
    unsent: Sequence[bytes] = ()
    """For ASKING_FIRST and fills: its records by index, to be stamped after the answers."""
    took_s: float = 0.0
    """From reading the request to answering it; set when it is answered."""
    records: list[bytes | None] = attrs.field(factory=list)
    """The records that were found, by index of the key; for get, touch, expire and atomic."""
    restamped: dict[int, bytes] | None = None
    """Stamps of keys that had to be written again, by index; None: there are none."""
    earlier: dict[int, list[bytes]] | None = None
    """The earlier stamps under which keys were tried, by index; None: there are none."""
    failures: dict[int, Failure] | None = None
    """Failures by index of the key; None: there are none so far."""
    contended: list[int] = attrs.field(factory=list)
    """Indices of keys that another coordinator has written recently; see `WriteReply`."""
    known: Sequence[bytes] = ()
    """For get: the stamps of values that the reply leaves out; see `Read`."""

    @property
    def chain(self) -> int:
        """The id of this request in the trace. The ids of a node's own requests are unique."""
        return chain_of(self.session_id, self.request_id) if self.session_id else self.request_id

    @property
    def verb(self) -> str:
        """The name of the operation in errors: `add`, not `atomic`."""
        return self.op if self.kind is None else self.kind.verb

    @property
    def level_name(self) -> str:
        """The name of the level."""
        return LEVEL_NAMES[self.level]

    def open_part(self, start: int, indices: Sequence[int]) -> "RequestPart":
        """Wait for a round that has these keys from the position `start` on."""
        self.open_parts += 1
        return RequestPart(self, start, indices)

    def fail(self, indices: Sequence[int], code: FailureCode, message: str) -> None:
        """Fail these keys; only the first failure of a key is reported."""
        if self.failures is None:
            self.failures = {}
        for index in indices:
            if index not in self.failures:
                self.failures[index] = Failure(index, code, message)

    def has_failed(self, index: int) -> bool:
        """Whether a key has failed."""
        return self.failures is not None and index in self.failures

    def tried(self, index: int, stamp: bytes) -> None:
        """Note the earlier stamp of a key that is written again: some owner may have taken it."""
        if self.earlier is None:
            self.earlier = {}
        self.earlier.setdefault(index, []).append(stamp)

    def restamp(self, indices: Sequence[int], stamp: bytes) -> None:
        """Report another stamp for these keys."""
        self.restamped = self.restamped or {}
        self.restamped.update(dict.fromkeys(indices, stamp))
        if len(indices) == len(self.keys):
            self.stamp = stamp

    @property
    def outcome(self) -> str:
        """`ok`, or the lower-case name of the first failure: the label of metrics and traces."""
        if not self.failures:
            return OK
        return next(iter(self.failures.values())).code.name.lower()

    @property
    def reason(self) -> str:
        """The text of the first failure, which names no key or value; empty if there is none."""
        return next(iter(self.failures.values())).message if self.failures else ""

    def reply(self, wall_ms: int, reply_bytes_max: int) -> ClientReply:
        """The reply; `Refused` if all keys failed for the same reason.

        Args:
            wall_ms: the wall clock in milliseconds, which decides what has expired.
            reply_bytes_max: most bytes of records. Those that do not fit are left out, and their
                keys fail as `OVERLOADED`.
        """
        if self.op in (GET, ATOMIC):
            self._trim_records(reply_bytes_max)
        failures = list(self.failures.values()) if self.failures else []
        if len(failures) == len(self.keys) and len({each.code for each in failures}) == 1:
            first = failures[0]
            return Refused(self.request_id, first.code, first.message)
        if self.op == GET:
            seen = [record and rec.as_seen(record, wall_ms) for record in self.records]
            since_ms = EVER_SINCE_MS if self.level == Level.ALL else 0
            return ReadReply(
                self.request_id, seen, failures, self.asked, self.answered, since_ms, self.contended
            )
        if self.op in (TOUCH, EXPIRE):
            stamps = [self._version_found(at, wall_ms) for at in range(len(self.keys))]
            return TouchReply(
                self.request_id, stamps, failures, self.asked, self.answered, self.contended
            )
        if self.op == ATOMIC:
            return self._atomic_reply(failures, wall_ms)
        restamped: list[tuple[int, bytes]] = []
        if self.restamped:  # at LINEARIZABLE all keys are, and `stamp` is that of the last one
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
        """The stamps that an atomic operation has written, and the records that it has seen."""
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
        """The version of a key that existed when it got a new expiry; empty: it did not exist.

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
        """Keep the reply smaller than a frame; the client asks again for the rest."""
        if self.known:
            self.records = rec.without_known(self.records, self.known)
        size = 0
        records = list(self.records)
        written = self.restamped or {}
        for index, record in enumerate(records):
            if index in written:
                continue  # a failure would make the client write it again; its record is short
            more = REPLY_ITEM_BYTES + (0 if record is None else len(record))
            if size + more > reply_bytes_max and index > 0:  # the first record always fits
                text = "the reply is full: ask again for this key, and for fewer keys at once"
                self.fail((index,), FailureCode.OVERLOADED, text)
                records[index] = None
            else:  # a small record may still fit after one that did not
                size += more
        self.records = records


def _if_visible(record: bytes | None, wall_ms: int) -> bytes | None:
    """The record as a client sees it; None if it is absent, deleted or expired."""
    if record is None or not rec.is_visible(record, wall_ms):
        return None
    return rec.as_seen(record, wall_ms)


@attrs.define(eq=False)
class RequestPart:
    """The keys of one request that travel in one round.

    Their positions in the round are `start`, `start + 1`, ...
    """

    request: PendingRequest
    start: int
    indices: Sequence[int]
    """Index in the request of each key, in the order of the round."""
    open: bool = True

    @property
    def positions(self) -> range:
        """The positions of its keys in the round."""
        return range(self.start, self.start + len(self.indices))

    def index_at(self, position: int) -> int | None:
        """Index in the request of the key at a position of the round.

        None if the key belongs to another part.
        """
        offset = position - self.start
        return self.indices[offset] if 0 <= offset < len(self.indices) else None
