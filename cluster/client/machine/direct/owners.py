"""Chooses the owners that a round of the direct path asks.

A key can take the direct path only if it has several owners, all of them are connected and healthy,
and no ring change moves it. The links to these owners are its *way*. A write asks all of them.
A read asks as many as its level needs, the nearest first. Equally near owners take turns.
A turn is one round, but longer during a stream of single reads (see `Turns`).
"""

from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from cluster.client.machine.direct.rounds import (
    NOT_SENT,
    DirectReads,
    DirectRound,
    DirectWrites,
    RoundTraits,
    Way,
)
from cluster.client.machine.links import ClientLink
from cluster.client.machine.operation import ReadOperation
from cluster.client.machine.routing import Router
from cluster.core.distance import nearest
from cluster.core.key_limits import DIRECT_BATCH_KEYS_MAX, DIRECT_SHARED_KEYS_MAX
from cluster.core.owners.peer_latency import Turns
from cluster.core.replicator.replication.shares import Owners
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import RingSpec
from cluster.core.types import Level, NodeId, hash_of

STREAM_READS: Final = 11
"""More single reads than this in one period of `Turns` stay with their owners. It is prime."""

SHORT_TURNS: Final = 100
"""This many first turns last one round, or all short-lived clients would ask the same owners."""


class _RoundPlan(NamedTuple):
    """What all rounds with the same owners and level share; see `DirectRound` for the fields."""

    owners: tuple[NodeId, ...]
    need: int
    keys_max: int
    readers: list[dict[ClientLink, None]]
    """The sets of owners that reads ask in turn, to spread their load."""


class OwnerChoice:
    """Tracks the nodes that the direct path can use, and rotates reads among them."""

    def __init__(self, router: Router) -> None:
        self._router: Final = router
        self._usable: dict[NodeId, ClientLink] = {}
        """The healthy nodes."""
        self._ways: dict[int, Way] = {}
        """The cached way of each partition group; empty if the group needs a coordinator."""
        self._plans: dict[tuple[Way, Level], _RoundPlan] = {}
        self._turn = 0
        self._single_reads: Final = Turns(STREAM_READS)
        self._keeps_turn = False
        """Whether the next read asks the same owners as the last one."""

    def set_links(self, links: Iterable[ClientLink]) -> None:
        """Replace the usable nodes, and clear everything that was derived from them."""
        self._ways.clear()
        self._plans.clear()
        self._usable = {link.node_id: link for link in links if link.is_healthy}

    def forget_ways(self) -> None:
        """Clear the cached ways after a ring change."""
        self._ways.clear()

    def ways_of(self, keys: Sequence[bytes]) -> Sequence[Way]:
        """Return the distinct ways of these keys; empty if any key needs a coordinator."""
        # Check this first, because the router computes its view lazily and that is slow.
        if len(self._usable) <= 1 or self._router.is_behind:
            return ()
        view = self._router.view
        if view is None:
            return ()
        if len(keys) == 1 or len(view.owner_sets) == 1:
            group = view.groups[hash_of(keys[0]) >> view.shift]
            way = self._ways.get(group) or self._way_of(view, group)
            return (way,) if way else ()
        groups = view.groups
        shift = view.shift
        found = dict.fromkeys([groups[hash_of(key) >> shift] for key in keys])
        ways = [self._way_of(view, group) for group in found]
        return ways if all(ways) else ()

    def _way_of(self, view: RingView, group: int) -> Way:
        """Return and cache the way of a partition group; empty if it needs a coordinator."""
        if group not in self._ways:
            owners, target_owners = view.owner_sets[group]
            links = tuple(self._usable[node] for node in owners if node in self._usable)
            is_direct = owners == target_owners and len(links) == len(owners) > 1
            self._ways[group] = links if is_direct else ()
        return self._ways[group]

    def owners_by_key(self, keys: list[bytes]) -> Sequence[Owners]:
        """Return the owners of each key of a round."""
        view = self._router.view
        assert view is not None, "rounds are only made while a ring is known"
        return view.owner_sets_of(keys)

    def draw_index(self, indices: Sequence[int]) -> int:
        """Pick a pseudo-random key from a batch at ONE. The batch goes to that key's first owner.

        A first owner evicts keys for which it sees no reads, so each one must get some. A plain
        rotation could fall into step with a program that repeats a few batches.
        """
        self._turn += 1
        return indices[hash_of(b"%d" % self._turn) % len(indices)]

    def new_round(self, traits: RoundTraits, way: Way, first_key: bytes) -> DirectRound:
        """Create an empty round, and choose which of the first key's owners it asks."""
        kind, level, _ = traits
        owners, need, keys_max, readers = self._plans.get((way, level)) or self._plan(way, level)
        if kind is not ReadOperation:
            return DirectWrites(need, owners, way, dict.fromkeys(way), traits, keys_max, len(way))
        if level is Level.ONE and (link := self._router.one(first_key)) and link in way:
            # This owner coordinates the key's writes, so it receives them first.
            return DirectReads(need, owners, way, {link: None}, traits, keys_max, need)
        if not self._keeps_turn:
            self._turn += 1
        self._keeps_turn = False
        asked = readers[self._turn % len(readers)].copy()
        return DirectReads(need, owners, way, asked, traits, keys_max, need)

    def note_single_read(self, now: float) -> None:
        """Note that a read of one key is sent. In a stream, the next one asks the same owners."""
        if self._turn >= SHORT_TURNS:
            before = self._single_reads.current
            self._keeps_turn = self._single_reads.next(now) == before

    def widen(self, round_: DirectRound, way: Way) -> Sequence[ClientLink]:
        """Add the owners that a round must also ask for another key (`way`), and return them."""
        assert round_.request_id == NOT_SENT, "the owners of a round are fixed once it is sent"
        round_.is_mixed = True
        near = nearest(way, round_.asked_per_key) if self._router.has_distant else way
        return round_.widen(near, self._turn)

    def _plan(self, way: Way, level: Level) -> _RoundPlan:
        """Compute and cache the plan for this way and level."""
        assert len(way) > 1, "a single owner coordinates its keys itself"
        need = level.needed(len(way))
        # In a larger ring each node gets only a share of a round, so more keys may join.
        keys_max = int(DIRECT_SHARED_KEYS_MAX * nodes_per_owner(self._router.ring))
        near = nearest(way, need)
        turns = [(near[start:] + near[:start])[:need] for start in range(len(near))]
        plan = _RoundPlan(
            owners=tuple(link.node_id for link in way),
            need=need,
            keys_max=min(keys_max, DIRECT_BATCH_KEYS_MAX),
            readers=[dict.fromkeys(sorted(each, key=lambda x: x.distance_s)) for each in turns],
        )
        self._plans[way, level] = plan
        return plan


def nodes_per_owner(ring: RingSpec | None) -> float:
    """Return the ring size divided by the replication factor, but at least 1."""
    return 1.0 if ring is None else max(1.0, len(ring.members) / ring.replication_factor)
