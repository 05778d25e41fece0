"""Client requests, messages from coordinators to owners, and their replies, as plain data.

Every operation is a batch: a single `set` is a `Write` of one key. A request has one level, one
deadline and one reply. Keys and values are stored as columns (lists of equal length), because a
list item is far cheaper than a separate message. Stamps, records, bodies and versions use the byte
formats of `core.storage.record`.

Deadlines are in seconds on the local process's clock. Because clocks differ between machines, the
codec sends the time remaining when the frame is written. That does not account for time spent in
socket buffers, so writes also have a `wall_deadline_ms`.

Per-request messages are not frozen, because that would triple the cost of creating them. They must
still not be modified after they are sent.

These types are in the core because the quorum state machines consume and produce them. They are
independent of the wire encoding.
"""

import enum
from collections.abc import Iterable
from typing import Final, TypeAlias

import attrs

_U64_MAX: Final = (1 << 64) - 1

INQUIRY_IDS_MAX: Final = 1000
"""Maximum number of request ids per `Inquiry`. A node ignores the rest."""


class FailureCode(enum.IntEnum):
    """Why an operation, or one of its keys, failed. The numbers are part of the protocol."""

    UNAVAILABLE = 1
    """Too few owners are reachable for the level; nothing was attempted."""
    TIMEOUT = 2
    """The deadline passed after sending; whether a write took effect is unknown."""
    OVERLOADED = 3
    """A limit was reached; nothing was attempted."""
    CLOCK_SKEW = 4
    """A stamp or clock was further ahead than the offset limit; nothing was attempted."""
    DRAINING = 5
    """The node is shutting down; nothing was attempted."""
    NOT_OWNER = 6
    """The receiver and the sender have different rings; nothing was attempted."""
    INVALID = 7
    """A key, value, TTL or level is invalid; nothing was attempted."""
    VALUE_TOO_LARGE = 8
    """A value exceeds the node's limit; nothing was attempted."""
    INTERNAL = 9
    """The node failed while processing the request; whether a write took effect is unknown."""
    TOO_OLD = 10
    """A stamp is so old that later deletes may have been purged; nothing was attempted."""
    WARMING = 11
    """The owner is new, or is recovering its replica after a restart; nothing was attempted."""
    FULL = 12
    """The node is out of memory; nothing was attempted."""
    LEVEL_CONFLICT = 13
    """Reserved. Nodes no longer send it."""
    WRONG_VALUE = 14
    """The key's value is not an integer, or the sum is too large. Nothing changed."""
    UNAUTHORIZED = 15
    """The caller's identity is no longer valid; nothing was attempted."""
    FORBIDDEN = 16
    """The caller's identity lacks the required permission; nothing was attempted."""


NOT_REFUSED: Final = 0
"""Used instead of a `FailureCode` when a request is accepted."""


class FailureDetail(enum.IntEnum):
    """Distinguishes refusals that share a code. The numbers are part of the protocol."""

    OTHER = 1
    NOT_BEGUN = 2
    """The deadline had already passed when the node read this copy of the request."""
    UNKNOWN_TOPIC = 3
    UNKNOWN_ARGUMENT = 4
    LASTING = 5
    """The cause is permanent, so waiting will not help."""
    UNFINISHED = 6
    """The work is not finished. Repeat the request to continue it."""
    KEY_LENGTH = 7
    """A key is empty or too long."""
    NOT_LISTENING = 8
    """A request could not be relayed, because nothing is listening at the member's address."""
    ACTOR_STALLED = 9
    """A status topic needs an actor that is stuck or slow. It may accept the argument `partial`."""
    FAILED_LOGINS = 10
    """Too many attempts to authenticate from the client's address have failed."""


class Effect(enum.IntEnum):
    """How much of a failed operation took effect. With several failures, the highest applies."""

    NONE = 0
    UNKNOWN = 1
    PARTIAL = 2


class AtomicKind(enum.IntEnum):
    """What an `Atomic` does with each key. The numbers are part of the protocol."""

    ADD = 1
    """Set the key if it is absent. Its condition declares whether the value may be evicted."""
    REPLACE = 2
    """Set the key if it exists and meets its condition."""
    DELETE = 3
    """Delete the key if it exists and meets its condition."""
    INCREMENT = 4
    """Add to the key's integer value, treating an absent key as 0."""
    COMMAND = 5
    """Run Redis commands on the key; see `core.commands`."""
    UPDATE = 6
    """Like REPLACE, but keep the expiry."""
    CLAIM = 7
    """Claim the key if it is absent; see `core.storage.claims`."""

    @property
    def verb(self) -> str:
        """The name of the corresponding client method."""
        return "incr" if self is AtomicKind.INCREMENT else self.name.lower()


NO_TTL: Final = 0
"""The `ttl_ms` of a value that never expires."""

STAMP_FOLLOWS: Final = b"\0"
"""Prefix of a condition that is a stamp. Other conditions are bodies, whose first byte is an
encoding."""

# The condition of an ADD declares what its value is for; see `storage.protection`.

CACHED: Final = bytes(17)
"""The value may be evicted."""
RESTORED: Final = bytes(16) + b"\1"
"""The value is imported state, which may take more memory than other state."""
PROTECTED: Final = bytes(16) + b"\2"
"""The value is state."""
RESTORED_OVER: Final = bytes(16) + b"\3"
"""Like `RESTORED`, but an existing value is replaced."""


class Purpose(enum.IntEnum):
    """What a value is for, from the least to the best protected. See `storage.protection`."""

    UNCHANGED = 0
    """In a request: the caller declares nothing."""
    CACHE = 1
    REDIS_STATE = 2
    """State that only Redis clients have written. It is cache if its database is declared so."""
    STATE = 3


class Origin(enum.IntEnum):
    """Why a record is written to a replica. The numbers are part of the protocol."""

    CLIENT = 0
    """A new write from a client."""
    HINT = 1
    """A write that the replica missed while it was unreachable."""
    REPAIR = 2
    """A record that another owner holds, and that the replica lacks or may lack."""
    TRANSFER = 3
    """Part of a comparison or transfer of whole partitions."""
    WRITE_BACK = 4
    """A record derived from an earlier write by a read, touch or expire. A client is waiting for
    it, but it is no newer than that write."""


class NonVoting(enum.IntFlag):
    """The tables in which an owner's answer does not count. The bits are part of the protocol."""

    CURRENT = 1
    """The current table, because the replica is recovering."""
    TARGET = 2
    """The target table, because the node has not confirmed the ring since it started."""


FULL_VOTE: Final = 0
"""No `NonVoting` flags: the answer counts in both tables."""


@attrs.frozen
class Failure:
    """The failure of one key in a batch."""

    index: int
    code: FailureCode
    message: str


# --------------------------------------------------------------------------- client -> node


@attrs.define
class Write:
    """Set each key to its body.

    All keys of one request share one stamp, unless a key had to be restamped.
    """

    request_id: int
    level: int
    deadline: float
    keys: list[bytes]
    bodies: list[bytes]
    ttl_ms: int = 0
    """Time to live in milliseconds, or 0 for no expiry. See also `record.FIXED_EXPIRY`."""
    trace: bytes = b""
    """The request's span (see `telemetry.spans`); empty if the request is not traced."""
    tried: bytes = b""
    """The stamps with which the client has already sent this write directly to owners, oldest
    first. An owner may have accepted one of them. Empty if no node has received the write before.
    """
    wall_deadline_ms: int = 0
    """The client's estimate of the deadline on the receiver's wall clock; 0 if unknown. It is set
    when the request is sent."""
    purpose: int = 0
    """A `Purpose`, or 0 to keep that of each key. State needs level LINEARIZABLE."""


@attrs.define
class Delete:
    """Write a tombstone for each key, whether or not it exists."""

    request_id: int
    level: int
    deadline: float
    keys: list[bytes]
    trace: bytes = b""
    """The request's span; empty if the request is not traced."""
    tried: bytes = b""
    """The stamps of the client's earlier direct attempts; see `Write`."""
    wall_deadline_ms: int = 0
    """See `Write`."""


@attrs.define
class Read:
    """Read each key."""

    request_id: int
    level: int
    deadline: float
    keys: list[bytes]
    trace: bytes = b""
    """The request's span; empty if the request is not traced."""
    known: list[bytes] = attrs.field(factory=list)
    """For each key, the stamp of the client's cached value, which the reply may then omit
    (`record.without_known`). The list may be empty."""


@attrs.define
class Touch:
    """Raise the expiry of each existing key to now + ttl.

    This never shortens an expiry, and never overwrites a newer write.
    """

    request_id: int
    level: int
    deadline: float
    keys: list[bytes]
    ttl_ms: int
    trace: bytes = b""
    """The request's span; empty if the request is not traced."""
    wall_deadline_ms: int = 0
    """See `Write`."""


@attrs.define
class Expire:
    """Set the expiry of each existing key to now + ttl, even if that is earlier, or remove it.

    This never overwrites a newer write. The answer is a `TouchReply`.
    """

    request_id: int
    level: int
    deadline: float
    keys: list[bytes]
    ttl_ms: int
    """Time to live in milliseconds, or 0 to remove the expiry."""
    trace: bytes = b""
    """The request's span; empty if the request is not traced."""
    wall_deadline_ms: int = 0
    """See `Write`."""


@attrs.define
class Atomic:
    """Read, decide and write each key in one step, at level LINEARIZABLE.

    Columns have one item per key, or none at all if the kind does not use them.
    """

    request_id: int
    level: int
    """LINEARIZABLE, or QUORUM for an ADD with `CACHED`; see `replicator.requests.fills`."""
    deadline: float
    keys: list[bytes]
    kind: int
    """An `AtomicKind`."""
    bodies: list[bytes]
    """The new value for ADD and REPLACE, the msgpack-encoded amount for INCREMENT, or the calls for
    COMMAND. Each is `encoding byte | value`, as in `Write`."""
    conditions: list[bytes]
    """For REPLACE and DELETE, either a zero byte followed by the expected stamp, or the expected
    body. An empty item or column matches any value, and a claim's token counts as its stamp.
    COMMAND also accepts an all-zero stamp, which requires the key to be absent. For ADD, it
    declares the value's purpose, such as `CACHED` or `PROTECTED`."""
    ttl_ms: int = 0
    """Time to live of the new value in milliseconds, or 0 for no expiry. INCREMENT uses this only
    for an absent key, and keeps the expiry of an existing one."""
    trace: bytes = b""
    """The request's span; empty if the request is not traced."""
    wall_deadline_ms: int = 0
    """See `Write`."""
    purpose: int = 0
    """The `Purpose` of the new values. If it is 0, INCREMENT writes state, the condition
    of an ADD or the calls of a COMMAND decide, and other kinds keep each key's purpose."""


@attrs.frozen
class Settled:
    """The client has the outcome of all its requests below this id.

    The node can drop these from its reply cache.
    """

    below: int


@attrs.frozen
class Inquiry:
    """Asks which of these requests the node is not processing.

    The answer is an `InquiryReply`, sent only if there are any.
    """

    request_id: int
    deadline: float
    asked: list[int]


@attrs.define
class DirectWrite:
    """Merge each record into the receiver's local replica; the client counts the answers itself.

    The answer is a `ReplicaWriteReply`.
    """

    request_id: int
    deadline: float
    keys: list[bytes]
    records: list[bytes]
    """Stamped by the client, see `core.storage.clock.client_boot`."""
    heard: int = 0
    """The sum of the boots that the client last received from this node, including the node's own,
    or 0. If the node's known boots have changed since, the reply lists all of them."""


@attrs.define
class DirectRead:
    """Read each key from the local replica; the client compares the replicas itself.

    The answer is a `ReplicaReadReply`.
    """

    request_id: int
    deadline: float
    keys: list[bytes]
    heard: int = 0
    """The sum of the boots that the client last received from this node; see `DirectWrite`."""
    known: list[bytes] = attrs.field(factory=list)
    """The stamps of values that the answer may leave out; see `Read`."""
    is_at_one: bool = False
    """Whether this is the only owner being asked. Used only for statistics."""
    readers: list[bytes] = attrs.field(factory=list)
    """For each key, the id of the owner that should send the value. Other owners omit large
    values."""


@attrs.define
class DirectMissed:
    """Reports that these nodes have not acknowledged a write of these keys.

    The client does not resend the write, so the receiver keeps hints for those nodes. A coordinator
    that owns no replica also sends this. There is no answer.
    """

    keys: list[bytes]
    nodes: list[str]


@attrs.define
class Poll:
    """A shared near cache asks which keys have changed after a position in the node's change log.

    The answer is a `PollReply`, or a refusal if `ring` is not the node's ring digest.
    """

    request_id: int
    deadline: float
    ring: int
    log: int
    position: int
    keys: list[bytes]
    """Keys to report even if they have not changed."""
    used: list[bytes]
    """A sample of the cache's hits, which count as uses for eviction."""
    prefixes: list[bytes] = attrs.field(factory=list)
    """If not empty, other keys are ignored. The node sets this for a token with key prefixes."""


@attrs.frozen
class CallReport:
    """A client's view of one call; see `telemetry.calls.Call`. There is no answer.

    `ago_s` and the step times are seconds before the report was sent. `left_out` counts earlier
    failed calls that went unreported because there were too many.
    """

    chain: int
    name: str
    key: bytes
    key_count: int
    level: int
    outcome: str
    took_s: float
    ago_s: float
    steps: list[tuple[float, str, str, str, int, float]]
    reason: str = ""
    left_out: int = 0


def sum_of(boots: Iterable[tuple[str, int]]) -> int:
    """Return the checksum of a client's last received boots; see `DirectWrite.heard`."""
    return sum(boot for _, boot in boots) & _U64_MAX


def chain_of(session_id: int, request_id: int) -> int:
    """Return the trace id that identifies one client request on every node.

    It is the low 32 bits of the session id followed by the low 32 bits of the request id. This is
    easy to read in hexadecimal, and the client can compute it without asking a node.
    """
    return (session_id & 0xFFFFFFFF) << 32 | (request_id & 0xFFFFFFFF)


def client_of(chain: int) -> int:
    """Return the part of a trace id that identifies the session."""
    return chain >> 32


ClientRequest: TypeAlias = Write | Delete | Read | Touch | Expire | Atomic
AboutRequests: TypeAlias = Settled | Inquiry
"""Client messages about earlier requests. They have no keys."""
DirectRequest: TypeAlias = DirectWrite | DirectRead | DirectMissed | Poll
UNANSWERED: Final = (Settled, DirectMissed)
"""Client messages that get no reply, and so have no request id."""


# --------------------------------------------------------------------------- node -> client


@attrs.define
class WriteReply:
    """The outcome of a `Write` or `Delete`.

    Keys in `failures` failed, keys in `restamped` were written with the stamp given there, and all
    others were written with `stamp`.

    At LINEARIZABLE, `contended` lists the indices of keys that needed a prepare because another
    coordinator wrote them recently.
    """

    request_id: int
    stamp: bytes
    restamped: list[tuple[int, bytes]]
    failures: list[Failure]
    asked: int
    answered: int
    contended: list[int] = attrs.field(factory=list)


@attrs.define
class EarlyWriteReply(WriteReply):
    """A partial reply for the keys in `restamped`, which are written. The full reply follows.

    Only the node's own Redis port receives this, because its requests combine many clients' keys.
    """


@attrs.define
class ReadReply:
    """The outcome of a `Read`: one record per key, or None if no queried owner has one.

    Tombstones and expired records (as GONE) are returned too, because a session needs their stamps.
    """

    request_id: int
    records: list[bytes | None]
    failures: list[Failure]
    asked: int
    answered: int
    whole_since_ms: int = 0
    """Reserved."""
    contended: list[int] = attrs.field(factory=list)
    """Indices of keys that another coordinator has written recently; see `WriteReply`."""


@attrs.frozen
class TouchReply:
    """The outcome of a `Touch` or `Expire`: the stamp of each key, empty if it does not exist."""

    request_id: int
    stamps: list[bytes]
    failures: list[Failure]
    asked: int
    answered: int
    contended: list[int] = attrs.field(factory=list)
    """Indices of keys that another coordinator has written recently; see `WriteReply`."""


@attrs.define
class AtomicReply:
    """The outcome of an `Atomic`.

    `stamps` has each key's new stamp, or empty bytes if the condition was not met and nothing was
    written. `records` has the current record if the client cannot know it: the sum, or the record
    that failed the condition (None for an absent key). For COMMAND it has a record containing the
    replies, or None if the condition was not met. For CLAIM it has the key's value or claim, or
    None if the client must retry.
    """

    request_id: int
    stamps: list[bytes]
    records: list[bytes | None]
    failures: list[Failure]
    asked: int
    answered: int


@attrs.frozen
class InquiryReply:
    """Lists the requests that never arrived, or were answered before this message.

    If the client has no answer to one of them, a frame was lost.
    """

    request_id: int
    absent: list[int]


@attrs.frozen
class PollReply:
    """The versions that a replica holds for the changed and the requested keys.

    Attributes:
        log: the log id for the next poll.
        position: the position for the next poll.
        has_gap: whether changes are missing, which invalidates all earlier reports.
        has_more: whether further changes did not fit into this reply.
        reports: 16 bytes per key: its hash and a fingerprint of its version, both big-endian.
    """

    request_id: int
    log: int
    position: int
    has_gap: bool
    has_more: bool
    reports: bytes


@attrs.frozen
class Refused:
    """The whole request failed, for a single reason."""

    request_id: int
    code: FailureCode
    message: str
    retry_after_ms: int = 0
    detail: int = 0
    """A `FailureDetail`, or 0."""
    message_count: int = 0
    """In a connection's last message, the number of messages that the node has sent since the
    handshake, including this one. It is 0 otherwise."""


ClientReply: TypeAlias = (
    WriteReply | ReadReply | TouchReply | AtomicReply | InquiryReply | PollReply | Refused
)


# --------------------------------------------------------------------------- node <-> node


@attrs.define
class ReplicaWrite:
    """Merge each record into the receiver's replica.

    `round_id` is a cluster-wide unique message id; a resend has the same id and records. `chains`
    lists the trace ids of the client requests being served.
    """

    round_id: int
    deadline: float
    keys: list[bytes]
    records: list[bytes]
    chains: list[int]
    origin: int = 0
    """An `Origin`."""
    traces: list[bytes] = attrs.field(factory=list)
    """The span for each of `chains` (see `telemetry.spans`), or empty bytes for an untraced
    request. The list is empty if no request is traced."""
    left_out: list[tuple[str, int]] = attrs.field(factory=list)
    """Reserved; always empty."""
    may_reread: bool = False
    """Reserved."""
    is_strict: bool = False
    """Reserved."""
    is_recount: bool = False
    """Whether the records are guesses that a register has replaced. The receiver then answers as
    if that register were an ordinary record."""


@attrs.define
class ReplicaWriteReply:
    """Acknowledges that all records were merged, except those blocked by a higher stamp or ballot.

    `higher` lists their indices, each with the held record's stamp or the promised ballot. `boot`
    is the responder's boot. If `refused` is nonzero (a `FailureCode`), nothing was merged.
    """

    round_id: int
    boot: int
    higher: list[tuple[int, bytes]]
    refused: int = 0
    warming: int = 0
    """`NonVoting` flags for the tables in which this ack does not count, despite the merge."""
    boots: list[tuple[str, int]] = attrs.field(factory=list)
    """Node boots that the receiver may not know yet. They invalidate answers from older boots."""
    forgotten: bytes = b""
    """Accompanies `higher`: the replica cannot tell whether it once held refused records with
    stamps up to this one."""


@attrs.define
class ReplicaRead:
    """Read each key from the local replica.

    `versions` lists the sender's own versions (see `core.storage.record.version`), with empty bytes
    for absent keys. The reply omits keys whose versions match. If the list is empty, it omits none.
    """

    round_id: int
    deadline: float
    keys: list[bytes]
    versions: list[bytes]
    chains: list[int]
    after: int = 0
    """The offset of these keys within the round. It is echoed in the reply."""
    traces: list[bytes] = attrs.field(factory=list)
    """The span for each of `chains`; see `ReplicaWrite`."""
    stamps_only: bool = False
    """Whether a write is reading in order to choose its stamp. If so, the reply needs only one
    tombstone with the highest clock reading among the keys' records."""


@attrs.define
class ReplicaReadReply:
    """The records at the listed indices.

    The other keys below `covered` match the versions in the request.

    A reply never exceeds a frame: it covers the first `covered` keys, and the rest are requested
    again.
    """

    round_id: int
    boot: int
    covered: int
    indices: list[int]
    records: list[bytes | None]
    refused: int = 0
    after: int = 0
    """The request's `after`, so that a duplicate of an earlier reply is not mistaken for
    the next."""
    boots: list[tuple[str, int]] = attrs.field(factory=list)
    """Node boots that the receiver may not know yet. They invalidate answers from older boots."""
    promised: list[int] = attrs.field(factory=list)
    """Indices of keys with a promised ballot above the held record. The replica does not vote for
    those keys."""
    warming: int = 0
    """`NonVoting` flags for the tables in which this reply does not count."""
    left_out: list[tuple[str, int]] = attrs.field(factory=list)
    """Reserved; always empty."""
    room_bytes: int = 0
    """For `stamps_only`, the memory available for client writes."""

    def fits(self, asked: int) -> bool:
        """Return whether this is a well-formed reply to a request for `asked` keys."""
        named = (*self.indices, *self.promised)
        return (
            0 < self.covered <= asked
            and len(self.indices) == len(self.records)
            and (not named or (min(named) >= 0 and max(named) < self.covered))
        )


ReplicaRequest: TypeAlias = ReplicaWrite | ReplicaRead
ReplicaReply: TypeAlias = ReplicaWriteReply | ReplicaReadReply


def answer_name(reply: object) -> str:
    """Return a reply's label in traces: `ok`, the failure code's name, or `newer`.

    `newer` means that the owner holds a higher stamp or ballot.
    """
    if failures := getattr(reply, "failures", None):
        return _CODE_NAMES[failures[0].code]
    if code := reply.code if type(reply) is Refused else getattr(reply, "refused", 0):
        return _CODE_NAMES.get(code, "refused")
    return "newer" if getattr(reply, "higher", None) else "ok"


_CODE_NAMES: Final = {code.value: code.name.lower() for code in FailureCode}
