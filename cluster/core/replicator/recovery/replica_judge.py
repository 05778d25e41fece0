"""Decides whether pulled replicas may vote or count as synced, and records possible data loss.

It applies the general rules in `voting_replicas`, and those for nodes with a journal in
`disk_recovery`. It runs in the replicator, which knows all boots.
"""

from collections.abc import Mapping, Sequence
from typing import Final

import attrs

from cluster.core.messages.replicas import NO_REPLICA, DiskReport
from cluster.core.owners.voting_replicas import PulledFrom, VotingReplicas, VotingRule
from cluster.core.replicator.recovery.counters import RecoveryCounters
from cluster.core.replicator.recovery.disk_recovery import DiskRecovery, present_owner
from cluster.core.replicator.recovery.majority import (
    PossibleLoss,
    PresentOwner,
    doubt_since_ms,
    keeps_registers,
    superseded_by,
)
from cluster.core.replicator.requests.coordinator import Coordinator
from cluster.core.reserved_keys import REGISTER_KEYS
from cluster.core.ring.ring import RingView
from cluster.core.storage.clock import ballot
from cluster.core.types import (
    NodeId,
)


@attrs.frozen
class ReplicaVerdict:
    """The result for one pulled replica.

    Attributes:
        partition: the replica's partition.
        rule: the rule under which the replica became complete, or None if nothing changed.
        is_put_off: whether it is waiting for the clock or the disk, and must be judged again.
    """

    partition: int
    rule: VotingRule | None
    is_put_off: bool = False


class ReplicaJudge:
    """Judges the replicas that one node has pulled.

    Attributes:
        loss: the writes that may have been lost, or None. `acknowledge_loss` clears it.
    """

    def __init__(
        self,
        voting: VotingReplicas,
        coordinator: Coordinator,
        disk: DiskRecovery | None,
        counters: RecoveryCounters,
    ) -> None:
        self._voting: Final = voting
        self._time: Final = coordinator.time
        self._clock: Final = coordinator.clock
        self._routes: Final = coordinator.routes
        self._acceptor: Final = coordinator.acceptor
        self._disk: Final = disk
        self._counters: Final = counters
        self._was_restored = False
        self.loss: PossibleLoss | None = None

    def note_restored(self) -> None:
        """Record that this node has loaded its records from disk, which stores no promises."""
        self._was_restored = True

    def note_lost_rows(self) -> None:
        """Record that an ordered database may have lost commits of any age."""
        self._add_loss(PossibleLoss(1, 0, self._time.wall_ms))

    def acknowledge_loss(self) -> PossibleLoss | None:
        """Return the possible data loss recorded so far, and clear it."""
        loss = self.loss
        self.loss = None
        return loss

    def decide(
        self, view: RingView, pulled: Sequence[tuple[int, Mapping[NodeId, PulledFrom]]]
    ) -> list[ReplicaVerdict]:
        """Complete each replica that has been pulled from enough sources.

        Answers from a node that has since restarted do not count.
        """
        assert self._voting.confirmed, "no replica votes in a ring that may be outdated"
        is_current = self._routes.is_current
        report = DiskReport() if self._disk is None else self._disk.report()
        verdicts: list[ReplicaVerdict] = []
        for partition, heard in pulled:
            valid = {node: each for node, each in heard.items() if is_current(node, each.boot)}
            if self._disk is None:
                verdict = self._decide_in_memory(view, partition, valid)
            else:
                verdict = self._decide_with_disk(view, partition, valid, report)
            verdicts.append(verdict)
        return verdicts

    def _decide_in_memory(
        self, view: RingView, partition: int, heard: Mapping[NodeId, PulledFrom]
    ) -> ReplicaVerdict:
        """Judge one replica on a node without a journal."""
        rule = self._voting.try_complete(partition, heard, self._routes.is_current)
        if rule is VotingRule.LOSS:
            this_node = PresentOwner(votes=False, replica=NO_REPLICA, disk=DiskReport())
            self._note_loss(view, partition, [*map(present_owner, heard.values()), this_node])
        return ReplicaVerdict(partition, rule)

    def _decide_with_disk(
        self, view: RingView, partition: int, heard: Mapping[NodeId, PulledFrom], report: DiskReport
    ) -> ReplicaVerdict:
        """Judge one replica on a node with a journal. `report` is the local journal's state."""
        disk = self._disk
        assert disk is not None, "the node has a journal"
        present = disk.present(partition, heard, report)
        if _has(disk.unsaved_votes, partition):
            return ReplicaVerdict(partition, None, is_put_off=True)
        if _has(self._voting.recovering_bits, partition) and not disk.may_vote(partition, present):
            return ReplicaVerdict(partition, None, is_put_off=True)
        rule = self._complete_on_disk(disk, partition, heard, present)
        ceiling = max(each.disk.ceiling for each in present.values())
        if rule is VotingRule.LOSS:
            # New writes must be stamped above the lost ones, which may still reappear.
            self._clock.advance_to(ceiling)
            self._note_loss(view, partition, [*present.values()])
            disk.note_loss(partition)
        lacked_voting_quorum = rule in {VotingRule.EVERYONE, VotingRule.LOSS}
        has_records_from_disk = self._was_restored or ceiling != 0
        if lacked_voting_quorum and has_records_from_disk:
            self._refuse_earlier_ballots(partition)
        elif self._regains_registers(view, disk, partition, present):
            self._refuse_earlier_ballots(partition)
            self._voting.register_votes |= 1 << partition
        return ReplicaVerdict(partition, rule, is_put_off=_has(disk.unsaved_votes, partition))

    def _regains_registers(
        self,
        view: RingView,
        disk: DiskRecovery,
        partition: int,
        present: Mapping[NodeId, PresentOwner],
    ) -> bool:
        """Whether a replica that still has no vote begins to vote on the registers in it."""
        waiting = self._voting.recovering_bits & ~self._voting.register_votes & disk.replicas.loaded
        return (
            disk.replicas.has_waited
            and _has(waiting, partition)
            and self._voting.any_of(1 << partition, REGISTER_KEYS)
            and keeps_registers(self._routes.node_id, present, len(view.rows[partition]))
        )

    def _complete_on_disk(
        self,
        disk: DiskRecovery,
        partition: int,
        heard: Mapping[NodeId, PulledFrom],
        present: Mapping[NodeId, PresentOwner],
    ) -> VotingRule | None:
        """Complete a replica under the usual rules or the majority rule, and record its state.

        Returns:
            The rule that applied, or None.
        """
        voting = self._voting
        was_recovering = _has(voting.recovering_bits, partition)
        was_unpulled = _has(voting.replicas.unpulled, partition)
        rule = voting.try_complete(partition, heard, self._routes.is_current)
        supersedes = [*superseded_by(present.values()).items()]
        if _has(voting.recovering_bits, partition):
            by_majority = disk.by_majority(partition, present)
            if by_majority is not None:
                rule, left_behind = by_majority
                supersedes.extend(left_behind)
                voting.set_votes(1 << partition, votes=True)
                self._counters.copies_without_all_owners += 1
        if was_recovering and not _has(voting.recovering_bits, partition):
            disk.note_vote(partition, supersedes)  # this may suspend the vote until it is saved
        if was_unpulled and not _has(voting.replicas.unpulled, partition):
            disk.replicas.sync(partition)
        return rule

    def _note_loss(self, view: RingView, partition: int, present: Sequence[PresentOwner]) -> None:
        """Add a partition to `loss`, with the period in which writes may have been lost."""
        since_ms = doubt_since_ms(present, len(view.holders[partition]))
        now_ms = self._time.wall_ms
        # `since_ms` comes from other clocks or earlier boots, so it may appear to be in the future.
        self._add_loss(PossibleLoss(1, min(since_ms, now_ms), max(since_ms, now_ms)))

    def _add_loss(self, loss: PossibleLoss) -> None:
        self.loss = loss if self.loss is None else self.loss + loss

    def _refuse_earlier_ballots(self, partition: int) -> None:
        """Promise a ballot with the current time for all registers in a partition.

        A majority of its acceptors have lost their promises but kept their records. Without this, a
        proposal prepared earlier could be accepted after another one that it has not seen.
        """
        now = ballot(self._clock.read(self._time.wall_ms), boot=0)
        self._acceptor.recover((), ((partition, now),))


def _has(partitions: int, partition: int) -> bool:
    return bool(partitions >> partition & 1)
