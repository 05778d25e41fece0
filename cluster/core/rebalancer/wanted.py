"""The partitions that a node has to pull, and what their other owners have answered so far.

A wanted partition is either *urgent* or a *move*. An urgent partition is one that this node is
recovering, so quorums lack its vote. A move is needed only for the target ring of a change, so no
request waits for it.
"""

from collections.abc import Container, Iterable, Iterator, Sequence
from collections.abc import Set as AbstractSet
from typing import Final

import attrs

from cluster.core.owners.voting_replicas import PulledFrom, is_enough
from cluster.core.ring.ring import RingView
from cluster.core.types import BootId, NodeId

REPORT_AGAIN_S: Final = 1.0
"""Delay before a deferred partition is reported again."""


@attrs.frozen
class Pulled:
    """A partition that may now be complete, together with the answers of its sources."""

    partition: int
    heard: dict[NodeId, PulledFrom]


class WantedPartitions:
    """The wanted partitions of one node. Times are seconds on its clock.

    Attributes:
        epoch: the epoch of the ring in which all answers were given.
        urgent: the wanted partitions that this node is recovering, as an ordered set.
        moves: the partitions needed only for a ring change. They stay in this set once complete.
    """

    def __init__(self, node_id: NodeId) -> None:
        self._node_id: Final = node_id
        self.epoch = 0
        self.urgent: dict[int, None] = {}
        self.moves = frozenset[int]()
        self._removed = frozenset[NodeId]()
        """The members being removed. No partition waits for their answers."""
        self._sources: dict[int, tuple[NodeId, ...]] = {}
        """The current owners of each wanted partition, excluding this node."""
        self._heard: dict[int, dict[NodeId, PulledFrom]] = {}
        """For each wanted partition, the answers of the sources that have finished sending it."""
        self._put_off: Final[set[int]] = set()
        self._put_off_until = 0.0

    def __len__(self) -> int:
        return len(self._sources)

    def __iter__(self) -> Iterator[int]:
        """Iterate over the wanted partitions, the urgent ones first."""
        return iter(self._sources)

    def __contains__(self, partition: object) -> bool:
        return partition in self._sources

    # ------------------------------------------------------------------ partitions

    def start_over(self, view: RingView) -> None:
        """Forget all partitions and answers, and switch to this ring's epoch."""
        self.epoch = view.epoch
        self._removed = frozenset(view.removed)
        self.urgent.clear()
        self._sources.clear()
        self._heard.clear()
        self._put_off.clear()

    def replace(self, view: RingView, urgent: Sequence[int], moves: Sequence[int]) -> None:
        """Replace the wanted partitions. Those that remain wanted keep their answers."""
        assert view.epoch == self.epoch, "answers of one ring do not count in another"
        rows = view.holders
        # Many partitions have the same owners, so each distinct row is filtered only once.
        others = {row: tuple(node for node in row if node != self._node_id) for row in set(rows)}
        self.urgent = dict.fromkeys(urgent)
        self.moves = frozenset(moves)
        self._sources = {each: others[rows[each]] for each in (*urgent, *moves)}
        self._heard = {each: self._heard.get(each, {}) for each in self._sources}

    def remove(self, partition: int) -> None:
        """Remove a partition, if it is wanted."""
        self.urgent.pop(partition, None)
        self._sources.pop(partition, None)
        self._heard.pop(partition, None)
        self._put_off.discard(partition)

    def by_source(self) -> dict[NodeId, list[int]]:
        """Return the wanted partitions grouped by source, with the urgent ones first."""
        owned: dict[NodeId, list[int]] = {}
        for partition, sources in self._sources.items():
            for node in sources:
                owned.setdefault(node, []).append(partition)
        return owned

    def without_sources(self) -> list[Pulled]:
        """Return the partitions that have no other owner to wait for."""
        return [
            Pulled(partition, {})
            for partition, sources in self._sources.items()
            if self._removed.issuperset(sources)
        ]

    # ------------------------------------------------------------------ answers

    def unanswered(self, node: NodeId, partitions: Iterable[int]) -> list[int]:
        """Filter wanted partitions down to those that a source has not sent completely."""
        return [each for each in partitions if node not in self._heard[each]]

    def note_answer(
        self, partition: int, node: NodeId, answer: PulledFrom, absent: AbstractSet[NodeId]
    ) -> Pulled | None:
        """Note that a source has sent all of a partition.

        Args:
            partition: the partition, which may no longer be wanted.
            node: the source.
            answer: what the source reported about its replica.
            absent: disconnected or fenced sources. If the partition is urgent and one of them owns
                it, answers from a majority may be enough.

        Returns:
            The partition and its answers, if they may be enough to complete it; otherwise None.
        """
        sources = self._sources.get(partition, ())
        if node not in sources:
            return None
        heard = self._heard[partition]
        needs_majority = self._depends_on_majority(partition, absent)
        heard[node] = answer if needs_majority else _without_absences(answer)
        gone = len(self._removed.intersection(sources).difference(heard)) if self._removed else 0
        has_enough = is_enough(len(sources), heard.values(), gone)
        if has_enough or needs_majority:
            return Pulled(partition, dict(heard))
        return None

    def void_answers(self, node: NodeId, boot: BootId) -> list[int]:
        """Forget the answers that a source gave before this boot, and return their partitions."""
        voided: list[int] = []
        for partition, heard in self._heard.items():
            if node in heard and heard[node].boot < boot:
                del heard[node]
                voided.append(partition)
        return voided

    def worth_asking_again(
        self,
        node: NodeId,
        among: Iterable[int],
        withheld: Container[int],
        absent: AbstractSet[NodeId],
    ) -> list[int]:
        """Return the partitions that a source withheld, or for which its answer may change.

        An answer changes when the source has recovered its own replica, or has saved the fence of
        an `absent` owner. Only the wanted partitions in `among` are considered.
        """
        return [
            partition
            for partition in among
            if partition in withheld
            or (node in self._heard[partition] and self._may_change(partition, node, absent))
        ]

    def _may_change(self, partition: int, node: NodeId, absent: AbstractSet[NodeId]) -> bool:
        answer = self._heard[partition][node]
        return answer.recovering or (bool(absent) and self._depends_on_majority(partition, absent))

    def _depends_on_majority(self, partition: int, absent: AbstractSet[NodeId]) -> bool:
        """Return whether a partition is urgent and has an absent owner.

        See `core.replicator.recovery.majority`.
        """
        return partition not in self.moves and not absent.isdisjoint(self._sources[partition])

    # ------------------------------------------------------------------ deferred verdicts

    def put_off(self, partitions: Iterable[int], now: float) -> None:
        """Schedule partitions to be reported again, together with any that are already waiting."""
        if not self._put_off:
            self._put_off_until = now + REPORT_AGAIN_S
        self._put_off.update(partitions)

    def put_off_partly_answered(self, absent: AbstractSet[NodeId], now: float) -> None:
        """Schedule a report of the urgent partitions that are waiting only for connected sources.

        If those sources have still not answered by then, the answers received so far may be enough;
        see `core.replicator.recovery.majority`.
        """
        for partition in self.urgent:
            heard = self._heard[partition]
            if heard and not self._depends_on_majority(partition, absent):
                heard.update({node: _without_absences(each) for node, each in heard.items()})
                self.put_off([partition], now)

    @property
    def report_at(self) -> float | None:
        """When to call `to_report_again`; None if no partition is deferred."""
        return self._put_off_until if self._put_off else None

    def to_report_again(self, now: float) -> list[Pulled]:
        """Return and clear the deferred partitions that are still wanted, once they are due."""
        if not self._put_off or now < self._put_off_until:
            return []
        partitions = sorted(self._put_off.intersection(self._heard))
        self._put_off.clear()
        return [Pulled(each, dict(self._heard[each])) for each in partitions]


def _without_absences(answer: PulledFrom) -> PulledFrom:
    """Remove the list of unreachable owners from an answer that may be evaluated much later.

    The source may have reconnected by then, and a stale list could get a running owner fenced.
    """
    if answer.disk is None or not answer.disk.absent:
        return answer
    return attrs.evolve(answer, disk=attrs.evolve(answer.disk, absent=[]))
