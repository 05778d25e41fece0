"""Options for moving replicas to other nodes, and for repairing differences between them."""

from typing import ClassVar

import attrs

from cluster.parsing.option_table import count, milliseconds, option, seconds, size, switch
from cluster.parsing.values import between, either, size_bytes


@attrs.frozen(kw_only=True, slots=False)
class RepairOptions:
    """How replicas that lack records are repaired."""

    TITLE: ClassVar[str] = "Repair"

    no_hints: bool = switch(
        "no-hints",
        "disable hinted handoff; anti-entropy delivers missed writes instead",
    )
    """Read repair also still applies."""

    hint_ttl_s: float = seconds(
        "hint-ttl", "1s", "1d", "3h", "how long to keep hints for an unreachable peer"
    )
    """It is measured from each partition's first hint. Anti-entropy takes over afterwards."""

    tombstone_ttl_ms: int = milliseconds(
        "tombstone-ttl",
        "1m",
        "30d",
        "4h",
        "minimum tombstone lifetime without --memory-max",
    )
    """After this time, a tombstone is purged once every replica has it. If all of a key's owners
    have a memory limit, it is purged within minutes. Writes and hints older than half this time are
    rejected. It must exceed `--hint-ttl` by more than 10 minutes."""

    tombstone_max_bytes: int = size(
        "tombstone-bytes-max",
        "0B",
        "1024GiB",
        "32MiB",
        "tombstone budget, in addition to --memory-max",
    )
    """Until it is purged, each deleted, expired or evicted key and each released lock uses about
    150 bytes plus the key. Any excess counts against `--memory-max`."""

    hint_count_max: int = count(
        "hint-count-max", "0", "1000000000", "1000000", "maximum total number of hints"
    )

    hint_bytes_max: int = size(
        "hint-bytes-max", "0B", "1024GiB", "256MiB", "memory limit for all hints"
    )
    """A hint takes the size of its key plus 180 bytes. With `--memory-max`, the default is at most
    an eighth of that limit plus 16 MiB."""

    hint_node_count_max: int = count(
        "hint-node-count-max", "0", "1000000000", "500000", "maximum number of hints per peer"
    )

    hint_node_bytes_max: int = size(
        "hint-node-bytes-max", "0B", "1024GiB", "128MiB", "memory limit for hints per peer"
    )
    """This stops one long outage from crowding out the hints for other peers."""

    rebalance_rate: int | None = option(
        "rebalance-rate",
        either({"max": None}, between(size_bytes, "0B", "1024GiB")),
        "SIZE",
        "0B",
        "transfer limit in bytes per second during a ring change; 0: unlimited, but clients have "
        "priority; max: unlimited, and clients wait",
    )
    """It counts keys and records. Transfers yield to clients except with `max`. Recovery after a
    restart is never throttled."""

    rebalance_sources: int = count(
        "rebalance-sources", "1", "16", "4", "number of nodes to fetch replicas from in parallel"
    )

    no_rebalance: bool = switch(
        "no-rebalance", "suspend replica transfers, which blocks ring changes"
    )
    """This is for emergencies. Recovery after a restart still runs."""

    no_read_repair: bool = switch("no-read-repair", "do not repair stale replicas found by reads")
    """Where the guarantees need it, a read still writes the newest value to a majority before it
    answers."""

    sync_interval_s: float = seconds(
        "sync-interval",
        "100ms",
        "1h",
        "10s",
        "maximum interval between replica comparisons with a peer",
    )
    """Unchanged replicas are not compared. A node compares sooner if it has found differences or
    knows of a missed write."""

    no_anti_entropy: bool = switch("no-anti-entropy", "do not compare replicas with other nodes")
    """The node still responds to its peers' comparisons. If set on all nodes, stale replicas are
    repaired only when their key is read or written, and tombstones are never purged."""
