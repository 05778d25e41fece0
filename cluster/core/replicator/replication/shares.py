"""Mixed rounds: keys with different owners, of which each node gets its share in one message.

Twelve nodes have 220 sets of three owners. With a round for each set, most rounds would hold one
key. So the unit of work is the node: it gets all keys of a round that it owns, and its answer
counts for each of them.

Keys are named by their position in the round. This module only counts; coordinators and clients
use it alike.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import Final, TypeAlias

from cluster.core.storage.record import version
from cluster.core.types import NodeId

Owners: TypeAlias = tuple[NodeId, ...]

TOGETHER_S: Final = 0.02
"""For so long the requests of a mixed round wait for each other: replies that leave together share
frames. After that each is answered as soon as its own keys have enough answers."""


class Shares:
    """Which keys of a mixed round each node owns.

    Args:
        owners: the owners of each key. All keys have equally many.
    """

    __slots__ = ("nodes", "owners", "positions")

    def __init__(self, owners: Sequence[Owners]) -> None:
        positions = defaultdict[NodeId, list[int]](list)
        for position, nodes in enumerate(owners):
            for node in nodes:
                positions[node].append(position)
        self.owners: Final = owners
        self.positions: Final = dict(positions)
        """The share of each node."""
        self.nodes: Final = tuple(sorted(positions))

    def lacking(self, answered: Collection[NodeId], need: int) -> Iterator[int]:
        """Yield the keys of which fewer than `need` owners have answered; some come twice.

        While too few nodes are missing for any key to lack answers, no key is looked at.
        """
        missing = [node for node in self.nodes if node not in answered]
        spare = len(self.owners[0]) - need  # how many of its owners a key can do without
        if len(missing) <= spare:
            return
        among_missing = set(missing).intersection
        for node in missing:
            for position in self.positions[node]:
                if len(among_missing(self.owners[position])) > spare:
                    yield position

    def is_covered(self, answered: Collection[NodeId], need: int) -> bool:
        """Whether each key has `need` owners among these nodes."""
        return next(self.lacking(answered, need), None) is None

    def spare(self, order: Sequence[NodeId], own: NodeId, need: int) -> list[NodeId]:
        """The nodes without which each key still has `need` owners; the last in `order` first.

        Args:
            order: the other nodes that can be asked, in order of preference.
            own: this node, which always answers.
            need: how many owners of each key have to answer.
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

    A key is read from `need` of its owners. The nodes that come first in the given order get all
    their keys, so that the last ones are not asked at all.

    The read settles only the keys on which the owners agree. Any other key has to be read again in
    a round of its own owners (`quorum.ReadRound`), which has the rules for replicas that differ.
    """

    def __init__(self, owners: Sequence[Owners], need: int) -> None:
        self.shares: Final = Shares(owners)
        self.asked: Final[dict[NodeId, list[int]]] = {}
        """The keys that each node is asked for, in the order of its answers. Hedges add to them."""
        self.covered: Final[dict[NodeId, int]] = {}
        """How many of these keys each node has answered."""
        self.found: Final[list[bytes | None]] = [None] * len(owners)
        """The record of each key on which the owners agree."""
        self.votes: Final = [0] * len(owners)
        """How many answers each key has, up to `need`."""
        self._need: Final = need
        self._wanted = [need] * len(owners)
        """How many more owners are to be asked for each key."""
        self._unasked: Final = dict(self.shares.positions)
        self._missing = need * len(owners)
        """How many answers all keys together still lack."""
        self._doubted: Final[set[int]] = set()
        """The keys whose replicas differ, or have an open promise."""
        self._left_out: Final[set[NodeId]] = set()

    @property
    def is_complete(self) -> bool:
        """Whether every key has enough answers."""
        return not self._missing

    def choose(self, order: Iterable[NodeId]) -> list[NodeId]:
        """Assign to these nodes, in turn, their keys that need more owners.

        Returns the nodes that got any keys.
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
        """Ask a node that is not needed for one of its keys, to see how quickly it answers."""
        first, *others = self._unasked[node]
        self.asked[node] = [first]
        self._unasked[node] = others

    def rest(self, node: NodeId) -> list[int]:
        """The keys that a node is asked for and has not answered."""
        return self.asked.get(node, [])[self.covered.get(node, 0) :]

    def answer(
        self,
        node: NodeId,
        records: Sequence[bytes | None],
        promised: Iterable[int] = (),
        left_out: Iterable[tuple[NodeId, int]] = (),
    ) -> None:
        """Count the replicas that a node holds of the first keys of its `rest`.

        Args:
            node: the owner.
            records: its replicas; None or an eviction marker where it has none.
            promised: the indices of the replicas with an open Paxos promise. They count as answers,
                but their keys have to be read again.
            left_out: the owners that a write of release 0.2.0 has skipped. Their answers count,
                too, but all their keys have to be read again.
        """
        positions = self.rest(node)
        found = self.found
        votes = self.votes
        need = self._need
        self.covered[node] = self.covered.get(node, 0) + len(records)
        self._doubted.update(positions[index] for index in promised)
        self._left_out.update(other for other, _ in left_out)
        for position, record in zip(positions, records, strict=False):
            count = votes[position]
            if count == need:
                continue  # enough other owners were quicker
            votes[position] = count + 1
            self._missing -= 1
            known = found[position]
            if not count:
                found[position] = record
            elif record == known:
                continue
            elif record and known and version(record) == version(known):
                found[position] = max(record, known)  # one has dropped the expired value
            else:
                self._doubted.add(position)

    def unanswered(self) -> set[int]:
        """The keys that lack an answer."""
        if not self._missing:
            return set()
        return {position for position, votes in enumerate(self.votes) if votes < self._need}

    def unsettled(self) -> set[int]:
        """The keys that lack an answer, or have to be read again."""
        unsettled = self._doubted | self.unanswered()
        for node in self._left_out.intersection(self.covered):
            unsettled.update(self.asked[node])
        return unsettled
