"""Chooses the node that coordinates a key at level LINEARIZABLE.

Writing a key again through the same coordinator takes one round of messages, through another one
two. Requests to the same node also share frames. So a client keeps using one coordinator for a key:
the first of its owners in an order that differs from client to client, so that the load is spread
over all nodes.

**If several clients use a key**, they should all use the same coordinator, which runs their
requests one after the other. Otherwise the coordinators outbid each other's ballots, and some
outcomes may stay unknown. This common coordinator is the first owner of the key. A client uses it

* for atomic operations, since they are meant for keys that other clients change, too, and for all
  other operations on the same keys;
* for keys that a node had to take over from another coordinator, according to its answer;
* for all keys, for a minute or longer, if many keys had to be taken over. Then other clients use
  the same keys, possibly more than can be remembered.

After a client has changed its coordinator, keys may have to be taken over from its own earlier one.
For a while this does not indicate other clients. Nodes of the first release do not report takeovers
at all. While one of them is connected, all keys go to their first owners.

A node stays coordinator while it is fit (`health`), unless it reports that it is far from
the other nodes while most do not. All clients get that report, so they still agree on the common
coordinator. A client's own distances affect only its own order. A client that has just started
waits a moment for a node that it is dialling.
"""

from collections.abc import Iterable, Sequence
from math import inf
from typing import Final

from cluster.client.machine.links import ClientLink, best_ranked
from cluster.core.distance import nearest
from cluster.core.types import SUCCESSOR_MAX_MS, hash_of
from cluster.wire.client_messages import DISTANT

TELLS_FROM_TAG: Final = 7
"""Nodes that know requests up to this tag report the keys that they had to take over."""

KEYS_REMEMBERED: Final = 5_000
"""Shared keys that are remembered at least; there are never more than twice as many."""

JUDGED: Final = 256
CONTENDED_MAX: Final = 32
"""If more than `CONTENDED_MAX` of the latest `JUDGED` keys had to be taken over, all keys count as
shared.
"""

TOGETHER_FIRST_S: Final = 60.0
TOGETHER_MAX_S: Final = 3_600.0
"""Seconds for which all keys go to their first owners: the first time, and at most. The time
doubles each time.
"""

TRACE_S: Final = SUCCESSOR_MAX_MS / 1_000
"""Seconds for which a node may write a key without a prepare, so that another coordinator reports a
takeover.
"""


class Coordinators:
    """Chooses the coordinator of each key at level LINEARIZABLE; see the module.

    Args:
        order: a random number, by which this client orders the owners of a key.
    """

    def __init__(self, order: int = 0) -> None:
        self.expected: frozenset[str] = frozenset()
        """Nodes that are likely to be connected in a moment."""
        self.together_until = -inf
        """Until then all keys go to their first owners."""
        self._together_s = TOGETHER_FIRST_S
        self._order: Final = order
        self._orders: dict[Sequence[str], Sequence[str]] = {}
        """For each tuple of owners the same owners in the order of this client."""
        self._links: Sequence[ClientLink] = ()
        self._steady: dict[str, ClientLink] = {}
        self._far: set[str] = set()
        self._gone: set[str] = set()
        """Nodes that could be asked before, but cannot now."""
        self._uses_own_order = False
        self._ignores_takeovers_until = -inf
        """Until then keys may have been taken over from this client's own earlier coordinator."""
        self._shared: dict[bytes, None] = {}
        self._shared_before: dict[bytes, None] = {}
        """Keys that other clients use, too, in two generations."""
        self._asked = 0
        self._contended = 0.0
        """How many keys were requested from this client's own coordinators, and how many of the
        latest had to be taken over.
        """

    def __len__(self) -> int:
        return len(self._shared) + len(self._shared_before)

    def set_links(self, links: Sequence[ClientLink], now: float) -> None:
        """Set the nodes that can be asked."""
        fit = [link for link in links if link.is_fit]
        central = [link for link in fit if not link.flags & DISTANT]
        is_loaded = any(now < link.busy_until for link in links)  # load can look like distance
        if 2 * len(central) > len(links) and not is_loaded:
            fit = central
        steady = {link.node_id: link for link in fit}
        far = steady.keys() - {link.node_id for link in nearest(fit)}
        if has_new_order := far != self._far:
            self._far = far
            self._orders.clear()
        lost = self._steady.keys() - steady.keys()
        use_own_order = now >= self.together_until and all(
            link.request_tag_max >= TELLS_FROM_TAG for link in links
        )
        has_any_returned = not self._gone.isdisjoint(steady)
        begins_own_order = use_own_order and (has_new_order or not self._uses_own_order)
        if lost or has_any_returned or begins_own_order:  # keys get other coordinators
            self._ignores_takeovers_until = now + TRACE_S if self._asked else now
        self._gone = (self._gone | lost) - steady.keys()
        self._links, self._steady, self._uses_own_order = links, steady, use_own_order

    def of(self, key: bytes, owners: Sequence[str], tried: Sequence[int] = ()) -> ClientLink | None:
        """Return the node to ask for a key; None if there is none yet.

        Args:
            key: the key.
            owners: the owners of the key, in the order of the ring.
            tried: boots of the nodes that must not be asked again.
        """
        if self._uses_own_order and key not in self._shared and key not in self._shared_before:
            self._asked += 1
            owners = self._orders.get(owners) or self._ordered(owners)
        if self.expected and not tried and owners and owners[0] in self.expected:
            return None
        for owner in owners:
            link = self._steady.get(owner)
            if link is not None and link.boot not in tried:
                return link
        left = [link for link in self._links if link.boot not in tried]
        best = {x.node_id: x for x in [*filter(self.is_steady, left)] or best_ranked(left)}
        # Owners come first, so that keys stay spread over the nodes even if none is steady.
        return next((best[node] for node in (*owners, *best) if node in best), None)

    def is_steady(self, link: ClientLink) -> bool:
        """Whether a node stays the coordinator of its keys."""
        return link.node_id in self._steady

    def share(self, keys: Iterable[bytes]) -> None:
        """Remember keys that other clients use, too, or are expected to use."""
        self._shared.update(dict.fromkeys(keys))
        if len(self._shared) >= KEYS_REMEMBERED:
            self._shared_before, self._shared = self._shared, {}

    def contended(self, keys: Sequence[bytes], now: float) -> bool:
        """Note keys that a node had to take over from another coordinator.

        Returns:
            Whether so many were taken over that all keys go to their first owners for a while.
        """
        if not self._uses_own_order or now < self._ignores_takeovers_until:
            return False
        self.share(keys)
        # Scale both counts down, so that they stand for the latest `JUDGED` keys.
        scale = min(1.0, JUDGED / (self._asked or 1))
        self._contended = self._contended * scale + len(keys)
        self._asked = min(self._asked, JUDGED)
        if self._contended <= CONTENDED_MAX:
            return False
        # The period doubles if the last one has ended less than its own length ago.
        is_again = now < self.together_until + self._together_s
        self._together_s = (
            min(2 * self._together_s, TOGETHER_MAX_S) if is_again else TOGETHER_FIRST_S
        )
        self.together_until = now + self._together_s
        self._contended = 0.0
        return True

    def _ordered(self, owners: Sequence[str]) -> Sequence[str]:
        if len(self._orders) >= KEYS_REMEMBERED:  # the ring has changed many times
            self._orders.clear()
        ordered = sorted(owners, key=lambda node: hash_of(b"%d/%s" % (self._order, node.encode())))
        ordered.sort(key=self._far.__contains__)
        self._orders[owners] = ordered
        return ordered
