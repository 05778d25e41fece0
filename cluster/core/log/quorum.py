"""The commit rule and the choice of in-sync owners. Nothing here sends a message or keeps time.

The protocol is PacificA (Lin et al., 2008), a form of Vertical Paxos. The database's register is
the configuration master: it names the term and the **members**, or in-sync owners.

Invariant: every member has every committed entry, unless it has lost its copy.

1. An entry is committed once all members have saved it (`have_members_answered`).
2. The register changes only by compare-and-set, to owners that have all entries (`name`).
3. Only a member takes over (`takeover`). It changes the register and refuses the earlier leader,
   which therefore can neither commit, nor confirm a read, nor name other members.

Example: n1 leads, and the members are n1 and n2. n2's disk hangs while entry 8 is under way. After
50 ms, n1 sends the entry to n3, and names n1 and n3 in the register, which commits it. Had n2 taken
over meanwhile, that write would have failed, and n2 would replace the entry on the other owners.

Deviations from PacificA:

* There are no leases. A read asks all members for their term.
* The members are a majority of the owners instead of all healthy ones. The others follow within
  `LAG_S`. During a ring change, they also include a majority of the target owners once they can.
* The leader need not be a member, so it can continue while its own disk fails.
* One entry is under way at a time. Each term begins with an empty one, as in Raft, and an entry
  that a new leader lacks is replaced as in Raft.
* Promises are not saved. An owner counts only in the life in which the register was last written,
  so after its restart the leader has to write the register again, which fails if it was replaced.
"""

from collections.abc import Sequence
from itertools import repeat
from typing import Final

import attrs

from cluster.core.log.flows import Flow
from cluster.core.log.follower import Follower
from cluster.core.log.owners import DatabaseOwners, has_majority, majority_among
from cluster.core.log.register import Registration
from cluster.core.log.register_store import REPLACED, DatabaseStore, StoreFailedError
from cluster.core.log.replica import LogReplica
from cluster.core.types import NodeId, Stamp


@attrs.define
class Quorum:
    """What a leader knows about the owners, and what it may conclude from that.

    Attributes:
        stamp: of the register, and `registration` its value.
        followers: the other owners.
        lives: the life in which each member was named; empty until this leader has named any.
        is_usable: whether the members can commit, as last judged.
        is_replaced: whether an owner has answered with a later term.
    """

    _node: Final[NodeId]
    _replica: Final[LogReplica]
    _store: Final[DatabaseStore]
    stamp: Stamp
    registration: Registration
    owners: DatabaseOwners = attrs.Factory(DatabaseOwners)
    followers: dict[NodeId, Follower] = attrs.Factory(dict)
    lives: dict[NodeId, int] = attrs.Factory(dict)
    is_usable: bool = False
    is_replaced: bool = False

    # ------------------------------------------------------------------ the commit rule

    def have_members_answered(self, has_saved: bool) -> bool:
        """Whether this round confirms a read, or with `has_saved`, commits the last entry."""
        answers = map(self.has_answered, self.registration.members, repeat(has_saved))
        return self.is_usable and all(answers)

    def has_answered(self, node: NodeId, has_saved: bool) -> bool:
        """Whether an owner has answered in this round, and if required, has saved all entries."""
        last = self._replica.log.last
        if node == self._node:
            return not has_saved or self._replica.saved == last
        follower = self.followers[node]
        if (status := follower.status) is None or status.number < follower.needed:
            return False
        return not has_saved or (status.saved == last == status.last)

    def judge_members(self) -> None:
        """Decide whether the members are a majority, and are in the lives that were named."""
        members = self.registration.members
        lives = {x: each.status.life for x, each in self.followers.items() if each.status}
        lives[self._node] = self._replica.life
        self.is_usable = has_majority(self.owners.current, members) and all(
            each in self.lives and lives.get(each) == self.lives[each] for each in members
        )

    def raise_if_replaced(self) -> None:
        """Raise if a later term is known."""
        if self.is_replaced or self._replica.promised != self.registration.term:
            raise StoreFailedError(REPLACED)

    # ------------------------------------------------------------------ the choice of members

    def in_step(self) -> list[NodeId]:
        """Return the other owners that could save the next entry at once."""
        return [x for x, each in self.followers.items() if each.is_in_step(self._replica.log)]

    def wished(self) -> list[NodeId]:
        """Return the owners that should become members, because the ring is changing."""
        members, target = self.registration.members, self.owners.target
        if has_majority(target, members):
            return []
        return majority_among(target, dict.fromkeys((*members, self._node, *self.in_step())))

    def other_members(self, wished: Sequence[NodeId]) -> tuple[NodeId, ...]:
        """Return members that have all entries and include the wished ones; empty if none do."""
        owners, members = self.owners, self.registration.members
        ranked = dict.fromkeys((*wished, self._node, *members, *owners.everyone))
        ready = [x for x in ranked if x in owners.everyone and self.has_answered(x, True)]
        current, target = (majority_among(x, ready) for x in (owners.current, owners.target))
        # The ring change may end at any moment once the members suffice for its target.
        needs_target = not members or has_majority(owners.target, members)
        if not current or (needs_target and not target) or {*wished}.difference(ready):
            return ()
        return tuple(sorted({*current, *target}))

    def name(self, members: tuple[NodeId, ...]) -> Flow[None]:
        """Write other members into the register, or the same ones in their present lives."""
        assert has_majority(self.owners.current, members), "the members are a majority"
        assert all(self.has_answered(x, True) for x in members), "members have all entries"
        statuses = {x: self.followers[x].status for x in members if x != self._node}
        lives = {node: status.life for node, status in statuses.items() if status}
        last = self._replica.log.last
        yield from self.write(attrs.evolve(self.registration, members=members, position=last))
        self.lives = lives | {self._node: self._replica.life}
        self._replica.members = members

    def write(self, registration: Registration) -> Flow[None]:
        """Change the register. Raises `StoreFailedError` if another node has changed it."""
        self.stamp = yield from self._store.replace(self.stamp, registration)
        self.registration = registration
        self.raise_if_replaced()
