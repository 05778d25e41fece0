"""Messages to the replicator, and its replies and notifications."""

from collections.abc import Callable, Mapping, Sequence
from typing import TypeAlias

import attrs

from actors import Ref, Request
from cluster.core.log.memory import DiskRoom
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
from cluster.core.owners.availability import Availability
from cluster.core.owners.known_boots import BootRows
from cluster.core.owners.memory_sizes import UNLIMITED_BYTES
from cluster.core.owners.peer_journals import PositionRow
from cluster.core.replicator.recovery.majority import PossibleLoss
from cluster.core.storage.counting import KeyCount, KeySelection
from cluster.core.storage.memory.state_census import StateGroup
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


@attrs.define  # not frozen: one is created per frame, and frozen ones cost three times as much
class ClientBatch:
    """The requests that a client connection submits in one scheduling turn."""

    session_id: int
    reply_to: Ref[ToSession]
    header: FrameHeader
    requests: list[ClientRequest | DirectRequest | AboutRequests]
    size_bytes: int
    connection: int = 0
    """The connection's sequence number. Newer connections to this node have higher numbers."""
    on_unanswered: Callable[[int], None] = lambda _: None
    """Called with the number of requests that expect a reply but will not get one."""
    on_taken: Callable[[], None] = lambda: None
    """Called once the replicator has served or started the requests, to release backpressure."""
    wants_early: bool = False
    """Whether the session accepts an `EarlyWriteReply`."""
    is_ordered: bool = False
    """Whether the sender is the local `ordered` actor, which alone may use reserved keys."""


@attrs.frozen
class ClientGone:
    """A client's connection has closed. The client's reply cache is dropped after a delay."""

    session_id: int
    connection: int


def tell_gone(replicator: Ref[ClientGone], session_id: int, connection: int) -> None:
    """Queue `ClientGone` after the client's last requests, so that they are still executed."""
    gone = ClientGone(session_id, connection)
    if not replicator.tell(gone):
        replicator.tell_control(gone)  # the mailbox is full, but this must not be lost


@attrs.define  # not frozen: one is created per frame, and frozen ones cost three times as much
class PeerBatch:
    """Replication messages that arrived together from one peer."""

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
    """Asks the replicator to write records unchanged to one peer. It replies with `Delivered`.

    Attributes:
        reply_to: the actor that receives the outcome.
        token: identifies the delivery; chosen by the sender.
        node_id: the receiver.
        keys: the keys to write, at most 1,024.
        records: one record per key. If None, the records are read from the local table at send
            time, and missing keys are skipped.
        origin: the reason for the delivery.
        timeout_s: timeout for the whole delivery, including resends.
        ring: digest of the ring in which the receiver owns the keys, or None for any ring.
        session_id: id of the enclosing repair session, for tracing; 0 if there is none.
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
        took_s: duration of the delivery.
        keys: number of keys sent.
        bytes: size of the keys and records, excluding resends.
        reason: why the delivery failed; empty on success.
        code: the `FailureCode`, or 0 on success.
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
        partitions: partitions in which it missed other writes that could not be listed.
    """

    node_id: str
    keys: list[bytes]
    records: list[bytes]
    partitions: tuple[int, ...] = ()


@attrs.frozen
class UncertainWrites:
    """Reports partitions in which writes did not complete, so their replicas may differ."""

    partitions: tuple[int, ...]


# --------------------------------------------------------------------------- comparing replicas


@attrs.frozen
class DigestQuestion(Request[Answer]):
    """Asks `replicator` for the digests or records that it would send to `node_id`."""

    node_id: str
    request: Question
    ring: int | None = None
    """Digest of the ring that the question refers to, or None for the current ring."""


@attrs.frozen
class GetDigests(Request["list[int]"]):
    """Asks `replicator` for the root digests of all partitions, or the leaf digests of one."""

    partition: int | None = None


@attrs.frozen
class GetRootSums(Request["dict[str, int]"]):
    """Asks `replicator` to sum the root digests of the partitions listed for each peer.

    The answer omits peers that need a comparison regardless of the sum, because one of their
    partitions has stale digests or records waiting to be purged.
    """

    partitions: dict[str, Sequence[int]]


@attrs.frozen
class ComparedEqual:
    """Tells `replicator` that a comparison found another owner's replicas equal to the local ones.

    Attributes:
        node_id: the other owner.
        at_ms: a wall clock reading taken on either node before the comparison began.
        partitions: partitions that were fully compared, except those that either node excludes from
            purging (`DigestReply.hinted`).
        except_leaves: the leaves that differed, each as `partition * 256 + leaf`. A leaf counts as
            equal if it differs only in tombstones or expired records that one node may already have
            purged (see `core.replicator.purging.tombstone_gc`).
        boot: the other owner's boot, or 0 if unknown.
        told_ms: the latest known reading of the other owner's clock, or 0.
        lacking_leaves: the equal leaves in which either node lacks a deleted or expired register.
        purges_early: whether both nodes purge tombstones early.
        flushes: the highest `DigestReply.flushes` that the other owner reported.
    """

    node_id: str
    at_ms: int
    partitions: list[int]
    except_leaves: list[int]
    boot: int = 0
    lacking_leaves: list[int] = attrs.field(factory=list)
    told_ms: int = 0
    purges_early: bool = False
    flushes: int | None = None


@attrs.frozen
class MergeRecords(Request[int]):
    """Asks `replicator` to merge records that an owner has sent on request.

    They are validated like any replica write. The answer is the number of records that changed the
    table. The request fails with `OtherRingError` if `ring` is no longer current.
    """

    keys: list[bytes]
    records: list[bytes]
    ring: int | None = None
    """Digest of the ring in which both nodes own the keys, or None for the current ring."""


# --------------------------------------------------------------------------- inspection


@attrs.frozen
class GetRecord(Request["bytes | None"]):
    """Asks `replicator` for a key's record in the local table."""

    key: bytes


@attrs.frozen
class RecordPage:
    """A page of this node's keys; `cursor` is empty on the last page."""

    keys: list[bytes]
    cursor: str
    epoch: int = 0
    """Epoch of this node's current ring, or 0 if it has none."""
    is_recovering: bool = False
    """Whether some of this node's replicas may still lack keys."""
    voting: int = 0
    """The partitions whose replicas vote, as a bitmap."""
    is_saved: bool = True
    """If False, the page may reflect unsaved changes, and only counts after `AwaitSaved`."""


@attrs.frozen
class ScanKeys(Request[RecordPage]):
    """Asks `replicator` for one page of the visible keys in the local table."""

    cursor: str = ""
    limit: int = 100
    prefix: bytes = b""
    """Return only keys with this prefix."""
    part: bytes = b""
    """Return only keys that contain this substring."""
    with_claims: bool = False
    """Whether to include absent keys whose value a client is loading."""
    only_deleted: bool = False
    """Whether to list the keys that have a tombstone instead."""


@attrs.frozen
class CountedKeys:
    """Local key counts for some partitions. `RecordPage` describes the other fields."""

    counts: list[KeyCount]
    epoch: int
    is_recovering: bool
    voting: int
    is_saved: bool = True


@attrs.frozen
class CountKeys(Request[CountedKeys]):
    """Asks `replicator` to count its visible keys, starting at `partition`."""

    partition: int
    selection: KeySelection


@attrs.frozen
class AwaitSaved(Request[None]):
    """Asks `replicator` to answer once all changes so far to a range of keys are on the disk.

    It fails with `Unavailable` if there are such changes and the disk does not work.
    """

    prefixes: tuple[bytes, ...]
    partitions: range


@attrs.frozen
class ProbeDisk(Request[None]):
    """Asks `replicator` to write to the disk, and to answer once that is saved.

    It fails with `Unavailable` if the disk is already known not to work.
    """


@attrs.frozen
class RescuedPage:
    """Values in this node's memory, as readers see them, and the keys whose changes are unsaved."""

    keys: list[bytes]
    records: list[bytes]
    unsaved: list[bytes]
    cursor: str


@attrs.frozen
class RescueRecords(Request[RescuedPage]):
    """Asks `replicator` for one page of its records, without waiting for the disk."""

    cursor: str
    prefix: bytes


@attrs.frozen
class Eviction:
    """A key that this node evicted, with the stamp and age of its eviction marker."""

    key: bytes
    stamp: bytes
    age_s: float


@attrs.frozen
class EvictionPage:
    """A page of evictions, oldest first. `last` is the sequence number of the final one."""

    evictions: list[Eviction]
    last: int


@attrs.frozen
class GetLargestState(Request[StateGroup | None]):
    """Asks `replicator` which keys hold most of its state."""


@attrs.frozen
class GetEvictions(Request[EvictionPage]):
    """Asks `replicator` for its recent evictions with a sequence number above `after`."""

    after: int = 0


@attrs.frozen
class GetSlowRequests(Request[list[SlowRequest]]):
    """Asks `replicator` for the slowest requests that it recently coordinated, slowest first."""


@attrs.frozen
class LargeKeys:
    """The largest records in some partitions, largest first.

    Attributes:
        keys: pairs of size and key. The size includes both the key and the record.
        partition: the partition at which to continue, or None if the scan is complete.
    """

    keys: list[tuple[int, bytes]]
    partition: int | None


@attrs.frozen
class FindLargeKeys(Request[LargeKeys]):
    """Asks `replicator` for its largest visible records, scanning a few thousand per request."""

    partition: int = 0
    """The first partition to scan."""
    limit: int = 20
    over: int = 0
    """Return only records larger than this many bytes."""


@attrs.frozen
class GetReplicatorStatistics(Request["dict[str, int]"]):
    """Asks `replicator` for its counters and gauges, by their names in `GET /dist/stats`."""


@attrs.frozen
class RecoveryStatus:
    """The recovery state of this node and its peers.

    Attributes:
        recovering: number of local replicas that are recovering and do not vote.
        owned: number of partitions that this node owns.
        peers: number of recovering partitions by node, as last reported.
        availability: that of each partition at `QUORUM`; empty without a ring.
        loss: writes that may be lost, or None if there are none or the loss was acknowledged.
        without_room: the undersized peers that have no room for new keys.
        is_too_small: whether this node is undersized and has recently rejected records.
        needing_void: the peers that need the void members back in order to form quorums.
        disk_trouble: why the disk holds up answers; empty if it works or there is none.
        lacks_rows: whether this node is still recovering the rows of an ordered database.
    """

    recovering: int
    owned: int
    peers: dict[str, int]
    availability: tuple[Availability, ...] = ()
    loss: PossibleLoss | None = None
    without_room: frozenset[str] = frozenset()
    is_too_small: bool = False
    needing_void: frozenset[str] = frozenset()
    disk_trouble: str = ""
    lacks_rows: bool = False

    @property
    def without_quorum(self) -> int:
        """The number of unavailable partitions."""
        return self.availability.count(Availability.UNAVAILABLE)


@attrs.frozen
class RowsHeld:
    """Tells `replicator` the size of the rows of ordered databases. It answers with `RowRoom`.

    Attributes:
        size_bytes: the memory of all rows, copies and kept entries.
        tables: by database, the memory of the rows alone, which is what its log has to save.
    """

    size_bytes: int
    tables: Mapping[int, int] = attrs.field(factory=dict)


@attrs.frozen
class RowRoom:
    """Tells `ordered` about the node's memory; `core.log.memory` has details."""

    is_full: bool = False
    is_overrun: bool = False
    room_bytes: int = UNLIMITED_BYTES
    free_bytes: int = UNLIMITED_BYTES
    sizes: tuple[tuple[str, int], ...] = ()
    row_bytes_max: int = UNLIMITED_BYTES
    has_import_room: bool = True
    caches: tuple[tuple[str, tuple[int, ...]], ...] = ()
    """See `MemorySizes`."""
    disk_room: DiskRoom | None = None
    disk_trouble: str = ""


@attrs.frozen
class AwaitRows(Request[None]):
    """Asks `ordered` to answer once this node has a database's rows, as of this ring."""

    epoch: int
    database: int


@attrs.frozen
class RowsLost:
    """Tells `replicator` that an ordered database may have lost commits, so that it reports it."""


@attrs.frozen
class RowsHalted:
    """Tells `replicator` that this node has stopped an ordered database, which peers must know."""


@attrs.frozen
class AcknowledgeLoss(Request[PossibleLoss | None]):
    """Asks `replicator` to stop reporting a possible loss; the answer is that loss, if any."""


@attrs.frozen
class PurgingStatus:
    """The markers that await purging on this node, and the progress of comparisons.

    Attributes:
        marker_bytes: memory used by tombstones, expiry markers and retired registers.
        compared: for each peer, the number of comparisons since that peer began sharing partitions
            with this node. Each comparison is weighted by the fraction of leaves found equal.
        baseline_bytes: for each peer in `compared`, the value of `marker_bytes` at the latest
            comparison, or when this node last loaded or pulled replicas if that was later.
        is_disk_behind: whether the journal is far behind or lacks the current ring.
        is_full: whether this node has recently rejected a write for lack of memory.
    """

    marker_bytes: int
    compared: dict[str, float]
    baseline_bytes: dict[str, int]
    is_disk_behind: bool
    is_full: bool


@attrs.frozen
class GetPurging(Request[PurgingStatus]):
    """Asks `replicator` for its purging status."""


@attrs.frozen
class GetRecovery(Request[RecoveryStatus]):
    """Asks `replicator` for its recovery status."""


@attrs.frozen
class Followed:
    """Subscribes a client's near cache to invalidations for these partitions.

    `partitions` is encoded as in `Follow`.
    """

    session: Ref[SendInvalidations]
    partitions: bytes
