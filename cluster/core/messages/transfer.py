"""The messages that move whole partitions between nodes, and say which ones a node is recovering.

The rebalancer of one node pulls pages, and the replicator of another one sends them
(`core.replicator.recovery.source`, which has the rules).
"""

from typing import Final

import attrs

from cluster.core.messages.replicas import DiskNews, DiskReport, ReplicaRow

PARTITIONS_MAX: Final = 1024
"""Most partitions that one request may name."""
PAGE_KEYS_MAX: Final = 500
PAGE_BYTES_MAX: Final = 256 * 1024
"""Limits of one page, except that a single record may be larger: a few milliseconds of work."""
HEAVY_LOAD: Final = 100
"""The highest `TransferReply.client_load`."""


@attrs.frozen
class TransferRead:
    """Asks an owner for its records of these partitions.

    Attributes:
        request_id: repeated by the answer.
        partitions: in the order in which they are wanted.
        roots: for each of them the digest of the requesting node's replica, 0 if it is not known.
            Empty if none is known.
        after: the last key received of the first partition; empty to start at its beginning.
        bytes_max: most bytes of keys and records in the answer; a single record may be larger.
        removals: the `removals` of the page that ended with `after`.
        sums: for the first of the partitions, the `sums_of` the requesting node's replica; empty
            where they are not known.
        may_withhold: whether the requesting node understands `TransferReply.withheld`.
    """

    request_id: int
    partitions: list[int]
    roots: list[int]
    after: bytes
    bytes_max: int
    removals: int = 0
    sums: list[bytes] = attrs.field(factory=list)
    may_withhold: bool = False


@attrs.frozen
class TransferReply:
    """A page of records.

    Attributes:
        request_id: that of the request.
        boot: boot of the source.
        done: how many of the partitions, from the first on, are complete with this page.
        warming: bitmap over the partitions of the request: those that the source is itself
            recovering.
        keys: the keys of the page.
        records: one for each key.
        after: the last key sent of the partition that is not complete; empty if it has not begun.
        boots: the boots of nodes that the source knows.
        refused: a `FailureCode`, or 0. If it is set, the other fields have no meaning.
        removals: a mark that tells the source whether it can continue at `after`; 0 without that.
        promises: for partitions that begin with this page, the highest ballot promised in each, for
            owners that do not know `promised`; and the promise for all keys of a partition, if
            there is one (see `acceptor`).
        watermarks: for partitions that are complete with this page: the partition, whether none of
            its records were sent since both replicas are the same, and `Watermarks.of_partition`.
            Partitions without evictions are left out.
        uses: how popular each key is at the source, one byte each; empty if it does not count that.
        promised: for partitions that begin with this page: keys, and the ballots promised for them
            above the held record. They are sent first: a promise that was open when the
            partition began may be fulfilled before it ends, by a record at a place that the
            transfer has already passed.
        given_up: for partitions that are complete with this page: keys, and the ballots of their
            retired registers (see `storage.retired_registers`).
        is_idle: whether the client load of the source is so light that pages need no pauses.
        remembers: whether the source recovers its replicas though it has forgotten nothing, see
            `VotingReplicas`.
        withheld: whether the `done` partitions were left out, and have to be requested again later;
            see `LoadedReplicas.is_held_back`.
        copies: for the partitions that the page is about, the `ReplicaState` at the source; empty
            if that has no journal.
        disk: the state of its journal as one item; empty if it has none.
        client_load: unless it `is_idle`, the percentage of the full pause that its clients need.
            Releases up to 0.6.0 omit it, which means the full pause.
    """

    request_id: int
    boot: int
    done: int
    warming: bytes
    keys: list[bytes]
    records: list[bytes]
    after: bytes
    boots: list[tuple[str, int]]
    refused: int = 0
    removals: int = 0
    promises: list[tuple[int, bytes]] = attrs.field(factory=list)
    watermarks: list[tuple[int, bool, bytes]] = attrs.field(factory=list)
    uses: bytes = b""
    promised: list[tuple[bytes, bytes]] = attrs.field(factory=list)
    given_up: list[tuple[bytes, bytes]] = attrs.field(factory=list)
    is_idle: bool = False
    remembers: bool = False
    withheld: bool = False
    copies: list[ReplicaRow] = attrs.field(factory=list)
    disk: list[DiskReport] = attrs.field(factory=list)
    client_load: int = 0


@attrs.frozen
class RelayedRead:
    """A request for a page that a third node passes on, since the direct link is broken.

    Attributes:
        puller: the node that asks.
        boot: its boot.
        epoch: the epoch of its ring.
        digest: the digest of that ring.
        source: the owner that it asks.
        request: its request.
        journal_ends: the boots of the journal that it has loaded, each with its end; see `Hello`.
        journal_position: see `Hello`.
    """

    puller: str
    boot: int
    epoch: int
    digest: int
    source: str
    request: TransferRead
    journal_ends: list[tuple[int, int]]
    journal_position: list[tuple[int, int, bool]] = attrs.field(factory=list)


@attrs.frozen
class RelayedReply:
    """The answer to a `RelayedRead`, which goes back the same way.

    Attributes:
        puller: the node that has asked.
        source: the owner that answers.
        reply: its answer.
        journal_ends: the boots of the journal that it has loaded, each with its end; see `Hello`.
        journal_position: see `Hello`.
    """

    puller: str
    source: str
    reply: TransferReply
    journal_ends: list[tuple[int, int]]
    journal_position: list[tuple[int, int, bool]] = attrs.field(factory=list)


@attrs.frozen
class WarmBits:
    """Tells a peer which partitions the sender is recovering, and which boots it knows.

    Attributes:
        version: counts up within a boot of the sender.
        warming: bitmap over all partitions, beginning with the lowest bit of the first byte,
            without trailing zero bytes.
        boots: the known boots of nodes; those that the receiver has confirmed may be left out.
        unsynced: bitmap of the partitions that the sender is to own after the ring change, and of
            which it still lacks something.
        epoch: epoch of the ring that is changing; 0 if none is. The message names it since it may
            leave after a later ring was adopted, for which nothing has been pulled yet.
        disk: the state of the sender's journal as one item; empty if it has none.
        memory_bytes: the sender's `--memory-max`, or else the highest that fits its machine; 0 up
            to release 0.5.0.
        floors: nodes, each with the boot and flush that purges have relied on. Sent to a peer that
            has confirmed nothing yet, and during a ring change.
        needs_void: whether the sender needs the void members back, since it cannot form all
            quorums with the remaining owners.
    """

    version: int
    warming: bytes
    boots: list[tuple[str, int]]
    unsynced: bytes = b""
    epoch: int = 0
    disk: list[DiskNews] = attrs.field(factory=list)
    memory_bytes: int = 0
    floors: list[tuple[str, int, int]] = attrs.field(factory=list)
    needs_void: bool = False


@attrs.frozen
class WarmBitsHeard:
    """Confirms `WarmBits` of this version."""

    version: int


def bitmap_of(bits: int) -> bytes:
    """Encode a bitmap: the lowest bits in the first byte, and no more bytes than needed."""
    return bits.to_bytes((bits.bit_length() + 7) // 8, "little")


def is_set(bitmap: bytes, at: int) -> bool:
    """Whether a bit is set in a bitmap as encoded by `bitmap_of`."""
    byte = at // 8
    return byte < len(bitmap) and bool(bitmap[byte] >> at % 8 & 1)
