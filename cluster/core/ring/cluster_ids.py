"""Tells the nodes of one cluster from strangers, even if names, node ids and rings are equal.

The *cluster ids* of a node are the earliest boots that it knows of in its cluster. It begins with
its own boot, and nodes that accept each other merge their cluster ids. So all nodes of a cluster
soon have the same ones, without a vote, and these outlast the nodes that they came from.

1. Nodes and clients without a common id are strangers. Only a seed introduces strangers.
2. Cluster ids and addresses on a disk count only at the place where they were saved. Elsewhere the
   disk may be a replica, whose original still runs.

See docs/protocol/membership.md.
"""

from collections.abc import Iterable, Sequence
from typing import Any, Final, TypeAlias

import attrs

from cluster.core.types import BootId

CLUSTER_IDS_MAX: Final = 8
"""Cluster ids that a node keeps. With several, a cluster is still recognised after a node with an
earlier boot has joined it."""

ClusterIds: TypeAlias = tuple[BootId, ...]


def merged(cluster_ids: Iterable[BootId], others: Iterable[BootId]) -> ClusterIds:
    """Return the cluster ids of a node that has learned of other boots in its cluster."""
    return tuple(sorted({*cluster_ids, *others})[:CLUSTER_IDS_MAX])


def are_strangers(cluster_ids: Sequence[BootId], others: Sequence[BootId]) -> bool:
    """Whether two sides are known to be of different clusters. Up to 0.3.0, nodes name no ids."""
    return bool(cluster_ids) and bool(others) and set(cluster_ids).isdisjoint(others)


@attrs.frozen
class Introduction:
    """What a node says in order to be accepted at an address; `Hello` describes the fields."""

    cluster_ids: ClusterIds = ()
    sought: str = ""
    is_to_seed: bool = False


@attrs.frozen
class NodePlace:
    """Where a node runs.

    Attributes:
        address: the address that it advertises.
        seeds: its sorted seeds, if all are IP addresses. A host name may lead to other machines in
            another network, and so may a loopback address.
    """

    address: str = ""
    seeds: tuple[str, ...] = ()

    def continues(self, saved: "NodePlace") -> bool:
        """Whether a node here is the one that wrote a disk there: it kept its address or seeds."""
        return self.address == saved.address or (bool(self.seeds) and self.seeds == saved.seeds)


@attrs.frozen
class SavedClusterIds:
    """The cluster ids of a node in its journal, with the place at which they count."""

    place: NodePlace = NodePlace()
    cluster_ids: ClusterIds = ()

    def as_row(self) -> list[Any]:
        """Return the fields as lists, texts and numbers."""
        return [self.place.address, list(self.place.seeds), list(self.cluster_ids)]

    @classmethod
    def from_row(cls, row: Sequence[Any]) -> "SavedClusterIds":
        """Read the result of `as_row`; further fields are ignored."""
        address, seeds, cluster_ids, *_ = row
        return cls(NodePlace(address, tuple(seeds)), tuple(cluster_ids))
