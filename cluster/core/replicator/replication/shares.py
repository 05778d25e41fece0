"""Mixed rounds, whose keys have different owners. Each node gets its share in one message.

Twelve nodes form 220 sets of three owners, so with one round per set, most rounds would hold a
single key. Keys are therefore batched by node: each node gets all the keys of a round that it owns,
and its answer counts for each of them.

Keys are identified by their position in the round. This module only counts answers. Both
coordinators and clients use it.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import Final, TypeAlias

from cluster.core.storage.record import version
from cluster.core.types import NodeId

Owners: TypeAlias = tuple[NodeId, ...]

TOGETHER_S: Final = 0.02
"""How long the requests in a mixed round wait for each other, so that their replies can share
frames. After that, each is answered as soon as its own keys have enough answers. This applies to a
coordinator's write rounds and to the direct path. A coordinator's reads wait until a hedge is due.
"""


class Shares:
    """Records which keys of a mixed round each node owns.

    Args:
        owners: the owners of each key. All keys have the same number of owners.
    """

    __slots__ = ("nodes", "owners", "positions")

    def __init__(self, owners: Sequence[Owners]) -> None:
        positions = defaultdict[NodeId, list[int]](list)
        for position, nodes in enumerate(owners):
            for node in nodes:
                positions[node].append(position)
        self.owners: Final = owners
        self.positions: Final = dict(positions)
        """The positions of the keys that each node owns."""
        self.nodes: Final = tuple(sorted(positions))

    def lacking(self, answered: Collection[NodeId], need: int) -> Iterator[int]:
        """Yield the keys with answers from fewer than `need` owners, possibly with duplicates.

        The keys are not scanned if too few nodes are missing for any key to be affected.
        """
        missing = [node for node in self.nodes if node not in answered]
        spare = len(self.owners[0]) - need  # how many owners of a key may be missing
        if len(missing) <= spare:
            return
        among_missing = set(missing).intersection
        for node in missing:
            for position in self.positions[node]:
                if len(among_missing(self.owners[position])) > spare:
                    yield position

    def is_covered(self, answered: Collection[NodeId], need: int) -> bool:
        """Return whether each key has `need` owners in `answered`."""
        return next(self.lacking(answered, need), None) is None

    def spare(self, order: Sequence[NodeId], own: NodeId, need: int) -> list[NodeId]:
        """Return nodes that need not be asked, choosing from the end of `order` first.

        Args:
            order: the other nodes that can be asked, in order of preference.
            own: this node, which always answers.
            need: how many owners of each key must answer.
        """
        asked = {own, *order}
        spared = []
        for node in reversed(order):
            owners = (self.owners[position] for position in self.positions[node])
            if all(len(asked.intersection(each)) > need for each in owners):
                asked.remove(node)
                spared.append(node)
        return spared


class MixedRead:
    """Chooses the owners that a mixed read asks, and compares their answers.

    Each key is read from `need` of its owners. Nodes early in the given order are asked for all
    their keys, so the last nodes may not be asked at all.

    Only keys on which the owners agree are settled. Any other key must be reread in an unmixed
    round (`quorum.ReadRound`), which can resolve differences between replicas.
    """

    def __init__(self, owners: Sequence[Owners], need: int) -> None:
        self.shares: Final = Shares(owners)
        self.asked: Final[dict[NodeId, list[int]]] = {}
        """The keys assigned to each node, in the order in which it answers. Hedges append more."""
        self.covered: Final[dict[NodeId, int]] = {}
        """How many of its keys in `asked` each node has answered."""
        self.found: Final[list[bytes | None]] = [None] * len(owners)
        """The record of each key on which the owners agree."""
        self.votes: Final = [0] * len(owners)
        """How many answers each key has, up to `need`."""
        self._need: Final = need
        self._wanted = [need] * len(owners)
        """How many more owners must be asked for each key."""
        self._unasked: Final = dict(self.shares.positions)
        self._missing = need * len(owners)
        """The total number of missing answers, across all keys."""
        self._doubted: Final[set[int]] = set()
        """The keys whose replicas differ, or have an open promise."""

    @property
    def is_complete(self) -> bool:
        """Whether every key has enough answers."""
        return not self._missing

    def choose(self, order: Iterable[NodeId]) -> list[NodeId]:
        """Assign keys that need more owners to the given nodes, in order.

        Return the nodes that were assigned any keys.
        """
        wanted = self._wanted
        chosen = []
        for node in order:
            unasked = self._unasked[node]
            taken = [position for position in unasked if wanted[position]]
            if not taken:
                continue
            self._unasked[node] = [position for position in unasked if not wanted[position]]
            for position in taken:
                wanted[position] -= 1
            self.asked.setdefault(node, []).extend(taken)
            chosen.append(node)
        return chosen

    def choose_more(self, order: Iterable[NodeId]) -> list[NodeId]:
        """Choose one more owner for each key that lacks an answer; see `choose`."""
        self._wanted = [1 if votes < self._need else 0 for votes in self.votes]
        return self.choose(order)

    def add(self, node: NodeId) -> None:
        """Assign one key to a node that is not needed, in order to measure its latency."""
        first, *others = self._unasked[node]
        self.asked[node] = [first]
        self._unasked[node] = others

    def rest(self, node: NodeId) -> list[int]:
        """Return the keys that a node has been assigned but has not answered."""
        return self.asked.get(node, [])[self.covered.get(node, 0) :]

    def answer(
        self, node: NodeId, records: Sequence[bytes | None], promised: Iterable[int] = ()
    ) -> None:
        """Count a node's records for the first keys in `rest(node)`.

        Args:
            node: the owner.
            records: its records, with None or an eviction marker for absent keys.
            promised: the indices of the records with an open Paxos promise. They count as answers,
                but their keys must be reread.
        """
        positions = self.rest(node)
        found = self.found
        votes = self.votes
        need = self._need
        self.covered[node] = self.covered.get(node, 0) + len(records)
        self._doubted.update(positions[index] for index in promised)
        for position, record in zip(positions, records, strict=False):
            count = votes[position]
            if count == need:
                continue  # the key already has enough answers
            votes[position] = count + 1
            self._missing -= 1
            known = found[position]
            if not count:
                found[position] = record
            elif record == known:
                continue
            elif record and known and version(record) == version(known):
                found[position] = max(record, known)  # one replica dropped the expired value
            else:
                self._doubted.add(position)

    def unanswered(self) -> set[int]:
        """Return the keys that have too few answers."""
        if not self._missing:
            return set()
        return {position for position, votes in enumerate(self.votes) if votes < self._need}

    def unsettled(self) -> set[int]:
        """Return the keys that have too few answers or must be reread."""
        return self._doubted | self.unanswered()
