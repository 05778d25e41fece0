"""Divides the keys that have become popular at a node among the owners that are to hear of them."""

from collections.abc import Mapping

from cluster.core.messages.popularity import PopularKeys
from cluster.core.ring.ring import RingView
from cluster.core.values import NodeId


def reports_for(view: RingView, risen: Mapping[int, int]) -> dict[NodeId, PopularKeys]:
    """Return a report for each owner of these keys, which are given as counts by hash."""
    hashes: dict[NodeId, list[int]] = {}
    for hashed in risen:
        for owner in view.rows[hashed >> view.shift]:
            hashes.setdefault(owner, []).append(hashed)
    return {
        owner: PopularKeys(some, bytes(risen[each] for each in some))
        for owner, some in hashes.items()
    }
