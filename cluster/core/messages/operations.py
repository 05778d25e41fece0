"""Requests of clients to a node, and messages of coordinators to owners, as plain data.

Every operation is a batch: a single `set` is a `Write` of one key. One request has one level, one
deadline and one reply. Keys and their values are columns (lists of equal length), because an item
of a batch is far cheaper than a message of its own. Stamps, records, bodies and versions are the
bytes of `core.storage.record`.

Deadlines are seconds on the clock of the process that holds the object. The codec sends the time
that is left when the frame is written, because the clocks of two machines differ. That time does
not run while the frame waits in a socket, so writes also have a `wall_deadline_ms`.

Messages that exist for each request are not frozen, because that triples the cost of creating one.
They must not be changed all the same once they are sent.

The types live in the core because the quorum machines consume and produce them. They know nothing
of encoding.
"""

import enum
from collections.abc import Iterable
from typing import Final, TypeAlias

import attrs

_U64_MAX: Final = (1 << 64) - 1

INQUIRY_IDS_MAX: Final = 1000
"""Most requests that one `Inquiry` asks about; a node ignores further ones."""


class FailureCode(enum.IntEnum):
    """Why an operation, or one key of it, failed; the number is part of the protocol."""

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
    """The receiver has another ring than the sender; nothing was attempted."""
    INVALID = 7
    """A key, value, ttl or level is out of its limits; nothing was attempted."""
    VALUE_TOO_LARGE = 8
    """A value exceeds the node's limit; nothing was attempted."""
    INTERNAL = 9
    """The node failed while it worked on the request; whether a write took effect is unknown."""
    TOO_OLD = 10
    """A stamp is so old that later deletes may have been purged; nothing was attempted."""
    WARMING = 11
    """The owner is recovering its replica after a restart, or is a new one; nothing was
    attempted."""
    FULL = 12
    """The node has no memory left for it; nothing was attempted."""
    LEVEL_CONFLICT = 13
    """Nodes of earlier releases refuse to write a key of level LINEARIZABLE at a lower one. An
    owner that has no record of that level yet may have taken the write."""
    WRONG_VALUE = 14
    """The key's value does not allow it: it is no integer, or the sum is too large. Nothing
    changed."""
    UNAUTHORIZED = 15
    """The identity behind the request is no longer valid; nothing was attempted."""
    FORBIDDEN = 16
    """The identity behind the request has no permission for it; nothing was attempted."""


NOT_REFUSED: Final = 0
"""Stands in place of a `FailureCode` if a request is accepted."""


class FailureDetail(enum.IntEnum):
    """Tells refusals with the same code apart; the number is part of the protocol."""

    OTHER = 1
    NOT_BEGUN = 2
    """The deadline had passed when this copy of the request was read."""
    UNKNOWN_TOPIC = 3
    UNKNOWN_ARGUMENT = 4
    LASTING = 5
    """The reason does not pass by waiting."""
    UNFINISHED = 6
    """The same request continues the work."""
    KEY_LENGTH = 7
    """A key is empty or too long."""
    NOT_LISTENING = 8
    """A request could not be relayed, because nothing listens at the address of its member."""
    ACTOR_STALLED = 9
    """A status topic needs an actor that is stuck or slow. It may accept the argument `partial`."""


class Effect(enum.IntEnum):
    """How much of a failed operation was done. Of several failures, the highest counts."""

    NONE = 0
    UNKNOWN = 1
    PARTIAL = 2


class AtomicKind(enum.IntEnum):
    """What an `Atomic` does with each key; the number is part of the protocol."""

    ADD = 1
    """Set it if it is absent. A short value then counts as a lock, see `NO_LOCK`."""
    REPLACE = 2
    """Set it if it exists and meets its condition."""
    DELETE = 3
    """Delete it if it exists and meets its condition."""
    INCREMENT = 4
    """Add to its integer, or to 0 if it is absent."""
    COMMAND = 5
    """Execute calls of commands, see `core.commands`. Releases without them refuse it."""
    UPDATE = 6
    """As REPLACE, but it keeps its expiry. Releases up to 0.2.0 refuse it."""
    CLAIM = 7
    """Claim it if it is absent, see `core.storage.claims`. Releases up to 0.3.0 refuse it."""

    @property
    def verb(self) -> str:
        """The name of the client's method for it."""
        return "incr" if self is AtomicKind.INCREMENT else self.name.lower()


NO_TTL: Final = 0
"""The `ttl_ms` of a value that never expires."""

STAMP_FOLLOWS: Final = b"\0"
"""Begins a condition that is a stamp. Other conditions are bodies, which begin with an encoding."""

NO_LOCK: Final = bytes(17)
"""As the condition of an ADD: the value is no lock (`replicator.paxos.locks`). Nodes up to 0.4.0
ignore it."""


class Origin(enum.IntEnum):
    """Why a record is written to a replica; the number is part of the protocol."""

    CLIENT = 0
    """A client writes it now."""
    HINT = 1
    """The replica missed it while it was unreachable."""
    REPAIR = 2
    """An owner holds it now, and the replica was seen to lack it, or may lack it."""
    TRANSFER = 3
    """Owners compare or hand over whole partitions."""
    WRITE_BACK = 4
    """A client waits for it, but it is no newer than the write that it comes from: a record that a
    read found, a touch or an expire."""


class NonVoting(enum.IntFlag):
    """Where the answer of an owner does not count; the bits are part of the protocol."""

    CURRENT = 1
    """In the current table: the replica is being recovered."""
    TARGET = 2
    """In the target table: the node has not confirmed the ring since it started."""


FULL_VOTE: Final = 0
"""The empty set of `NonVoting`: the answer counts everywhere."""


@attrs.frozen
class Failure:
    """The failure of one key of a batch."""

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
    """Time to live of all keys in milliseconds; 0: no expiry. See also `record.FIXED_EXPIRY`."""
    trace: bytes = b""
    """The span that the request belongs to, see `telemetry.spans`; empty: it is not traced."""
    tried: bytes = b""
    """The stamps with which the client itself has sent the keys to owners, latest last: an owner
    may have taken one of them. Empty: no node has received this write before."""
    wall_deadline_ms: int = 0
    """The deadline on the receiver's wall clock, as the client estimates it; 0: unknown. It is set
    when the request is sent. Releases up to 0.8.0 neither send nor read it."""


@attrs.define
class Delete:
    """Write a tombstone for each key, whether or not it exists."""

    request_id: int
    level: int
    deadline: float
    keys: list[bytes]
    trace: bytes = b""
    """The span that the request belongs to; empty: it is not traced."""
    tried: bytes = b""
    """The stamps with which the client itself has sent the keys to owners; see `Write`."""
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
    """The span that the request belongs to; empty: it is not traced."""
    known: list[bytes] = attrs.field(factory=list)
    """For each key the stamp of a value that the client has, so that the answer may leave it out
    (`record.without_known`); or an empty list. Releases up to 0.3.0 send every value."""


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
    """The span that the request belongs to; empty: it is not traced."""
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
    """0: no expiry."""
    trace: bytes = b""
    """The span that the request belongs to; empty: it is not traced."""
    wall_deadline_ms: int = 0
    """See `Write`."""


@attrs.define
class Atomic:
    """Read, decide and write each key in one step, at level LINEARIZABLE.

    Columns have one item per key, or none at all if the kind does not use them.
    """

    request_id: int
    level: int
    """LINEARIZABLE, or QUORUM for an ADD with `NO_LOCK`; see `replicator.requests.fills`."""
    deadline: float
    keys: list[bytes]
    kind: int
    """An `AtomicKind`."""
    bodies: list[bytes]
    """For ADD and REPLACE the new value; for INCREMENT the amount, an integer as msgpack encodes
    it; for COMMAND the calls. Each is `encoding byte | value`, as in `Write`."""
    conditions: list[bytes]
    """For REPLACE and DELETE: a zero byte and the stamp that the key must have, or the body that it
    must hold. Empty bytes, or an empty column: any value will do. For COMMAND: the same, and a
    stamp of zeros for a key that must be absent. A claim's token counts as its stamp. For ADD:
    `NO_LOCK`, or nothing."""
    ttl_ms: int = 0
    """Time to live of the new value in milliseconds; 0: no expiry. INCREMENT keeps the expiry of an
    existing key, and uses this only for an absent one."""
    trace: bytes = b""
    """The span that the request belongs to; empty: it is not traced."""
    wall_deadline_ms: int = 0
    """See `Write`."""


@attrs.frozen
class Settled:
    """The client has the outcome of all its requests below this id.

    The node can drop these from its reply cache.
    """

    below: int


@attrs.frozen
class Inquiry:
    """Which of the requests with these ids is the node not working on?

    The answer is an `InquiryReply`; there is none if it works on all of them. Releases up to 0.5.0
    do not know it.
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
    """The sum of the boots that the client last received from this node, including the node's own;
    0: none. If the node knows other boots by now, the answer contains all of them."""


@attrs.define
class DirectRead:
    """Answer with the local replica of each key; the client compares the replicas itself.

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
    """Whether no other owner is asked; for statistics."""
    readers: list[bytes] = attrs.field(factory=list)
    """For each key, the id of the owner that sends its value. Other owners leave out large values,
    except up to release 0.6.0."""


@attrs.define
class DirectMissed:
    """These nodes have not acked the records that the receiver holds for these keys.

    The client that wrote them does not resend them, so the receiver keeps hints for the nodes. A
    coordinator that owns no replica sends this, too. There is no answer.
    """

    keys: list[bytes]
    nodes: list[str]


@attrs.define
class Poll:
    """A shared near cache asks which keys have changed after a position in the node's change log.

    The answer is a `PollReply`, or a refusal if the node's ring does not have the digest `ring`.
    Releases up to 0.6.0 do not know it.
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
    """A call as the client's caller saw it, see `telemetry.calls.Call`. There is no answer.

    `ago_s` and the times of steps are seconds before the report was sent. `left_out` counts the
    failed calls before this one that the client does not report, as there were too many. Releases
    up to 0.4.0 neither send nor read `reason` and `left_out`.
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
    """The sum by which a client identifies the boots that it last received: `DirectWrite.heard`."""
    return sum(boot for _, boot in boots) & _U64_MAX


def chain_of(session_id: int, request_id: int) -> int:
    """The id of one client request in the trace records of every node.

    It has the low 32 bits of the session above the low 32 bits of the request. So it is readable in
    hexadecimal, and the client knows it without asking.
    """
    return (session_id & 0xFFFFFFFF) << 32 | (request_id & 0xFFFFFFFF)


def client_of(chain: int) -> int:
    """The part of a chain that all requests of its session have in common."""
    return chain >> 32


ClientRequest: TypeAlias = Write | Delete | Read | Touch | Expire | Atomic
AboutRequests: TypeAlias = Settled | Inquiry
"""Messages of clients about their earlier requests. They have no keys."""
DirectRequest: TypeAlias = DirectWrite | DirectRead | DirectMissed | Poll
UNANSWERED: Final = (Settled, DirectMissed)
"""Messages of clients that get no answer. They have no request id."""


# --------------------------------------------------------------------------- node -> client


@attrs.define
class WriteReply:
    """The outcome of a `Write` or `Delete`.

    A key in `failures` has failed. A key in `restamped` was written with the stamp given there.
    Every other key was written with `stamp`.

    At level LINEARIZABLE, `contended` has the indices of keys that another coordinator has written
    recently, so that this one needed a prepare.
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
    """The keys in `restamped` are written; the reply for all keys follows.

    Only the Redis port of the same node gets this, whose requests have the keys of many clients.
    """


@attrs.define
class ReadReply:
    """The outcome of a `Read`: a record per key, None where no asked owner has one.

    Tombstones and expired records (as GONE) are answered as records, because a session needs their
    stamps.

    `whole_since_ms` is only for clients up to 0.4.0, which believe that all owners lack a key if it
    is above 0 and before the stamp that they have seen. It is 1 at level ALL. In other replies it
    is 0, and is left off the wire.
    """

    request_id: int
    records: list[bytes | None]
    failures: list[Failure]
    asked: int
    answered: int
    whole_since_ms: int = 0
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

    `stamps` has for each key the stamp with which it was written. It has empty bytes if the
    condition was not met, so that nothing was written. `records` has what the key holds now if the
    client cannot know it: the sum, or the record that did not meet the condition (None: the key is
    absent). For COMMAND it has a record whose value is the answers, or None if the condition was
    not met. For CLAIM it has the key's value or claim, or None if the client has to ask again.
    """

    request_id: int
    stamps: list[bytes]
    records: list[bytes | None]
    failures: list[Failure]
    asked: int
    answered: int


@attrs.frozen
class InquiryReply:
    """The requests with these ids have not arrived, or were answered before this message.

    So if the client has no answer to one of them, a frame was lost.
    """

    request_id: int
    absent: list[int]


@attrs.frozen
class PollReply:
    """The versions that a replica holds of the changed and the requested keys.

    Attributes:
        request_id: that of the `Poll`.
        log: the log id for the next poll.
        position: the position for the next poll.
        has_gap: whether changes are missing, which cancels all earlier reports.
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
    """The whole request has failed, for one reason."""

    request_id: int
    code: FailureCode
    message: str
    retry_after_ms: int = 0
    detail: int = 0
    """A `FailureDetail`, or 0. Nodes up to release 0.2.0 send none."""
    message_count: int = 0
    """In the last message of a connection: how many the node has sent on it after the handshake,
    with this one. Otherwise 0, and from nodes up to release 0.5.0."""


ClientReply: TypeAlias = (
    WriteReply | ReadReply | TouchReply | AtomicReply | InquiryReply | PollReply | Refused
)


# --------------------------------------------------------------------------- node <-> node


@attrs.define
class ReplicaWrite:
    """Merge each record into the receiver's replica.

    `round_id` is a message id of the sender, unique over all nodes; a resend has the same id and
    the same records. `chains` has the trace ids of the client requests that this serves.
    """

    round_id: int
    deadline: float
    keys: list[bytes]
    records: list[bytes]
    chains: list[int]
    origin: int = 0
    """An `Origin`."""
    traces: list[bytes] = attrs.field(factory=list)
    """For each of the chains the span that it belongs to, see `telemetry.spans`; empty bytes: it
    is not traced. The list is empty if none of them is."""
    left_out: list[tuple[str, int]] = attrs.field(factory=list)
    """Owners that the records were not sent to, as the coordinator could not reach them, each with
    the milliseconds for which that matters to readers: see `core.owners.release_0_2`."""
    may_reread: bool = False
    """For WRITE_BACK: whether the read begins again if the records are refused. Only owners of
    release 0.2.0 look at it."""
    is_strict: bool = False
    """Whether the sender restamps only after sure refusals; False from release 0.2.0."""
    is_recount: bool = False
    """Whether the records are guesses that a register has replaced. The receiver then answers as
    if that register were an ordinary record. Releases up to 0.3.0 answer with its ballot."""


@attrs.define
class ReplicaWriteReply:
    """Every record was merged, except those that something higher blocks.

    `higher` has the indices of these, each with the stamp of the record that the receiver holds, or
    with a ballot that it has promised. `boot` is the boot of the replica that answers. If `refused`
    is not 0 (a `FailureCode`), nothing was merged.
    """

    round_id: int
    boot: int
    higher: list[tuple[int, bytes]]
    refused: int = 0
    warming: int = 0
    """Where this ack does not count, although the records are merged: a set of `NonVoting`."""
    boots: list[tuple[str, int]] = attrs.field(factory=list)
    """Boots of nodes that the receiver may not know: answers from older boots no longer count."""
    forgotten: bytes = b""
    """With `higher`: the replica may have held refused records up to this stamp, and has forgotten
    it. Empty from release 0.2.0, which does not know."""


@attrs.define
class ReplicaRead:
    """Answer with the local replica of each key.

    `versions` (see `core.storage.record.version`; empty bytes for absent keys) has those that the
    sender holds. Keys with an equal version are left out of the reply. If the list is empty, none
    are.
    """

    round_id: int
    deadline: float
    keys: list[bytes]
    versions: list[bytes]
    chains: list[int]
    after: int = 0
    """How many keys of the round come before these; repeated in the answer."""
    traces: list[bytes] = attrs.field(factory=list)
    """The span of each of the chains; see `ReplicaWrite`."""
    stamps_only: bool = False
    """Whether a write asks, to make its stamp. Then one tombstone with the highest clock reading of
    all the replicas is enough as an answer."""


@attrs.define
class ReplicaReadReply:
    """The records at the listed indices.

    The other keys below `covered` have the versions that were sent.

    A reply never exceeds a frame: a replica answers the first `covered` keys, and is asked again
    for the rest.
    """

    round_id: int
    boot: int
    covered: int
    indices: list[int]
    records: list[bytes | None]
    refused: int = 0
    after: int = 0
    """The request's `after`, so that a repeated earlier answer is not taken for the next one."""
    boots: list[tuple[str, int]] = attrs.field(factory=list)
    """Boots of nodes that the receiver may not know: answers from older boots no longer count."""
    promised: list[int] = attrs.field(factory=list)
    """Indices of keys for which a ballot above the replica is promised, so that the replica does
    not vote."""
    warming: int = 0
    """Where this answer does not count: a set of `NonVoting`."""
    left_out: list[tuple[str, int]] = attrs.field(factory=list)
    """Owners that recent writes to the replica have left out, as in `ReplicaWrite`."""
    room_bytes: int = 0
    """For `stamps_only`: the memory that is left for writes of clients; 0 up to release 0.3.0."""

    def fits(self, asked: int) -> bool:
        """Whether this can be the answer to a question about so many keys."""
        named = (*self.indices, *self.promised)
        return (
            0 < self.covered <= asked
            and len(self.indices) == len(self.records)
            and (not named or (min(named) >= 0 and max(named) < self.covered))
        )


ReplicaRequest: TypeAlias = ReplicaWrite | ReplicaRead
ReplicaReply: TypeAlias = ReplicaWriteReply | ReplicaReadReply


def answer_name(reply: object) -> str:
    """How traces name an answer: `ok`, the reason for a refusal, or `newer`.

    That means that the owner holds a higher stamp or ballot.
    """
    if failures := getattr(reply, "failures", None):
        return _CODE_NAMES[failures[0].code]
    if code := reply.code if type(reply) is Refused else getattr(reply, "refused", 0):
        return _CODE_NAMES.get(code, "refused")
    return "newer" if getattr(reply, "higher", None) else "ok"


_CODE_NAMES: Final = {code.value: code.name.lower() for code in FailureCode}
