"""Distinguishes a cluster's nodes from strangers, even if names, node ids and rings are equal.

A node's *cluster ids* are the earliest boots that it knows of in its cluster. It starts with its
own boot, and nodes that accept each other merge their ids. All nodes of a cluster thus converge on
the same ids without a vote, and the ids outlive the nodes that they came from.

1. Nodes and clients without a common id are strangers. Strangers can meet only through a seed.
2. Cluster ids and addresses on a disk are valid only at the location where they were saved.
   Anywhere else, the disk may be a copy whose original is still running.
3. A node that has moved and a clone are both strangers at first. A stranger is refused as a clone
   if its node has continued without that disk, or if some node id is running on both sides.

See docs/protocol/membership.md.
"""

from collections.abc import Iterable, Sequence
from typing import Any, Final, TypeAlias

import attrs

from cluster.core.types import BootId, NodeId

CLUSTER_IDS_MAX: Final = 8
"""Maximum number of cluster ids per node. Keeping several lets a cluster still be recognised after
a node with an earlier boot has joined it."""

CONNECTED_MAX: Final = 64
SEEDS_MAX: Final = 16
"""Maximum number of peers and seeds in an `Introduction`, which must fit into the first frame."""

ClusterIds: TypeAlias = tuple[BootId, ...]


def merged(cluster_ids: Iterable[BootId], others: Iterable[BootId]) -> ClusterIds:
    """Merge two sets of cluster ids, keeping the earliest ones."""
    return tuple(sorted({*cluster_ids, *others})[:CLUSTER_IDS_MAX])


def are_strangers(cluster_ids: Sequence[BootId], others: Sequence[BootId]) -> bool:
    """Return whether two sides provably belong to different clusters. Empty ids prove nothing."""
    return bool(cluster_ids) and bool(others) and set(cluster_ids).isdisjoint(others)


@attrs.frozen
class Introduction:
    """What a node sends in order to be accepted at an address. See `Hello` for the fields."""

    cluster_ids: ClusterIds = ()
    sought: str = ""
    is_to_seed: bool = False
    connected: tuple[tuple[NodeId, BootId], ...] = ()
    seeds: tuple[str, ...] = ()


@attrs.frozen
class NodePlace:
    """The network location of a node.

    Attributes:
        address: the node's advertised address.
        seeds: its sorted seeds; empty if they may refer to different machines in another network,
            as with host names, plug-ins, or loopback seeds when `address` is not a loopback one.
    """

    address: str = ""
    seeds: tuple[str, ...] = ()

    def continues(self, saved: "NodePlace") -> bool:
        """Return whether this counts as the `saved` location: the address or the seeds match."""
        return self.address == saved.address or (bool(self.seeds) and self.seeds == saved.seeds)


@attrs.frozen
class SavedClusterIds:
    """A node's cluster ids as saved in its journal, with the location where they are valid."""

    place: NodePlace = NodePlace()
    cluster_ids: ClusterIds = ()

    def as_row(self) -> list[Any]:
        """Serialize the fields as lists, strings and numbers."""
        return [self.place.address, list(self.place.seeds), list(self.cluster_ids)]

    @classmethod
    def from_row(cls, row: Sequence[Any]) -> "SavedClusterIds":
        """Parse the result of `as_row`, ignoring any extra fields."""
        address, seeds, cluster_ids, *_ = row
        return cls(NodePlace(address, tuple(seeds)), tuple(cluster_ids))
