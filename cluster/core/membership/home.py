"""The cluster that a client belongs to, and the seeds that may lead it to another one."""

from collections.abc import Sequence

import attrs

from cluster.core.ring.cluster_ids import ClusterIds, are_strangers
from cluster.core.ring.ring_spec import RingSpec
from cluster.core.types import BootId


@attrs.frozen
class Home:
    """The cluster of a client, as a node with a ring has described it last.

    Attributes:
        name: its `--cluster-name`.
        cluster_ids: the cluster ids of that node.
        ring: its ring.
        known_seeds: the client's seeds that a ring of this cluster has named as addresses.
    """

    name: str
    cluster_ids: ClusterIds
    ring: RingSpec
    known_seeds: frozenset[str]

    def objection(self, name: str, cluster_ids: Sequence[BootId], ring: RingSpec | None) -> str:
        """Why a node that describes itself so is a stranger; empty if it is of this cluster."""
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
        """Return the seeds that may lead to a new cluster.

        Any node may get an address that a member has left. So seeds with such addresses are left
        out, unless no other seed remains.
        """
        left = self.known_seeds.difference(member.address for member in self.ring.everyone())
        return [seed for seed in seeds if seed not in left] or seeds
