"""Messages that transfer whole partitions, and announce which partitions a node is recovering.

One node's rebalancer pulls pages of records from another node's replicator. See
`core.replicator.recovery.source` for the rules.
"""

from typing import Final

import attrs

from cluster.core.messages.replicas import DiskNews, DiskReport, ReplicaRow

PARTITIONS_MAX: Final = 1024
"""Maximum number of partitions per request."""
PAGE_KEYS_MAX: Final = 500
PAGE_BYTES_MAX: Final = 256 * 1024
"""Page limits, which keep a page to a few milliseconds of work. A single record may be larger."""
HEAVY_LOAD: Final = 100
"""The highest `TransferReply.client_load`."""


@attrs.frozen
class TransferRead:
    """Requests an owner's records for these partitions.

    Attributes:
        partitions: the wanted partitions, in order of priority.
        roots: the requester's digest for each partition, or 0 if unknown. Empty if all are unknown.
        after: the last key received from the first partition; empty to start at its beginning.
        bytes_max: maximum size of the reply's keys and records. A single record may be larger.
        removals: the `removals` of the page that ended with `after`.
        sums: the requester's `sums_of` for the first few partitions; empty where unknown.
        may_withhold: reserved.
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
        done: how many of the requested partitions, counting from the first, this page completes.
        warming: a bitmap marking which requested partitions the source is itself recovering.
        after: the last key sent from the incomplete partition; empty if none was sent.
        boots: the node boots that the source knows.
        removals: a token that shows whether the source can resume at `after`; 0 without `after`.
        promises: the floors of the partitions that start in this page; see `acceptor`.
        watermarks: for each completed partition with evictions: its number, a reserved False, and
            `Watermarks.of_partition`.
        uses: each key's popularity at the source, one byte each; empty if it is not tracked.
        promised: for partitions that start in this page, keys with a promised ballot above their
            record, and those ballots. They are sent first, because an open promise may be fulfilled
            during the transfer by a record at a position that it has already passed.
        given_up: for completed partitions, the keys and ballots of retired registers (see
            `storage.retired_registers`).
        is_idle: whether the source's client load is too light to require pauses.
        remembers: whether the source is recovering but has lost no records; see `VotingReplicas`.
        withheld: whether the `done` partitions were skipped and must be requested again later; see
            `LoadedReplicas.is_held_back`.
        copies: the source's `ReplicaState` for each partition in the page; empty without a journal.
        disk: the source's journal state as a one-item list; empty without a journal.
        client_load: unless `is_idle`, the percentage of the full pause that the source's clients
            need.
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
    """A page request that a third node forwards because the direct link is broken.

    Attributes:
        puller: the requesting node, followed by its boot and its ring's epoch and digest.
        source: the owner being asked.
        journal_ends: the boots in the puller's loaded journal, each with its end time; see `Hello`.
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
    """The answer to a `RelayedRead`, returned through the same relay.

    Attributes:
        journal_ends: with `journal_position`, the source's journal; see `RelayedRead`.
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
        version: increases within each boot of the sender.
        warming: a little-endian bitmap of the recovering partitions, without trailing zero bytes.
        boots: the known node boots. Those that the receiver has confirmed may be omitted.
        unsynced: a bitmap of the sender's partitions in the target table that are still incomplete.
        epoch: the epoch of the ring change, or 0 if there is none. It is explicit because the
            message may be sent after adopting a later ring, for which nothing has been pulled yet.
        disk: the sender's journal state as a one-item list; empty without a journal.
        memory_bytes: the sender's `--memory-max`, or else the highest value that fits its machine.
        floors: for each node, the boot and flush that purges have relied on. Sent to peers that
            have confirmed nothing yet, and during a ring change.
        needs_void: whether the sender needs the void members back, because the remaining owners
            cannot form all quorums.
        evicts: whether the sender evicts at `memory_bytes`.
        awaits_rows: whether the sender waits for the rows of an ordered database.
        ordered_caches: the databases of the sender's `--resp-ordered-evict`.
        register_votes: a bitmap of the recovering partitions in which the sender votes on the
            registers of ordered databases.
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
    evicts: bool = False
    awaits_rows: bool = False
    ordered_caches: list[int] = attrs.field(factory=list)
    register_votes: bytes = b""


@attrs.frozen
class WarmBitsHeard:
    """Confirms `WarmBits` of this version."""

    version: int


def bitmap_of(bits: int) -> bytes:
    """Encode a bitmap as little-endian bytes, without trailing zero bytes."""
    return bits.to_bytes((bits.bit_length() + 7) // 8, "little")


def is_set(bitmap: bytes, at: int) -> bool:
    """Return whether a bit is set in a bitmap encoded by `bitmap_of`."""
    byte = at // 8
    return byte < len(bitmap) and bool(bitmap[byte] >> at % 8 & 1)
