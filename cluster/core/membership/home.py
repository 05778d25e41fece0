"""Identifies a client's cluster, and the seeds through which it may switch to another one."""

from collections.abc import Sequence

import attrs

from cluster.core.ring.cluster_ids import ClusterIds, are_strangers
from cluster.core.ring.ring_spec import RingSpec
from cluster.core.types import BootId


@attrs.frozen
class Home:
    """A client's cluster, as last described by a node that has a ring.

    Attributes:
        name: the node's `--cluster-name`.
        cluster_ids: the node's cluster ids.
        ring: the node's ring.
        known_seeds: the client's seeds that have been member addresses in this cluster's rings.
    """

    name: str
    cluster_ids: ClusterIds
    ring: RingSpec
    known_seeds: frozenset[str]

    def objection(self, name: str, cluster_ids: Sequence[BootId], ring: RingSpec | None) -> str:
        """Return why a node with these properties is not in this cluster, or "" if it is."""
        if name != self.name:
            return f"belongs to another cluster: {name!r:.80}, not {self.name!r:.80}"
        if ring is None:
            return (
                "has not found this cluster yet"
                if are_strangers(self.cluster_ids, cluster_ids)
                else ""
            )
        if ring.lineage != self.ring.lineage or are_strangers(self.cluster_ids, cluster_ids):
            return "belongs to another cluster with the same name"
        return ""

    def leading_seeds(self, seeds: Sequence[str]) -> Sequence[str]:
        """Return the seeds through which the client may switch to a new cluster.

        An address that a member has given up may be reassigned to any node, so such seeds are
        excluded unless no others remain.
        """
        left = self.known_seeds.difference(member.address for member in self.ring.everyone())
        return [seed for seed in seeds if seed not in left] or seeds
