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
        "keep no hints for unreachable peers; they get missed writes when replicas are compared",
    )
    """Reads repair their replicas, too."""

    hint_ttl_s: float = seconds(
        "hint-ttl", "1s", "1d", "3h", "how long to keep hints for an unreachable peer"
    )
    """It is counted for each partition from its first hint. After that, only a comparison of
    replicas repairs the peer."""

    tombstone_ttl_ms: int = milliseconds(
        "tombstone-ttl", "1m", "30d", "4h", "shortest time to keep tombstones, without --memory-max"
    )
    """After this time, a tombstone is purged once every replica is known to have it. If all nodes
    that hold the key have a memory limit, it is purged within minutes. Writes and hints older than
    half of this time are refused. Restart a node that was cut off for longer than this time. It
    must exceed `--hint-ttl` by more than 10 minutes."""

    tombstone_max_bytes: int = size(
        "tombstone-bytes-max", "0B", "1024GiB", "32MiB", "memory for tombstones beside --memory-max"
    )
    """Each deleted, expired or evicted key and each released lock takes its key and about 150
    bytes until it is purged. What exceeds this size counts for `--memory-max`."""

    hint_count_max: int = count(
        "hint-count-max", "0", "1000000000", "1000000", "most hints in total"
    )

    hint_bytes_max: int = size(
        "hint-bytes-max", "0B", "1024GiB", "256MiB", "most memory for all hints"
    )
    """A hint takes the size of its key plus 180 bytes. With `--memory-max`, the default is at most
    an eighth of that limit plus 16 MiB."""

    hint_node_count_max: int = count(
        "hint-node-count-max", "0", "1000000000", "500000", "most hints for one peer"
    )

    hint_node_bytes_max: int = size(
        "hint-node-bytes-max", "0B", "1024GiB", "128MiB", "most memory for the hints of one peer"
    )
    """This leaves room for the hints of other peers if one is unreachable for long."""

    rebalance_rate: int | None = option(
        "rebalance-rate",
        either({"max": None}, between(size_bytes, "0B", "1024GiB")),
        "SIZE",
        "0B",
        "most bytes per second to pull in a ring change; 0: no limit, but clients go first; max: "
        "no limit, and clients wait",
    )
    """Keys and records count. Pulling gives way to clients, except with `max`. Replicas that were
    lost in a restart are always pulled as fast as possible."""

    rebalance_sources: int = count(
        "rebalance-sources", "1", "16", "4", "nodes to pull replicas from at the same time"
    )

    no_rebalance: bool = switch(
        "no-rebalance", "pull no replicas during a ring change, which then waits"
    )
    """For emergencies. The node still pulls the replicas that it lost in a restart."""

    no_read_repair: bool = switch(
        "no-read-repair", "do not repair replicas that a read finds out of date"
    )
    """Where the guarantees need it, a read still writes the newest value to a majority before it
    answers."""

    sync_interval_s: float = seconds(
        "sync-interval",
        "100ms",
        "1h",
        "10s",
        "longest time between two comparisons of replicas with a peer",
    )
    """Unchanged replicas are not compared. A node compares sooner if it has found differences or
    knows of a missed write."""

    no_anti_entropy: bool = switch("no-anti-entropy", "do not compare replicas with other nodes")
    """The node still answers the comparisons of other nodes. If all nodes have this set, a replica
    that missed a write stays behind until the key is read or written again, and tombstones are kept
    for ever."""
