"""Decides which of this node's replicas may vote, and when a recovering replica regains its vote.

Invariant: a voting replica holds every write for which its acknowledgement was counted, or a newer
record, unless a possible loss of data was reported.

Example: n1 and n2 acknowledge a write that n3 misses, and then n1 restarts empty. If n1 voted at
once, a read from n1 and n3 would miss the write. Its replica is therefore *recovering*: it accepts
writes, but none of its answers count. Pulling from n3 alone would not help, so it votes only after
pulling from both n2 and n3.

The general argument, with n owners, W = quorum(n) and R = n - W + 1:

* A write is done when W voting owners have acked it, none of them known to have restarted since.
  Call these owners Q. All n - W others may lack the write.
* **Rule A**: a replica gets its vote once it was pulled from R voting owners besides this node.
  Suppose that this node is in Q and has lost the write. The R owners and the other W - 1 members of
  Q overlap, as there are only n - 1 owners besides this node. An owner in both sets may have had
  the write when it was pulled from: then this node has the write again. Or it acked the write
  later. But then the pull had sent it this new boot, its ack names that boot (`Announcements`), and
  the ack of the old boot is void. So members of Q hold the write whenever they vote, and at most n
  - W owners vote without it.
* The same gap exists one restart further on. It is closed because the sources must not have
  restarted in between, and because this node takes over the boots that they know: any two sets of R
  owners overlap, too.
* **Rule B**: pulling from *all* other owners is never worse than pulling from R of them. It is the
  last resort when fewer than R of them vote. Then at least W owners have lost their memory at once,
  and what only they held is lost: a **possible loss of data**, which is counted. Until then the
  replica cannot vote.
* When a ring is **bootstrapped**, nothing was acknowledged before, and nothing is lost. The node
  that bootstraps it names the boot of each member. An owner that is still recovering in that boot
  has never voted, and has forgotten nothing. So a loss is possible only if W owners are recovering
  in later boots.
* A node that had saved all its records before a clean shutdown, and has loaded them from its disk,
  has forgotten nothing either (`remembered`). Owners with disks have a third rule, by which a
  majority of them is enough: see `replicator.recovery.majority`.
* A void member that **returns** has forgotten nothing, too, if it was confirmed in the ring before:
  all writes so far have a majority without it. So it is in no Q, and one voting owner is enough.

Sources: Michael et al., "Recovering Shared Objects Without Stable Storage" (DISC 2017), whose crash
vectors are the boots that travel with pulls and answers here.

**While the ring is changing** a node may also hold a replica for the target table. It has to be
*synced* before that table becomes current. Where the set of owners stays the same, a replica that
votes is synced. Elsewhere:

* A replica is synced once it was pulled from **every** current owner, each with a vote, **at this
  epoch**. They all had left the epoch before, in which writes needed only current owners, so that
  no such write can be missed. Later writes need a majority of the target owners, too. R current
  owners would be enough for writes that a majority has. All of them are asked, since a write at
  level ONE may be only at an owner that leaves.
* Together with the local replica, if it votes, these are at least R owners. Members that are taken
  for dead are not waited for. If that leaves fewer than R, the loss was accepted when the change
  began, and is counted.
* An owner in both tables has to be synced, too: it may lack writes that the majority without it
  has.

A **new owner takes writes only after a message of a current owner at this epoch**. Otherwise it
could take a write that is older than a delete which the current owners, still at the epoch before,
have yet to receive and to purge. From then on nothing is purged, since a purge needs all owners.
A returning member is such a new owner, and after a restart it cannot tell that it is. So in all but
the first table, every recovering replica waits, for messages of n - W other owners: no more than
n - W - 1 of them can be returning themselves.

This module keeps the states of the replicas as bitmaps, and decides whether a pull is enough.
`pulls` decides what to request from which owner, `source` sends the records, and `local_replicas`
decides which replicas are kept when the ring changes.
"""

import enum
import functools
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Final

import attrs

from cluster.core.messages.operations import NonVoting
from cluster.core.messages.replicas import DiskReport, ReplicaState
from cluster.core.owners.local_replicas import Replicas, begin, bitmap, carry_over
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
    """Rule B without a loss: after the ring was bootstrapped."""
    LOSS = "loss"
    """Rule B, or synced from fewer than R owners: records that no other replica has are lost."""


@attrs.frozen
class PulledFrom:
    """The answer of an owner from which a whole partition was pulled.

    Attributes:
        boot: the boot in which it answered.
        recovering: whether its replica was recovering at any moment of the pull.
        remembers: whether it recovers its replica though it has forgotten nothing.
        replica: where the records of its replica come from; None if it has no journal.
        disk: the state of its journal when the pull began; None if it has none.
    """

    boot: BootId
    recovering: bool
    remembers: bool = False
    replica: ReplicaState | None = None
    disk: DiskReport | None = None


def sources_needed(owners: int) -> int:
    """R: every write quorum has a member among any R owners other than the one that pulls."""
    return owners - quorum(owners) + 1


def is_enough(others: int, heard: Iterable[PulledFrom], gone: int = 0) -> bool:
    """Whether a replica may vote after it was pulled from these owners, by either rule.

    Args:
        others: number of other owners in the current table.
        heard: the answers of the owners that it was pulled from.
        gone: number of other owners that are not waited for.
    """
    said = list(heard)
    if len(said) + gone >= others:
        return True
    return sum(not each.recovering for each in said) >= sources_needed(others + 1)


def bits_of(bits: int) -> Iterator[int]:
    """The numbers of the set bits, ascending; bytes without any are skipped quickly."""
    for at, byte in enumerate(bits.to_bytes((bits.bit_length() + 7) // 8, "little")):
        for bit in _BITS_OF_BYTE[byte]:
            yield 8 * at + bit


class VotingReplicas:
    """The state of the local replicas: which are recovering, not synced, or closed for writes."""

    def __init__(self, node_id: NodeId, partitions: int) -> None:
        self._node_id: Final = node_id
        self._shift: Final = partition_shift(partitions)
        self._replicas = Replicas()
        self.recovering_bits = (1 << partitions) - 1
        """The recovering partitions, as a bitmap; all of them while this node has no ring."""
        self.recovering_count = partitions
        """How many partitions are recovering."""
        self.unsynced = 0
        """The partitions owned in the target table whose replicas are not synced, as a bitmap."""
        self.incomplete = self.recovering_bits
        """The owned partitions whose replicas neither vote nor are synced, as a bitmap."""
        self.non_voting_bits = self.recovering_bits
        """The owned partitions whose replicas do not vote in the current table, as a bitmap."""
        self.refusing_bits = 0
        """The owned partitions that take no writes yet, as a bitmap; see `accept_writes`."""
        self.confirmed = True
        """Whether this node has confirmed the ring since it started; until then none of its
        replicas votes."""
        self.remembered = 0
        """The replicas from a disk that lack no write that they have acknowledged, as a bitmap."""
        self.returning = 0
        """The recovering replicas that have acknowledged nothing, since this node was void."""
        self.lost = 0
        """How many replicas were completed although some of their records may be lost."""
        self._view: RingView | None = None
        self._heard: Final[set[NodeId]] = set()
        """The nodes that have sent a message at this epoch."""
        self._boot: BootId = 0
        self._founding: Mapping[NodeId, BootId] = {}

    @property
    def owned(self) -> int:
        """How many partitions this node owns."""
        return self._replicas.current.bit_count()

    @property
    def replicas(self) -> Replicas:
        """The partitions that this node holds, and which of them are incomplete."""
        return self._replicas

    @property
    def unsynced_count(self) -> int:
        """How many partitions of the target table are not synced."""
        return self.unsynced.bit_count()

    def enter_ring(
        self,
        view: RingView,
        boot: BootId,
        founding: Mapping[NodeId, BootId],
        *,
        confirmed: bool = True,
    ) -> list[int]:
        """Adopt a ring; replicas that are new to this node begin as recovering, or not synced.

        Args:
            view: the current ring.
            boot: the boot of this node.
            founding: the boots of the members when the ring was bootstrapped, as far as they are
                known.
            confirmed: whether this node has confirmed that there is no later ring.

        Returns:
            The partitions whose replicas have to be dropped.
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
            # Within one table only a return adds replicas.
            if was_confirmed and view.table_number == before.table_number:
                self.returning |= replicas.current & ~self._replicas.current
        self.returning &= ~dropped
        self.remembered = self.remembered & ~dropped | self.returning
        self._set(replicas)
        self._heard.clear()
        may_be_new = replicas.recovering if view.table_number > FIRST_EPOCH else 0
        self.refusing_bits = self._still_closed(replicas.target & ~replicas.current | may_be_new)
        return list(bits_of(dropped))

    def accept_writes(self, node: NodeId) -> bool:
        """Note that a node has sent a message at this epoch, for which closed replicas wait.

        Returns:
            Whether this opened any partition.
        """
        if not self.refusing_bits or node in self._heard:
            return False
        self._heard.add(node)
        closed = self.refusing_bits
        self.refusing_bits = self._still_closed(closed)
        return self.refusing_bits != closed

    def _still_closed(self, partitions: int) -> int:
        """Return those of some partitions of which too few current owners were heard."""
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
        """Whether this node owns the partition, now or in the target."""
        return bool(self._replicas.held >> partition & 1)

    def is_non_voting(self, partition: int) -> bool:
        """Whether the local replica of the partition has no vote in the current table."""
        return bool(self.non_voting_bits >> partition & 1)

    def any_of(self, bits: int, keys: Iterable[bytes]) -> bool:
        """Whether a key is in one of the partitions of a bitmap; cheap if the bitmap is empty."""
        shift = self._shift
        return bits != 0 and any(bits >> (hash_of(key) >> shift) & 1 for key in keys)

    def non_voting_in(self, keys: Iterable[bytes]) -> int:
        """Where this node's answers about these keys do not count: a set of `NonVoting`."""
        if not self.confirmed:
            return NonVoting.CURRENT | NonVoting.TARGET
        return NonVoting.CURRENT if self.any_of(self.non_voting_bits, keys) else 0

    def answers(self, keys: Iterable[bytes]) -> bool:
        """Whether this node's answers about these keys count in the current or the target table."""
        lacking = (
            self.non_voting_bits & ~self._replicas.target if self.confirmed else self._replicas.held
        )
        return not self.any_of(lacking, keys)

    # ------------------------------------------------------------------ judging pulls

    def try_complete(
        self,
        partition: int,
        heard: Mapping[NodeId, PulledFrom],
        is_current: Callable[[NodeId, BootId], bool],
    ) -> VotingRule | None:
        """Give a replica its vote, or mark it as synced, once it was pulled from enough owners.

        Args:
            partition: an owned partition.
            heard: the answers at the current epoch, by owner.
            is_current: whether no newer boot of a node is known.

        Returns:
            The rule that applied. None if nothing has changed: the replica is complete already, or
            has to be pulled again from owners that restarted, or from more owners.
        """
        if self._view is None or not self.confirmed:
            return None
        row = self._view.holders[partition]
        others = [node for node in row if node != self._node_id]
        valid = {n: heard[n] for n in others if n in heard and is_current(n, heard[n].boot)}
        rule = self._complete_replica(partition, others, valid)
        if self._replicas.unpulled >> partition & 1:
            rule = self._sync(partition, len(row), valid) or rule
        self.lost += rule is VotingRule.LOSS
        return rule

    def set_votes(self, partitions: int, *, votes: bool) -> None:
        """Let the replicas in a bitmap vote, or keep them recovering."""
        old = self._replicas
        recovering = old.recovering & ~partitions | (0 if votes else partitions)
        self._set(Replicas(old.current, old.target, old.moving, recovering, old.unpulled))

    def pull_again(self, partitions: int) -> None:
        """Note that records of these replicas, which do not vote, were removed."""
        replicas = self._replicas
        self.remembered &= ~partitions
        self.returning &= ~partitions
        self._set(attrs.evolve(replicas, unpulled=replicas.unpulled | partitions & replicas.moving))

    def _complete_replica(
        self, partition: int, others: list[NodeId], valid: Mapping[NodeId, PulledFrom]
    ) -> VotingRule | None:
        """Give a recovering replica its vote if rule A or B allows it; returns the rule or None."""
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
        # An owner that is still in the boot of the bootstrap has had nothing to forget.
        forgot = len(gone) + sum(
            self._founding.get(node) != boot for node, boot in forgetful.items()
        )
        return VotingRule.LOSS if forgot >= quorum(len(others) + 1) else VotingRule.EVERYONE

    def _sync(
        self, partition: int, owners: int, valid: Mapping[NodeId, PulledFrom]
    ) -> VotingRule | None:
        """Mark a replica as synced if all its sources have a vote; returns the rule or None."""
        assert self._view is not None, "there is a target"
        replicas, sources = self._replicas, self._sources(partition)
        if not all(node in valid and not valid[node].recovering for node in sources):
            return None
        own_vote = (replicas.current & ~replicas.recovering) >> partition & 1
        votes = len(sources) + own_vote
        is_lost = votes <= owners - self._view.quorum_size  # then a majority may be among the rest
        if is_lost and not self._view.loss:
            return None
        self._set(attrs.evolve(replicas, unpulled=replicas.unpulled & ~(1 << partition)))
        return VotingRule.LOSS if is_lost else VotingRule.QUORUM

    def _sources(self, partition: int) -> list[NodeId]:
        """The current owners from which a replica for the target table is pulled."""
        assert self._view is not None, "only then there are owners"
        without = (self._node_id, *self._view.removed)
        return [node for node in self._view.holders[partition] if node not in without]

    @property
    def lost_sources(self) -> frozenset[NodeId]:
        """Members that are not waited for, whatever is lost with them."""
        view = self._view
        return frozenset(view.removed) if view is not None and view.loss else frozenset()

    def _set(self, replicas: Replicas) -> None:
        self._replicas = replicas
        self.returning &= replicas.recovering
        self.recovering_bits, self.recovering_count = (
            replicas.recovering,
            replicas.recovering.bit_count(),
        )
        self.unsynced, self.incomplete = replicas.unsynced, replicas.incomplete
        self.non_voting_bits = replicas.held & ~(replicas.current & ~replicas.recovering)
