"""Messages to the replicator, and its notices about records."""

from collections.abc import Callable, Sequence
from typing import TypeAlias

import attrs

from actors import Ref, Request
from cluster.core.messages.digests import (
    Answer,
    DigestRequest,
    Question,
    RecordsRequest,
)
from cluster.core.messages.operations import (
    AboutRequests,
    ClientRequest,
    DirectMissed,
    DirectRequest,
    Origin,
    ReplicaReply,
    ReplicaRequest,
)
from cluster.core.messages.paxos import (
    RegisterAccept,
    RegisterAccepted,
    RegisterPrepare,
    RegisterPromise,
)
from cluster.core.messages.popularity import PopularKeys
from cluster.core.messages.transfer import (
    RelayedRead,
    RelayedReply,
    TransferRead,
    WarmBits,
    WarmBitsHeard,
)
from cluster.core.owners.known_boots import BootRows
from cluster.core.owners.peer_journals import PositionRow
from cluster.core.replicator.recovery.majority import PossibleLoss
from cluster.core.storage.counting import KeyCount, KeySelection
from cluster.core.telemetry.slow_requests import SlowRequest
from cluster.services.messages.front_door import SendInvalidations, ToSession
from cluster.wire.client_messages import FrameHeader

# --------------------------------------------------------------------------- frames

RecoveryMessage: TypeAlias = TransferRead | WarmBits | WarmBitsHeard
RelayedMessage: TypeAlias = RelayedRead | RelayedReply
RegisterMessage: TypeAlias = RegisterPrepare | RegisterPromise | RegisterAccept | RegisterAccepted
RepairMessage: TypeAlias = DigestRequest | RecordsRequest | DirectMissed
PeerMessage: TypeAlias = (
    ReplicaRequest
    | ReplicaReply
    | RegisterMessage
    | RepairMessage
    | RecoveryMessage
    | RelayedMessage
    | PopularKeys
)


@attrs.define  # made for every frame: frozen ones cost three times as much
class ClientBatch:
    """The requests of one turn of a client."""

    session_id: int
    reply_to: Ref[ToSession]
    header: FrameHeader
    requests: list[ClientRequest | DirectRequest | AboutRequests]
    size_bytes: int
    connection: int = 0
    """Number of the connection; each new connection of this node gets a higher one."""
    on_unanswered: Callable[[int], None] = lambda _: None
    """Called with the number of requests that want an answer and will get none."""
    on_taken: Callable[[], None] = lambda: None
    """Called when the replicator has served or begun its requests, so that more may follow."""
    wants_early: bool = False
    """Whether the session takes an `EarlyWriteReply`."""
    is_ordered: bool = False
    """Whether the node's own actor `ordered` sends it, which alone may use reserved keys."""


@attrs.frozen
class ClientGone:
    """The client's connection ended; its reply cache is dropped some time later."""

    session_id: int
    connection: int


def tell_gone(replicator: Ref[ClientGone], session_id: int, connection: int) -> None:
    """Send `ClientGone` behind the client's last requests, so that those are still executed."""
    gone = ClientGone(session_id, connection)
    if not replicator.tell(gone):
        replicator.tell_control(gone)  # it must not be lost, though the mailbox is full


@attrs.define  # made for every frame: frozen ones cost three times as much
class PeerBatch:
    """Replica messages of a peer that have arrived together."""

    sender: str
    boot: int
    header: FrameHeader
    messages: list[PeerMessage]
    size_bytes: int


@attrs.frozen
class BootsKnown:
    """Tells the front door the rows of `KnownBoots` and `PeerJournals` that have changed."""

    boots: BootRows
    reached: tuple[PositionRow, ...]
    floors: tuple[PositionRow, ...]
    legacy: tuple[PositionRow, ...]
    compared: tuple[PositionRow, ...]


@attrs.frozen
class WaitIdle(Request[None]):
    """Asks `replicator` to answer as soon as no client request is pending."""


# --------------------------------------------------------------------------- background delivery


@attrs.frozen
class Deliver:
    """Asks the replicator to write records unchanged to one peer; `Delivered` answers.

    Attributes:
        reply_to: the actor that is told the outcome.
        token: identifies the delivery; chosen by the sender.
        node_id: the receiver.
        keys: at most 1,024.
        records: one for each key; None: the records in the local table at the time of sending,
            without the keys that it lacks.
        origin: the reason for the delivery.
        timeout_s: seconds for the whole delivery, resends included.
        ring: digest of the ring by which the receiver owns the keys; None: any ring.
        session_id: the repair session that it is a part of, for the trace; 0: none.
    """

    reply_to: "Ref[Delivered]"
    token: int
    node_id: str
    keys: list[bytes]
    records: list[bytes] | None
    origin: Origin
    timeout_s: float
    ring: int | None = None
    session_id: int = 0


@attrs.frozen
class Delivered:
    """A delivery has ended.

    Attributes:
        token: the token of `Deliver`.
        ok: whether the peer has acknowledged all records.
        took_s: seconds since it began.
        keys: how many were sent.
        bytes: size of the keys and records, without resends.
        reason: why it failed; empty if it is ok.
        code: the `FailureCode` of the failure; 0: it is ok.
    """

    token: int
    ok: bool
    took_s: float
    keys: int
    bytes: int
    reason: str
    code: int = 0


@attrs.frozen
class Missed:
    """Reports that an owner has not acknowledged completed writes.

    Attributes:
        node_id: the owner.
        keys: the keys that it missed.
        records: their records, as written.
        partitions: partitions of which it missed further writes that could not be listed.
    """

    node_id: str
    keys: list[bytes]
    records: list[bytes]
    partitions: tuple[int, ...] = ()


@attrs.frozen
class UncertainWrites:
    """Reports writes that ended without completing, so that owners may differ."""

    partitions: tuple[int, ...]


# --------------------------------------------------------------------------- comparing replicas


@attrs.frozen
class DigestQuestion(Request[Answer]):
    """Asks `replicator` for the digests or records that it would send to `node_id`."""

    node_id: str
    request: Question
    ring: int | None = None
    """Digest of the ring that the question is about; None: the current ring."""


@attrs.frozen
class GetDigests(Request["list[int]"]):
    """Asks `replicator` for the root digests of all partitions, or the leaf digests of one."""

    partition: int | None = None


@attrs.frozen
class GetRootSums(Request["dict[str, int]"]):
    """Asks `replicator` for the sum of the roots of some partitions, for each of some peers.

    The answer leaves out peers that need a comparison whatever the sum is: in one of their
    partitions the digests are stale, or something waits to be purged.
    """

    partitions: dict[str, Sequence[int]]


@attrs.frozen
class ComparedEqual:
    """Tells `replicator` that replicas of another owner were found equal to the local ones.

    Attributes:
        node_id: the other owner.
        at_ms: wall clock of one of the two nodes, in milliseconds, before the comparison began.
        partitions: partitions that were compared completely, and for which the other owner queues
            no hints.
        except_leaves: `partition * 256 + leaf` of those of their leaves that differed. A leaf also
            counts as equal if one of the two only lacks tombstones or expired records
            (`core.replicator.purging.tombstone_gc`).
        boot: boot of the other owner; 0: unknown.
        told_ms: the latest known reading of the other owner's clock; 0: none.
        lacking_leaves: of the equal leaves, those in which one of the two lacks the deleted or
            expired record of a register; None: this was not checked.
        purges_early: whether both nodes purge tombstones early.
        flushes: the other owner's last `DigestReply.flushes`.
    """

    node_id: str
    at_ms: int
    partitions: list[int]
    except_leaves: list[int]
    boot: int = 0
    lacking_leaves: list[int] | None = None
    told_ms: int = 0
    purges_early: bool = False
    flushes: int | None = None


@attrs.frozen
class MergeRecords(Request[int]):
    """Asks `replicator` to merge records that an owner has sent on request.

    They are checked like the records of any replica write. The answer is the number of records that
    changed the table. It fails with `OtherRingError` if the ring by which both nodes own the keys
    is no longer current.
    """

    keys: list[bytes]
    records: list[bytes]
    ring: int | None = None
    """Digest of the ring by which both own the keys; None: the current ring."""


# --------------------------------------------------------------------------- looking in


@attrs.frozen
class GetRecord(Request["bytes | None"]):
    """Asks `replicator` for the record of a key in its own table."""

    key: bytes


@attrs.frozen
class RecordPage:
    """A page of this node's keys; `cursor` is empty on the last page."""

    keys: list[bytes]
    cursor: str
    epoch: int = 0
    """Of the ring by which this node holds them; 0: none."""
    is_recovering: bool = False
    """Whether some of its replicas may still lack keys."""
    voting: int = 0
    """The partitions whose replicas vote, as a bitmap."""


@attrs.frozen
class ScanKeys(Request[RecordPage]):
    """Asks `replicator` for the visible keys in its own table, page by page."""

    cursor: str = ""
    limit: int = 100
    prefix: bytes = b""
    """Only keys that begin with this are wanted."""
    part: bytes = b""
    """Only keys that have this somewhere in them are wanted."""
    with_claims: bool = False
    """Whether absent keys are wanted, too, if a client is loading their value."""


@attrs.frozen
class CountedKeys:
    """The counts of some partitions at this node. `RecordPage` explains the other fields."""

    counts: list[KeyCount]
    epoch: int
    is_recovering: bool
    voting: int


@attrs.frozen
class CountKeys(Request[CountedKeys]):
    """Asks `replicator` to count its visible keys, from a partition on."""

    partition: int
    selection: KeySelection


@attrs.frozen
class Eviction:
    """A record that this node evicted, the stamp of its eviction marker, and the marker's age."""

    key: bytes
    stamp: bytes
    age_s: float


@attrs.frozen
class EvictionPage:
    """Some evictions in order; `last` is the number of the last of them."""

    evictions: list[Eviction]
    last: int


@attrs.frozen
class GetEvictions(Request[EvictionPage]):
    """Asks `replicator` for its evictions after this number, as far as it remembers them."""

    after: int = 0


@attrs.frozen
class GetSlowRequests(Request[list[SlowRequest]]):
    """Asks `replicator` for the slowest requests that it has coordinated lately, slowest first."""


@attrs.frozen
class LargeKeys:
    """The largest records of some partitions, as (bytes, key), largest first.

    Attributes:
        keys: the records; bytes are those of key and record.
        partition: the partition to continue with; None: these were the last ones.
    """

    keys: list[tuple[int, bytes]]
    partition: int | None


@attrs.frozen
class FindLargeKeys(Request[LargeKeys]):
    """Asks `replicator` for its largest visible records, in slices of a few thousand records."""

    partition: int = 0
    """The first partition to look at."""
    limit: int = 20
    over: int = 0
    """Only records with more bytes are wanted."""


@attrs.frozen
class GetReplicatorStatistics(Request["dict[str, int]"]):
    """Asks `replicator` for its counters and gauges.

    They are named like its metrics, without the prefix.
    """


@attrs.frozen
class RecoveryStatus:
    """How many partitions of this node are recovering, and how many those of its peers.

    Attributes:
        recovering: partitions whose local replica is recovering and does not vote.
        owned: partitions that this node owns.
        peers: number of recovering partitions by node, as last reported.
        without_quorum: partitions whose keys cannot be used at `QUORUM` now.
        loss: the writes that may be lost; None: there are none, or that was acknowledged.
        without_room: the undersized peers that have no room for new keys.
        is_too_small: whether this node is undersized, and has lately refused records.
        needing_void: the peers that have announced that they need the void members back.
    """

    recovering: int
    owned: int
    peers: dict[str, int]
    without_quorum: int = 0
    loss: PossibleLoss | None = None
    without_room: frozenset[str] = frozenset()
    is_too_small: bool = False
    needing_void: frozenset[str] = frozenset()


@attrs.frozen
class AcknowledgeLoss(Request[PossibleLoss | None]):
    """Asks `replicator` to stop reporting a possible loss; the answer is that loss, if any."""


@attrs.frozen
class PurgingStatus:
    """What waits to be purged at this node, and for which comparisons.

    Attributes:
        marker_bytes: memory of its tombstones, expiry markers and retired registers.
        compared: by node that shares partitions with it, the sum of their comparisons since it
            does. Each counts with the share of the leaves that it has found equal.
        baseline_bytes: for the same nodes, `marker_bytes` at their latest comparison, or when this
            node last loaded or pulled replicas, whichever was later.
        is_disk_behind: whether its journal is far behind, or lacks the current ring.
        is_full: whether it has lately refused a write for lack of memory.
    """

    marker_bytes: int
    compared: dict[str, float]
    baseline_bytes: dict[str, int]
    is_disk_behind: bool
    is_full: bool


@attrs.frozen
class GetPurging(Request[PurgingStatus]):
    """Asks `replicator` what its purging waits for."""


@attrs.frozen
class GetRecovery(Request[RecoveryStatus]):
    """Asks `replicator` how many partitions are recovering."""


@attrs.frozen
class Followed:
    """Tells the replicator that a client follows these partitions.

    `partitions` is encoded as in `Follow`.
    """

    session: Ref[SendInvalidations]
    partitions: bytes
