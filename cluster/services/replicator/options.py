"""Options of the replicator."""

from collections.abc import Callable, Collection

import attrs

from cluster.core.journal.ledger import JournalLedger
from cluster.core.owners.known_boots import KnownBoots
from cluster.core.replication.context import Settings


@attrs.frozen(kw_only=True)
class ReplicatorOptions:
    """The replicator's options.

    Attributes:
        settings: settings of the node, for its coordinator.
        partitions: number of partitions of the ring.
        clock_offset_max_ms: how far two clocks may differ.
        tombstone_ttl_ms: least age at which a tombstone may be purged.
        hinted: returns the partitions for which this node queues hints.
        on_serving: called once, when a quorum is reachable for every key.
        on_fenced: called with a peer that has fenced this boot, and the fence; the node has to
            start again in a later boot.
        known_boots: takes the boots of other nodes that this one learns of.
        journal: what was on this node's disk, and what has to be saved there; None: there is none.
    """

    settings: Settings
    partitions: int
    clock_offset_max_ms: int
    tombstone_ttl_ms: int
    hinted: Callable[[], Collection[int]]
    on_serving: Callable[[], None]
    on_fenced: Callable[[str, int], None] = lambda *_: None
    known_boots: KnownBoots = attrs.field(factory=KnownBoots)
    journal: JournalLedger | None = None
