"""Decides which of this node's replicas may vote, and when a recovering replica regains its vote.

Invariant: a voting replica holds every write for which its acknowledgement was counted, or a newer
record, unless a possible loss of data was reported.

Example: n1 and n2 acknowledge a write that n3 misses, and then n1 restarts empty. If n1 voted at
once, a read from n1 and n3 would miss the write. Its replica is therefore *recovering*: it accepts
writes, but none of its answers count. Pulling from n3 alone would not help, so it votes only after
pulling from both n2 and n3.

The general argument, with n owners, W = quorum(n) and R = n - W + 1:

* A write completes when W voting owners have acked it, and none of them is known to have restarted
  since. Call these owners Q. The other n - W owners may all lack the write.
* **Rule A**: a replica regains its vote after pulling from R other voting owners. Suppose that this
  node is in Q and has lost the write. There are only n - 1 other owners, so the R sources overlap
  with the other W - 1 members of Q. If a shared owner had the write at the time of the pull, this
  node has it again. If it acked the write later, it had already learned this node's new boot from
  the pull. Its ack then reports that boot (`Announcements`), which invalidates the ack from the old
  boot. So members of Q hold the write whenever they vote, and at most n - W owners vote without it.
* A second restart could open the same gap. It does not, because the sources must not have restarted
  in between, and this node adopts the boots that they know: any two sets of R owners also overlap.
* **Rule B**: pulling from *all* other owners is never worse than pulling from R of them. It is the
  last resort when fewer than R of them vote. At least W owners have then lost their memory at once,
  along with any records that only they held. This is counted as a **possible loss of data**. The
  replica cannot vote until all other owners have answered.
* When a ring is **bootstrapped**, there are no earlier writes to lose. The bootstrapping node
  records each member's boot. An owner that is still recovering in that boot has never voted, and
  has forgotten nothing. A loss is thus possible only if W owners are recovering in later boots.
* A node that saved all its records at a clean shutdown, and has loaded them again, has forgotten
  nothing either (`remembered`). For owners with disks, a third rule makes a majority sufficient;
  see `replicator.recovery.majority`.
* A void member that **returns** has also forgotten nothing, if it had confirmed the previous ring:
  all writes so far reached a majority without it. It is in no Q, so one voting source is enough.

The boots that accompany pulls and answers are the crash vectors of Michael et al., "Recovering
Shared Objects Without Stable Storage" (DISC 2017).

**During a ring change**, a node may also hold a replica for the target table, which must be
*synced* before that table becomes current. If a partition keeps its owners, a voting replica counts
as synced. Otherwise:

* A replica is synced after pulling from **every** current owner, each with a vote, **at this
  epoch**. All of them have then left the previous epoch, in which writes needed only current
  owners, so no such write can be missed. Later writes also need a majority of the target owners. R
  sources would be enough for majority writes, but a write at level ONE may exist only on an owner
  that is leaving.
* Together with the local replica, if it votes, the sources are at least R owners. Members that are
  being removed as dead are not waited for. If that leaves fewer than R, the loss was accepted when
  the change began, and is counted.
* An owner in both tables must be synced too, since it may lack writes that the others acknowledged.

A **new owner accepts writes only after a message from a current owner at this epoch**. Otherwise it
could accept a write that is older than a delete which the current owners, still at the previous
epoch, have yet to receive and purge. After that message nothing is purged, since a purge needs all
owners. A returning member is such a new owner, but cannot know that after a restart. So in every
table but the first, each recovering replica waits for messages from n - W other owners, because at
most n - W - 1 of them can be returning themselves.

This module stores the replica states as bitmaps, and decides whether a pull is sufficient. `pulls`
decides what to request from which owner, `source` sends the records, and `local_replicas` decides
which replicas are kept when the ring changes.
"""

import enum
import functools
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Final

import attrs

from cluster.core.messages.operations import NonVoting
from cluster.core.messages.replicas import DiskReport, ReplicaState
from cluster.core.owners.local_replicas import Replicas, begin, bitmap, carry_over
from cluster.core.reserved_keys import REGISTER_KEYS
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import FIRST_EPOCH
from cluster.core.types import BootId, NodeId, hash_of, partition_shift
from cluster.core.values import quorum

_BITS_OF_BYTE: Final = [tuple(bit for bit in range(8) if byte >> bit & 1) for byte in range(256)]


class VotingRule(enum.Enum):
    """The rule by which a replica got its vote, or was synced."""

    QUORUM = "quorum"
    """Rule A, or synced from enough owners."""
    EVERYONE = "everyone"
    """Rule B without a loss, because too few owners have forgotten anything, as after bootstrap."""
    LOSS = "loss"
    """Rule B, or synced from fewer than R owners. Records held by no remaining replica are lost."""


@attrs.frozen
class PulledFrom:
    """The answer of an owner from which a whole partition was pulled.

    Attributes:
        boot: the boot in which it answered.
        recovering: whether its replica was recovering at any time during the pull.
        remembers: whether it is recovering but has lost no records.
        replica: the provenance of its records; None if it has no journal.
        disk: the state of its journal when the pull began; None if it has no journal.
    """

    boot: BootId
    recovering: bool
    remembers: bool = False
    replica: ReplicaState | None = None
    disk: DiskReport | None = None


def sources_needed(owners: int) -> int:
    """Return R, the number of other owners needed to overlap with every write quorum."""
    return owners - quorum(owners) + 1


def is_enough(others: int, heard: Iterable[PulledFrom], gone: int = 0) -> bool:
    """Return whether rule A or B lets a replica vote after pulling from these owners.

    Args:
        others: number of other owners in the current table.
        heard: the answers of the owners that the replica was pulled from.
        gone: number of other owners that are not waited for.
    """
    said = list(heard)
    if len(said) + gone >= others:
        return True
    return sum(not each.recovering for each in said) >= sources_needed(others + 1)


def bits_of(bits: int) -> Iterator[int]:
    """Yield the positions of the set bits in ascending order, skipping zero bytes quickly."""
    for at, byte in enumerate(bits.to_bytes((bits.bit_length() + 7) // 8, "little")):
        for bit in _BITS_OF_BYTE[byte]:
            yield 8 * at + bit


class VotingReplicas:
    """Tracks which local replicas are recovering, not synced or closed to writes."""

    def __init__(self, node_id: NodeId, partitions: int) -> None:
        self._node_id: Final = node_id
        self._shift: Final = partition_shift(partitions)
        self._replicas = Replicas()
        self.recovering_bits = (1 << partitions) - 1
        """The recovering partitions, as a bitmap; all of them while this node has no ring."""
        self.recovering_count = partitions
        self.unsynced = 0
        """The partitions owned in the target table whose replicas are not synced, as a bitmap."""
        self.incomplete = self.recovering_bits
        """The owned partitions whose replicas neither vote nor are synced, as a bitmap."""
        self.non_voting_bits = self.recovering_bits
        """The owned partitions whose replicas do not vote in the current table, as a bitmap."""
        self.refusing_bits = 0
        """The owned partitions that do not accept writes yet, as a bitmap; see `accept_writes`."""
        self.confirmed = True
        """Whether this node has confirmed the ring since it started. Until then, no replica
        votes."""
        self.remembered = 0
        """The replicas that have lost none of the writes that they acknowledged, as a bitmap."""
        self.returning = 0
        """The recovering replicas that have acknowledged nothing, because this node was void."""
        self.register_votes = 0
        """The recovering replicas that vote on `REGISTER_KEYS`, as a bitmap; see `majority`."""
        self.lost = 0
        """Number of replicas that were completed despite a possible loss of data."""
        self._view: RingView | None = None
        self._heard: Final[set[NodeId]] = set()
        """The nodes that have sent a message at this epoch."""
        self._boot: BootId = 0
        self._founding: Mapping[NodeId, BootId] = {}

    @property
    def owned(self) -> int:
        """Number of partitions that this node owns in the current table."""
        return self._replicas.current.bit_count()

    @property
    def replicas(self) -> Replicas:
        """The partitions that this node holds, and which of them are incomplete."""
        return self._replicas

    @property
    def unsynced_count(self) -> int:
        """Number of partitions in the target table that are not synced."""
        return self.unsynced.bit_count()

    def enter_ring(
        self,
        view: RingView,
        boot: BootId,
        founding: Mapping[NodeId, BootId],
        *,
        confirmed: bool = True,
    ) -> list[int]:
        """Adopt a ring. Replicas that are new to this node start as recovering or not synced.

        Args:
            view: the current ring.
            boot: this node's boot.
            founding: the members' boots when the ring was bootstrapped, where known.
            confirmed: whether this node has confirmed that there is no later ring.

        Returns:
            The partitions whose replicas must be dropped.
        """
        before, was_confirmed = self._view, self.confirmed
        self._view, self.confirmed = view, confirmed
        dropped = 0
        if before is None:
            self._boot, self._founding = boot, dict(founding)
            replicas = begin(self._node_id, view)
        elif view.epoch == before.epoch:
            return []
        else:
            replicas, dropped = carry_over(self._node_id, view, before, self._replicas)
            # If the table is unchanged, new replicas can only mean that this void node is back.
            if was_confirmed and view.table_number == before.table_number:
                self.returning |= replicas.current & ~self._replicas.current
        self.returning &= ~dropped
        self.register_votes = 0
        self.remembered = self.remembered & ~dropped | self.returning
        self._set(replicas)
        self._heard.clear()
        may_be_new = replicas.recovering if view.table_number > FIRST_EPOCH else 0
        self.refusing_bits = self._still_closed(replicas.target & ~replicas.current | may_be_new)
        return list(bits_of(dropped))

    def accept_writes(self, node: NodeId) -> bool:
        """Note that a node has sent a message at this epoch, which may open replicas to writes.

        Returns:
            Whether any partition was opened.
        """
        if not self.refusing_bits or node in self._heard:
            return False
        self._heard.add(node)
        closed = self.refusing_bits
        self.refusing_bits = self._still_closed(closed)
        return self.refusing_bits != closed

    def _still_closed(self, partitions: int) -> int:
        """Filter a bitmap down to the partitions for which too few owners have sent a message."""
        view = self._view
        assert view is not None, "only then there are owners"
        minority = len(view.table.rows[0]) - view.quorum_size

        @functools.cache
        def is_closed(row: tuple[NodeId, ...]) -> bool:
            sources = set(row).difference((self._node_id, *view.removed))
            wanted = minority if self._node_id in row else 1
            return len(self._heard.intersection(row)) < min(wanted, len(sources))

        closed = (each for each in bits_of(partitions) if is_closed(view.holders[each]))
        return bitmap(closed, len(view.rows))

    def is_own(self, partition: int) -> bool:
        """Return whether this node owns the partition in the current or the target table."""
        return bool(self._replicas.held >> partition & 1)

    def is_non_voting(self, partition: int) -> bool:
        """Return whether the partition's local replica has no vote in the current table."""
        return bool(self.non_voting_bits >> partition & 1)

    def any_of(self, bits: int, keys: Iterable[bytes]) -> bool:
        """Return whether any key is in a partition of the bitmap. Fast if the bitmap is empty."""
        shift = self._shift
        return bits != 0 and any(bits >> (hash_of(key) >> shift) & 1 for key in keys)

    def _lacks_vote(self, bits: int, keys: Iterable[bytes]) -> bool:
        """Like `any_of` for non-voting replicas, but without the registers on which they vote."""
        if votes := self.register_votes:
            keys = [x for x in keys if not (x in REGISTER_KEYS and self.any_of(votes, [x]))]
        return self.any_of(bits, keys)

    def non_voting_in(self, keys: Iterable[bytes]) -> int:
        """Return the `NonVoting` flags for this node's answers about these keys."""
        if not self.confirmed:
            return NonVoting.CURRENT | NonVoting.TARGET
        return NonVoting.CURRENT if self._lacks_vote(self.non_voting_bits, keys) else 0

    def answers(self, keys: Iterable[bytes]) -> bool:
        """Return whether this node's answers about these keys count in at least one table."""
        lacking = (
            self.non_voting_bits & ~self._replicas.target if self.confirmed else self._replicas.held
        )
        return not self._lacks_vote(lacking, keys)

    # ------------------------------------------------------------------ judging pulls

    def try_complete(
        self,
        partition: int,
        heard: Mapping[NodeId, PulledFrom],
        is_current: Callable[[NodeId, BootId], bool],
    ) -> VotingRule | None:
        """Give a replica its vote, or mark it as synced, if it was pulled from enough owners.

        Args:
            partition: an owned partition.
            heard: the answers at the current epoch, by owner.
            is_current: returns whether a boot is still the node's newest known boot.

        Returns:
            The rule that applied, or None if nothing changed: the replica is already complete, or
            must still be pulled from more owners or from owners that restarted.
        """
        if self._view is None or not self.confirmed:
            return None
        row = self._view.holders[partition]
        others = [node for node in row if node != self._node_id]
        valid = {n: heard[n] for n in others if n in heard and is_current(n, heard[n].boot)}
        rule = self._complete_replica(partition, others, valid)
        if self._replicas.unpulled >> partition & 1:
            synced = self._sync(partition, len(row), valid)
            # A sync without a loss must not hide that the recovery lacked a quorum.
            rule = synced if rule is None or synced is VotingRule.LOSS else rule
        self.lost += rule is VotingRule.LOSS
        return rule

    def set_votes(self, partitions: int, *, votes: bool) -> None:
        """Mark the replicas in a bitmap as voting or as recovering."""
        old = self._replicas
        recovering = old.recovering & ~partitions | (0 if votes else partitions)
        self._set(Replicas(old.current, old.target, old.moving, recovering, old.unpulled))

    def pull_again(self, partitions: int) -> None:
        """Note that these non-voting replicas have lost records, and so must be pulled again."""
        replicas = self._replicas
        self.remembered &= ~partitions
        self.returning &= ~partitions
        self.register_votes &= ~partitions
        self._set(attrs.evolve(replicas, unpulled=replicas.unpulled | partitions & replicas.moving))

    def _complete_replica(
        self, partition: int, others: list[NodeId], valid: Mapping[NodeId, PulledFrom]
    ) -> VotingRule | None:
        """Give a recovering replica its vote if rule A or B allows it, and return the rule used."""
        if not self._replicas.recovering >> partition & 1:
            return None
        lost = self.lost_sources
        gone = lost and lost.intersection(others) - valid.keys()
        needed = 1 if self.returning >> partition & 1 else sources_needed(len(others) + 1)
        has_voters = sum(not each.recovering for each in valid.values()) >= needed
        if not has_voters and not is_enough(len(others), valid.values(), len(gone)):
            return None
        self.set_votes(1 << partition, votes=True)
        if has_voters:
            return VotingRule.QUORUM
        forgetful = {
            node: said.boot
            for node, said in valid.items()
            if said.recovering and not said.remembers
        }
        if not self.remembered >> partition & 1:
            forgetful[self._node_id] = self._boot
        # An owner that has not restarted since the bootstrap has had nothing to forget.
        forgot = len(gone) + sum(
            self._founding.get(node) != boot for node, boot in forgetful.items()
        )
        return VotingRule.LOSS if forgot >= quorum(len(others) + 1) else VotingRule.EVERYONE

    def _sync(
        self, partition: int, owners: int, valid: Mapping[NodeId, PulledFrom]
    ) -> VotingRule | None:
        """Mark a replica as synced if all its sources have a vote, and return the rule used."""
        assert self._view is not None, "there is a target"
        replicas, sources = self._replicas, self._sources(partition)
        if not all(node in valid and not valid[node].recovering for node in sources):
            return None
        own_vote = (replicas.current & ~replicas.recovering) >> partition & 1
        votes = len(sources) + own_vote
        is_lost = votes <= owners - self._view.quorum_size  # the rest could form a majority
        if is_lost and not self._view.loss:
            return None
        self._set(attrs.evolve(replicas, unpulled=replicas.unpulled & ~(1 << partition)))
        return VotingRule.LOSS if is_lost else VotingRule.QUORUM

    def _sources(self, partition: int) -> list[NodeId]:
        """Return the current owners from which a replica for the target table is pulled."""
        assert self._view is not None, "only then there are owners"
        without = (self._node_id, *self._view.removed)
        return [node for node in self._view.holders[partition] if node not in without]

    @property
    def lost_sources(self) -> frozenset[NodeId]:
        """The removed members that are not waited for, even if data is lost with them."""
        view = self._view
        return frozenset(view.removed) if view is not None and view.loss else frozenset()

    def _set(self, replicas: Replicas) -> None:
        self._replicas = replicas
        self.returning &= replicas.recovering
        self.register_votes &= replicas.recovering
        self.recovering_bits, self.recovering_count = (
            replicas.recovering,
            replicas.recovering.bit_count(),
        )
        self.unsynced, self.incomplete = replicas.unsynced, replicas.incomplete
        self.non_voting_bits = replicas.held & ~(replicas.current & ~replicas.recovering)
