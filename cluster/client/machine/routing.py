"""Decides which node to ask for which key.

Only the nodes with the best `Rank` are candidates. A single key goes to the nearest candidate that
owns it, which saves a hop, or to any candidate if none does. Among equally good owners, the client
prefers one that is about to be sent a frame: on both sides, an extra frame costs a hundred times as
much as an extra message in a frame.

A batch goes to one coordinator, the node that owns most of its keys, which sends one message to
each other node. Equally good nodes take turns to spread the load, and share very large batches.

At level ONE, with a near cache, or if a node requires it (`Welcome.takes_any_keys`), each key must
go to one of its owners. The batch is then split greedily, so that few nodes are asked.

At level LINEARIZABLE other rules apply: see `coordinators`.

During a ring change the current owners are asked, since target owners may still lack keys. Those
that will remain owners are asked first.

Computing the owners of all partitions blocks every caller for milliseconds, and longer in a large
ring. So a new ring is computed in slices between answers. For up to `BEHIND_S`, requests are routed
by the previous ring, which is safe because any node forwards them to the current owners.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from itertools import chain
from typing import TYPE_CHECKING, Final

import attrs

from cluster.client.machine.coordinators import Coordinators
from cluster.client.machine.links import ClientLink, best_ranked
from cluster.client.machine.operation import AtomicOperation, BatchOperation, WriteOperation
from cluster.core.distance import nearest
from cluster.core.key_limits import CLIENT_REQUEST_KEYS_MAX, ROUND_KEYS_MAX
from cluster.core.ring.ring_spec import RingSpec
from cluster.core.types import HASH_BITS, Level, hash_of, partition_shift

if TYPE_CHECKING:
    from cluster.core.ring.placement.assign import Table
    from cluster.core.ring.ring import RingView
    from cluster.core.slices import Steps

BEHIND_S: Final = 0.25
"""How long requests may use the previous ring. Any remaining owners are then computed in one go."""
JOINED_MAX: Final = 64
"""A pending frame attracts requests until it has this many. More would save little and leave other
nodes idle.
"""
KEY_OVERHEAD_BYTES: Final = 32
"""Maximum bytes that any codec adds to a key and its body, not counting JSON's base64 expansion."""


@attrs.frozen
class NodeKeys:
    """A node and the indices of the keys to request from it, or None for all keys."""

    link: ClientLink
    indices: Sequence[int] | None


class Router:
    """Routes requests according to the ring and the connected nodes.

    Args:
        prefer_owners: whether single-key requests go to the key's owners rather than to any node.
        order: a random number; see `Coordinators`.
        has_near_cache: returns whether the client has a near cache, which must read from owners
            because only they send invalidations.
    """

    def __init__(
        self,
        *,
        prefer_owners: bool = True,
        order: int = 0,
        has_near_cache: Callable[[], bool] = lambda: False,
    ) -> None:
        self.ring: RingSpec | None = None
        self._view: RingView | None = None
        self._table: Table | None = None
        self.coordinators: Final = Coordinators(order)
        self._prefer_owners = prefer_owners
        self._has_near_cache: Final = has_near_cache
        self._links: list[ClientLink] = []
        self._best: list[ClientLink] = []
        self._routes: list[tuple[ClientLink, ...] | None] = [None]
        self._shift = HASH_BITS  # without a ring there is one partition without owners
        self._turn = 0
        self.has_distant = False
        """Whether any node is far enough away to affect routes."""
        self._distances: list[float] = []
        self._making: Steps[RingView] | None = None
        """Computes the owners in `ring`, while requests are routed by the previous ring."""
        self._behind_until = 0.0
        self.is_behind = False
        """Whether the previous ring is still in use. If so, `catch_up` must be called regularly."""

    def set_ring(self, ring: RingSpec, now: float | None = None) -> None:
        """Switch to a new ring.

        Args:
            ring: the new ring.
            now: seconds on the client's clock. If given, the previous ring stays in use while the
                new owners are computed. With None, the new ring is used at once.
        """
        table = self._table if self._view is None else self.table
        self.ring = ring
        self._view = None
        self._making = None
        if now is None or table is None or table.partitions != ring.virtual_nodes:
            self._table = None
        else:
            from cluster.core.ring.ring import RingView  # noqa: PLC0415 - as in `view`

            self._making = RingView.making(ring)
            self._behind_until = now + BEHIND_S
        self.is_behind = self._making is not None
        self._shift = partition_shift(ring.virtual_nodes)
        self._routes = [None] * ring.virtual_nodes

    def catch_up(self, now: float) -> None:
        """Compute one slice of the new ring's owners, or switch to it after `BEHIND_S`."""
        if self._making is not None and now < self._behind_until:
            next(self._making, None)
        else:
            self._making = self._table = None
            self.is_behind = False
            self._routes = [None] * len(self._routes)

    @property
    def view(self) -> "RingView | None":
        """The ring with its owners, or None if no ring is known.

        The owners are computed lazily, because that takes as long as everything else in a short
        program. With a single node, most requests do not need them.
        """
        if self._view is None and self.ring is not None:
            from cluster.core.ring.ring import RingView  # noqa: PLC0415 - short programs do without

            self._view = RingView.of(self.ring)
        return self._view

    @property
    def table(self) -> "Table | None":
        """The owners of each partition in the order in which to ask them; computed like `view`."""
        if self._table is None and (view := self.view) is not None:
            self._table = view.table if view.target_table is None else _stayers_first(view)
        return self._table

    def set_links(self, links: Iterable[ClientLink], now: float) -> None:
        """Set the usable nodes, and clear the cached routes if they are affected."""
        links = sorted(links, key=lambda link: link.node_id)
        best = best_ranked(links)
        self.coordinators.set_links(links, now)
        distances = [link.distance_s for link in links]
        if (links, best, distances) != (self._links, self._best, self._distances):
            self._links, self._best, self._distances = links, best, distances
            self.has_distant = any(distances)
            self._routes = [None] * len(self._routes)

    def one(self, key: bytes, level: Level = Level.QUORUM) -> ClientLink | None:
        """Return the node to ask for one key, or None if none is available yet."""
        if level is Level.LINEARIZABLE and self._prefer_owners:
            return self.coordinators.of(key, self.owners(key))
        partition = hash_of(key) >> self._shift
        route = self._routes[partition]
        if route is None:
            route = self._routes[partition] = self._route(partition)
        for link in route:
            if link.gathering and len(link.outbox) < JOINED_MAX:
                return link
        return route[0] if route else None

    def any_node(self, tried: Sequence[int] = ()) -> ClientLink | None:
        """Return the next best-ranked node in rotation, for a request that any node can answer."""
        links = self._best_untried(tried)
        self._turn += 1
        return links[self._turn % len(links)] if links else None

    def plan(
        self,
        keys: Sequence[bytes],
        indices: Sequence[int],
        sizes: Sequence[int],
        bytes_max: int,
        tried: Sequence[int] = (),
        level: Level = Level.QUORUM,
    ) -> list[NodeKeys]:
        """Distribute keys over nodes. Return an empty list if no node can be asked.

        Args:
            keys: all keys of the operation.
            indices: the keys to distribute.
            sizes: bytes of each key with its value, by index; empty if all fit into one message.
            bytes_max: the maximum size of one message.
            tried: boot ids of the nodes that must not be asked again.
            level: the operation's level.
        """
        links = self._best_untried(tried)
        if not links:
            return []
        self._turn += 1
        whole = len(indices) == len(keys)
        batches: list[NodeKeys] = []
        if level is Level.LINEARIZABLE:
            bundles = self._by_coordinator(keys, indices, tried)
            keys_max = ROUND_KEYS_MAX
        else:
            bundles = self._bundles(keys, indices, links, level)
            keys_max = CLIENT_REQUEST_KEYS_MAX
        for members, candidates in bundles:
            chunks = split(members, keys_max, sizes, bytes_max)
            for number, chunk in enumerate(chunks):
                link = candidates[(number - self._turn) % len(candidates)]
                batches.append(NodeKeys(link, None if whole and len(chunk) == len(keys) else chunk))
        return batches

    def _best_untried(self, tried: Sequence[int]) -> list[ClientLink]:
        return best_ranked([x for x in self._links if x.boot not in tried]) if tried else self._best

    def _route(self, partition: int) -> tuple[ClientLink, ...]:
        """Return the nodes to choose from for a partition, best first; empty if there is none."""
        best = {link.node_id: link for link in self._best}
        if len(self._links) > 1 and self.table is not None and self._prefer_owners:
            owners = self.table.rows[partition]
            route = tuple(best[node_id] for node_id in owners if node_id in best)
            if route:
                return tuple(nearest(route)) if self.has_distant else route
        links = self._best
        start = partition % len(links) if links else 0
        return (*links[start:], *links[:start])

    def owners(self, key: bytes) -> Sequence[str]:
        """Return the owners of a key, in the order to ask them; empty while no ring is known."""
        table = self._table or self.table
        return () if table is None else table.rows[hash_of(key) >> self._shift]

    def _by_coordinator(
        self, keys: Sequence[bytes], indices: Sequence[int], tried: Sequence[int]
    ) -> list[tuple[Sequence[int], list[ClientLink]]]:
        """Group keys by coordinator; empty if any coordinator is not available yet."""
        members: dict[ClientLink, list[int]] = {}
        for index in indices:
            link = self.coordinators.of(keys[index], self.owners(keys[index]), tried)
            if link is None:
                return []
            members.setdefault(link, []).append(index)
        return [(chosen, [link]) for link, chosen in members.items()]

    def _bundles(
        self, keys: Sequence[bytes], indices: Sequence[int], links: list[ClientLink], level: Level
    ) -> list[tuple[Sequence[int], list[ClientLink]]]:
        """Group the keys to send together, and return each group with its candidate nodes."""
        table = None if len(self._links) == 1 else self.table
        if table is None:
            return [(indices, links)]
        rows, shift = table.rows, self._shift
        if len(table.group_sets) == 1:
            return [(indices, nearest([x for x in links if x.node_id in rows[0]] or links))]
        needs_owners = level is Level.ONE or self._has_near_cache()
        needs_owners = needs_owners or not all(link.takes_any_keys for link in links)
        left = {index: rows[hash_of(keys[index]) >> shift] for index in indices}
        if self.has_distant:
            near = {row: _nearest_owners(row, links) for row in set(left.values())}
            left = {index: near[row] for index, row in left.items()}
        bundles: list[tuple[Sequence[int], list[ClientLink]]] = []
        while left:
            owned = Counter(chain.from_iterable(left.values()))
            most = max(owned[link.node_id] for link in links)
            best = [link for link in links if owned[link.node_id] == most]
            is_any_owner_connected = most > 0
            if not needs_owners or not is_any_owner_connected or most == len(left):
                return [*bundles, (list(left), best)]
            chosen = best[self._turn % len(best)]
            taken = [index for index, owners in left.items() if chosen.node_id in owners]
            bundles.append((taken, [chosen]))
            for index in taken:
                del left[index]
        return bundles


def _nearest_owners(owners: Sequence[str], links: Sequence[ClientLink]) -> tuple[str, ...]:
    return tuple(link.node_id for link in nearest([x for x in links if x.node_id in owners]))


def _stayers_first(view: "RingView") -> "Table":
    """Return the table of current owners, with those that will remain owners first in each row."""
    target = view.target_table
    assert target is not None, "the ring is changing"
    rows = []
    for row, later in zip(view.table.rows, target.rows, strict=True):
        staying = [node for node in row if node in later]
        rows.append((*staying, *(node for node in row if node not in later)))
    return attrs.evolve(view.table, rows=tuple(rows))


def sizes_of(operation: BatchOperation, bytes_max: int) -> list[int]:
    """Return the size of each key with its value; empty if the total is within the limit."""
    keys = operation.keys
    bodies = operation.bodies if isinstance(operation, WriteOperation | AtomicOperation) else ()
    total = sum(map(len, keys)) + sum(map(len, bodies)) + KEY_OVERHEAD_BYTES * len(keys)
    if total <= bytes_max:
        return []
    if not bodies:
        return [len(key) + KEY_OVERHEAD_BYTES for key in keys]
    return [
        len(key) + len(body) + KEY_OVERHEAD_BYTES for key, body in zip(keys, bodies, strict=True)
    ]


def split(
    indices: Sequence[int], keys_max: int, sizes: Sequence[int] = (), bytes_max: int = 0
) -> list[Sequence[int]]:
    """Split keys into pieces of at most `keys_max` keys and, given `sizes`, `bytes_max` bytes.

    A key that exceeds `bytes_max` by itself gets its own piece.
    """
    if not sizes:
        steps = range(0, len(indices), keys_max)
        return [indices[start : start + keys_max] for start in steps]
    pieces: list[Sequence[int]] = []
    start = 0
    total = 0
    for position, index in enumerate(indices):
        size = sizes[index]
        full = total + size > bytes_max or position - start == keys_max
        if full and position > start:
            pieces.append(indices[start:position])
            start = position
            total = 0
        total += size
    pieces.append(indices[start:])
    return pieces
