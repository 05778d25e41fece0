"""Chooses the node that coordinates a key at level LINEARIZABLE.

Rewriting a key takes one round of messages through the same coordinator, but two through another.
Requests to the same node also share frames. So a client sticks to one coordinator per key. To
spread the load, each client sorts the key's owners in its own random order and uses the first.

**If several clients use a key**, they should all use the same coordinator, which serializes their
requests. Otherwise the coordinators outbid each other's ballots, and some outcomes may stay
unknown. This common coordinator is the key's first owner in ring order. A client uses it

* for atomic operations, since they are meant for keys that other clients change, too, and for all
  other operations on the same keys;
* for keys that a node reports having taken over from another coordinator;
* for all keys, for a minute or longer, after many takeovers. Other clients then use the same keys,
  possibly more than this client can remember.

Takeovers are ignored for a while after the client changes coordinators, because it may have caused
them itself.

A fit node (`health`) is *steady*: it keeps its keys even while it is late. The exception is a node
that reports being far from the others while most do not. All clients get that report, so they
still agree on the common coordinator. The distances that a client measures affect only its own
order. A client that has just started waits briefly for a node that it is dialling.
"""

from collections.abc import Iterable, Sequence
from math import inf
from typing import Final

from cluster.client.machine.links import ClientLink, best_ranked
from cluster.core.distance import nearest
from cluster.core.types import SUCCESSOR_MAX_MS, hash_of
from cluster.wire.client_messages import DISTANT

KEYS_REMEMBERED: Final = 5_000
"""The client remembers at least this many of the latest shared keys, and up to twice as many."""

JUDGED: Final = 256
CONTENDED_MAX: Final = 32
"""All keys count as shared if over `CONTENDED_MAX` of the last `JUDGED` keys were taken over."""

TOGETHER_FIRST_S: Final = 60.0
TOGETHER_MAX_S: Final = 3_600.0
"""Initial and maximum time for which all keys go to their first owners; see `contended`."""

TRACE_S: Final = SUCCESSOR_MAX_MS / 1_000
"""How long a coordinator may skip a key's prepare phase. A switch within it is a takeover."""


class Coordinators:
    """Chooses the coordinator of each key at level LINEARIZABLE.

    Args:
        order: a random number that determines this client's order of a key's owners.
    """

    def __init__(self, order: int = 0) -> None:
        self.expected: frozenset[str] = frozenset()
        """Nodes that are likely to connect soon."""
        self.together_until = -inf
        """Until this time, all keys go to their first owners."""
        self._together_s = TOGETHER_FIRST_S
        self._order: Final = order
        self._orders: dict[Sequence[str], Sequence[str]] = {}
        """Maps each tuple of owners to the same owners in this client's order."""
        self._links: Sequence[ClientLink] = ()
        self._steady: dict[str, ClientLink] = {}
        self._far: set[str] = set()
        self._gone: set[str] = set()
        """Nodes that were steady earlier, but are not now."""
        self._uses_own_order = False
        self._ignores_takeovers_until = -inf
        """Until this time, takeovers may result from this client's own change of coordinators."""
        self._shared: dict[bytes, None] = {}
        self._shared_before: dict[bytes, None] = {}
        """The current and the previous generation of keys that other clients also use."""
        self._asked = 0
        self._contended = 0.0
        """Recent counts of the keys routed in this client's own order, and of takeovers."""

    def __len__(self) -> int:
        return len(self._shared) + len(self._shared_before)

    def set_links(self, links: Sequence[ClientLink], now: float) -> None:
        """Update which nodes are steady (see the module docstring), given the usable links."""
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
        use_own_order = now >= self.together_until
        has_any_returned = not self._gone.isdisjoint(steady)
        begins_own_order = use_own_order and (has_new_order or not self._uses_own_order)
        if lost or has_any_returned or begins_own_order:  # keys change their coordinators
            self._ignores_takeovers_until = now + TRACE_S if self._asked else now
        self._gone = (self._gone | lost) - steady.keys()
        self._links, self._steady, self._uses_own_order = links, steady, use_own_order

    def of(self, key: bytes, owners: Sequence[str], tried: Sequence[int] = ()) -> ClientLink | None:
        """Return the coordinator for a key, or None if none is available yet.

        Args:
            key: the key.
            owners: the key's owners in ring order.
            tried: boot ids of the nodes that must not be asked again.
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
        """Whether the node remains the coordinator of its keys."""
        return link.node_id in self._steady

    def has_steady(self, tried: Sequence[int]) -> bool:
        """Whether any steady node has not been tried."""
        return any(link.boot not in tried for link in self._steady.values())

    def share(self, keys: Iterable[bytes]) -> None:
        """Remember keys that other clients use or are expected to use."""
        self._shared.update(dict.fromkeys(keys))
        if len(self._shared) >= KEYS_REMEMBERED:
            self._shared_before, self._shared = self._shared, {}

    def contended(self, keys: Sequence[bytes], now: float) -> bool:
        """Record keys that a node took over from another coordinator.

        Returns:
            Whether there were so many takeovers that all keys now go to their first owners.
        """
        if not self._uses_own_order or now < self._ignores_takeovers_until:
            return False
        self.share(keys)
        # Scale both counts down so that they represent the last `JUDGED` keys.
        scale = min(1.0, JUDGED / (self._asked or 1))
        self._contended = self._contended * scale + len(keys)
        self._asked = min(self._asked, JUDGED)
        if self._contended <= CONTENDED_MAX:
            return False
        # The period doubles if the previous one ended less than its own length ago.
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
