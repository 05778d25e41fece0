"""Finds the nodes and links at which probes are answered late.

A node with a bad network answers late, but also gets late answers from all others. So a late probe
counts against both of its ends. The node with most of them explains these, and the search goes on
with the rest.
"""

from collections import Counter
from collections.abc import Collection, Mapping
from typing import Final

import attrs

LATE_PROBES_MIN: Final = 15
"""Fewer late probes may be chance. A node gets 300 probes in the time for which they count."""
LINK_SHARE_MIN: Final = 0.8
"""If this share of a node's late probes is with one peer, either end may be the cause."""


@attrs.frozen
class LatePlace:
    """One node, or the two ends of a link, and the late probes that it explains."""

    nodes: tuple[str, ...]
    probes: int

    @property
    def text(self) -> str:
        """The words that complete "probes"."""
        preposition = "to and from" if len(self.nodes) == 1 else "between"
        return f"{preposition} {' and '.join(self.nodes)}"


def late_places(
    late: Mapping[tuple[str, str], int], ends: int = 2, slow: Collection[str] = ()
) -> list[LatePlace]:
    """Return the places, the worst first, given the late probes by sender and receiver.

    `ends` is 1 if only one node reports, and so knows half of the late probes of its links. If just
    one end of a link is among the nodes that are `slow` to answer others too, it is the place.
    """
    peers: dict[str, Counter[str]] = {}
    for (sender, receiver), count in late.items():
        peers.setdefault(sender, Counter())[receiver] += count
        peers.setdefault(receiver, Counter())[sender] += count
    places = []
    while peers:
        worst = max(sorted(peers), key=lambda node: peers[node].total())
        own = peers.pop(worst)
        if own.total() < LATE_PROBES_MIN * ends / 2:
            break
        [(peer, shared)] = own.most_common(1)
        nodes = sorted((worst, peer)) if shared >= LINK_SHARE_MIN * own.total() else [worst]
        places.append(LatePlace(tuple([x for x in nodes if x in slow] or nodes), own.total()))
        for others in peers.values():
            del others[worst]
    return places
