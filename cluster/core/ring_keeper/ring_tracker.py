"""Tracks a node's current ring: bootstrap, adoption of later rings, and conflicts.

**Bootstrap.** A node that expects a number of members creates the first ring once it has met them
all. Every such node sorts the same members into the same view, so no vote is needed. The members
must all know each other and no other node. Because the set of nodes that a node knows only grows,
no node ends up in two first rings, even if there are more nodes than expected. All other nodes
adopt the view of a ring member. A node that expects no members never bootstraps, except for the
first node of a cluster if no former peer connects to it in time (`bootstrap_alone`).

**Later rings.** A view is replaced only by a later ring from the same bootstrap, so its epoch never
decreases. A separately bootstrapped ring is a conflict, whatever its epoch. It is reported and
never merged, because neither side can tell which owners hold the acknowledged writes. If the two
rings share a member, an existing cluster was bootstrapped again, perhaps because a seed was
omitted. The smaller ring then **yields**: its nodes report that they are not ready, so that clients
stay with the larger ring. Rings without a common member ignore each other.

Nodes need not agree on a member's address: the address that the member reports overrides the one in
the view.
"""

from collections.abc import Iterable

import attrs

from cluster.core.ring.host_zones import HOST_ZONE, with_host_zones
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import (
    FIRST_EPOCH,
    MEMBERS_MAX,
    UNKNOWN_ADDRESS,
    RingMember,
    RingSpec,
)
from cluster.core.ring_keeper.earlier_cluster import EarlierClusterProof
from cluster.core.types import BootId, NodeId

NO_EPOCH = 0
"""The epoch of a node that has no ring."""

CONFLICTING_RINGS_MAX = 16
"""Maximum number of conflicting rings to remember."""


def follows(ring: RingSpec, earlier: RingSpec) -> bool:
    """Return whether `ring` descends from `earlier`, and may therefore replace it."""
    return ring.lineage == earlier.lineage and ring.epoch > earlier.epoch


@attrs.frozen
class RingOutput:
    """The actions that `RingTracker` asks `ring_machine` to take."""

    changed: RingView | None = None
    """Publish this view."""

    conflict: str | None = None
    """Report this conflict to the operator."""

    ask: bool = False
    """Ask the other node for its view."""

    tell: bool = False
    """Send the other node this node's view."""

    doubt: bool = False
    """This node may have bootstrapped a cluster that already existed, and voted in it before."""

    proven: bool = False
    """It is now certain that this node has bootstrapped a cluster that already existed."""


class RingTracker:
    """One node's current ring, and what it knows about the rings of other nodes.

    Invariant: the epoch of `view` never decreases, and every view descends from the same bootstrap.
    """

    def __init__(
        self,
        own: RingMember,
        *,
        virtual_nodes: int,
        replication_factor: int,
        bootstrap_expect: int,
        boot: BootId = 0,
    ) -> None:
        """Start with this node alone.

        Args:
            own: This node.
            virtual_nodes: Number of partitions in the ring.
            replication_factor: Owners per partition.
            bootstrap_expect: Members to meet before the bootstrap, this node included. 1 creates a
                cluster of one node; 0 never bootstraps.
            boot: The boot id of this node.
        """
        if not 0 <= bootstrap_expect <= MEMBERS_MAX:
            raise ValueError(f"bootstrap_expect {bootstrap_expect} is not in [0, {MEMBERS_MAX}]")
        self._own = own
        self._virtual_nodes = virtual_nodes
        self._replication_factor = replication_factor
        self._bootstrap_expect = bootstrap_expect
        self._met: dict[NodeId, RingMember] = {own.id: own}
        self._has_ring: dict[NodeId, bool] = {own.id: False}
        self._known_to: dict[NodeId, frozenset[NodeId]] = {}
        """The nodes that each node last reported knowing. This node has an entry too."""
        self.view: RingView | None = None
        self._boots: dict[NodeId, BootId] = {own.id: boot}
        self._conflicting_digests: dict[NodeId, int] = {}
        """For each node with a conflicting ring, the digest of that ring."""
        self._conflicting_rings: dict[int, RingSpec] = {}
        """The conflicting rings that have been received, by digest."""
        self.founding: dict[NodeId, BootId] = {}
        """The boot of each founder at the bootstrap; empty if unknown."""
        self.skipped_epoch = NO_EPOCH
        """The first epoch that this founder skipped by adopting a ring that may come from an
        earlier cluster; `NO_EPOCH` if it skipped none."""
        self.earlier_cluster: EarlierClusterProof | None = None
        """Evidence that the cluster is older than this boot; None if that is not suspected."""

    @property
    def epoch(self) -> int:
        """The epoch of the view; `NO_EPOCH` if there is no view yet."""
        return NO_EPOCH if self.view is None else self.view.epoch

    @property
    def digest(self) -> int:
        """The digest of the view; 0 if there is no view yet."""
        return 0 if self.view is None else self.view.digest

    @property
    def is_founder(self) -> bool:
        """Whether the ring was bootstrapped in this boot of this node."""
        return self.founding.get(self._own.id) == self._boots[self._own.id]

    @property
    def has_bootstrapped_again(self) -> bool:
        """Whether it is proven that this node has bootstrapped a cluster that already existed."""
        return self.earlier_cluster is not None and self.earlier_cluster.is_complete

    @property
    def yields(self) -> bool:
        """Whether a larger conflicting ring has members in common with this node's ring."""
        if self.view is None:
            return False
        own = frozenset(member.id for member in self.view.members)
        rank = (len(own), self.digest)
        others = [
            self._conflicting_rings[each]
            for each in self._conflicting_digests.values()
            if each in self._conflicting_rings
        ]
        return any(
            (len(other.members), other.digest) > rank
            and not own.isdisjoint(member.id for member in other.members)
            for other in others
        )

    def peer_down(self, node: NodeId) -> None:
        """Forget the conflicting ring of a node that has become unreachable."""
        self._conflicting_digests.pop(node, None)

    @property
    def known(self) -> list[NodeId]:
        """The sorted ids of the nodes met so far, including this one."""
        return sorted(self._met)

    @property
    def met(self) -> int:
        """Number of nodes met so far, including this one."""
        return len(self._met)

    def note_own_address(self, address: str) -> None:
        """Set the address at which peers reach this node. Call this before there is a ring."""
        self._met[self._own.id] = self._own = attrs.evolve(self._own, address=address)

    def start(self) -> RingOutput:
        """Bootstrap a one-node cluster if `bootstrap_expect` is 1 and no ring is known."""
        return RingOutput(changed=self._bootstrap_if_complete())

    def bootstrap_alone(self) -> RingOutput:
        """Bootstrap a cluster of one node, unless a ring is known already."""
        if self.view is not None or any(self._has_ring.values()):
            return RingOutput()
        return RingOutput(changed=self._begin((self._own,)))

    @property
    def obstacle(self) -> str:
        """Why no ring can be bootstrapped and how to fix that; empty if no reason is known."""
        known = frozenset(self._met).union(*self._known_to.values())
        expected = self._bootstrap_expect
        if self.view is not None or any(self._has_ring.values()) or len(known) <= max(expected, 1):
            return ""
        told = (
            f"only {expected} were expected"
            if expected
            else "no node is configured to bootstrap one"
        )
        return (
            f"none of {len(known)} nodes that know each other has a ring, and {told}: if these are "
            f"all nodes, start each of them with --bootstrap-expect {len(known)}"
        )

    def introduced(
        self,
        member: RingMember,
        epoch: int,
        digest: int,
        boot: BootId = 0,
        known_there: Iterable[NodeId] = (),
        known_here: Iterable[NodeId] = (),
    ) -> RingOutput:
        """Handle the introduction of another node.

        Args:
            member: The node's description of itself.
            epoch: The epoch of its ring, or `NO_EPOCH`.
            digest: The digest of its ring, or 0.
            boot: Its boot id.
            known_there: All nodes that it knows, according to its introduction.
            known_here: All nodes that this node knows, including those that it has not met.
        """
        if self.view is not None and self.view.member(member.id) is None:
            # Do not record nodes outside the ring, because their number could grow without bound.
            return self.compare_ring(member.id, epoch, digest)
        if member.id not in self._met and len(self._met) >= MEMBERS_MAX:
            return RingOutput(conflict=f"{member.id}: more than {MEMBERS_MAX} nodes met")
        self._met[member.id] = member
        self._boots[member.id] = boot
        self._has_ring[member.id] = epoch != NO_EPOCH
        for node, known in ((member.id, known_there), (self._own.id, known_here)):
            if known:
                told, own = frozenset(known), self._known_to.get(self._own.id)
                self._known_to[node] = own if own == told else told  # share equal sets
        changed = self._bootstrap_if_complete() or self._update_addresses()
        heard = self.compare_ring(member.id, epoch, digest)
        return attrs.evolve(
            heard, changed=changed, conflict=heard.conflict or self._config_mismatch(member)
        )

    def compare_ring(self, sender: NodeId, epoch: int, digest: int) -> RingOutput:
        """Compare the ring in another node's frame header with this node's ring.

        A different epoch alone is not a conflict, because only the full ring shows which bootstrap
        it descends from.
        """
        may_conflict = epoch == self.epoch or digest in self._conflicting_rings
        if self.view is not None and epoch != NO_EPOCH and digest != self.digest and may_conflict:
            if sender in self._conflicting_digests or len(self._conflicting_digests) < MEMBERS_MAX:
                self._conflicting_digests[sender] = digest
            return RingOutput(
                conflict=self._conflict_with(sender, epoch, digest),
                ask=digest not in self._conflicting_rings,
            )
        self._conflicting_digests.pop(sender, None)
        return RingOutput(ask=epoch > self.epoch, tell=epoch < self.epoch)

    def would_adopt(self, sender: NodeId, ring: RingSpec) -> bool:
        """Return whether `learn` would adopt a ring, and would therefore compute its owners."""
        if self.view is None:
            return self._is_candidate(sender, ring) and not self._rejection_reason(sender, ring)
        return follows(ring, self.view)

    def learn(
        self,
        sender: NodeId,
        ring: RingSpec,
        founding: Iterable[tuple[NodeId, BootId]] = (),
        skipped_epoch: int = NO_EPOCH,
    ) -> RingOutput:
        """Adopt the ring of another node, if it is a successor of this node's ring.

        If this node has no ring yet, it adopts a ring that includes the sender or this node,
        provided that the partition count and replication factor match its own.

        Args:
            sender: The node that sent the ring, or this node for a ring that it decided or
                restored.
            ring: The ring; its owners are computed only if it is adopted.
            founding: The boot of each founder; empty if the sender does not know them.
            skipped_epoch: The `skipped_epoch` of the sender.

        Raises:
            InvalidRingError: The ring is invalid; see `RingSpec`.
        """
        founded = dict(founding)
        was_proven = self.has_bootstrapped_again
        output = self._adopt_if_later(sender, ring, founded)
        if (
            self.earlier_cluster is not None
            and self.view is not None
            and ring.lineage == self.view.lineage
        ):
            self.earlier_cluster.add(sender, founded, skipped_epoch)
        return attrs.evolve(output, proven=self.has_bootstrapped_again and not was_proven)

    def _adopt_if_later(
        self, sender: NodeId, ring: RingSpec, founded: dict[NodeId, BootId]
    ) -> RingOutput:
        """Adopt a first or later ring. `founded` holds its founders' boots, if known."""
        if self.view is None:
            if not self._is_candidate(sender, ring):
                return RingOutput()
            if objection := self._rejection_reason(sender, ring):
                return RingOutput(conflict=objection)
        elif not follows(ring, self.view):
            return self._compare(sender, ring)
        doubt = self.is_founder and self._may_be_of_earlier_boot(ring, founded)
        if doubt:
            self._begin_proof(ring)
        if founded or doubt:
            self.founding = founded
        self._conflicting_rings = {
            d: each for d, each in self._conflicting_rings.items() if each.lineage != ring.lineage
        }
        before = self.view
        self.view = RingView.of(ring)
        return RingOutput(changed=self._update_addresses(before) or self.view, doubt=doubt)

    def _begin_proof(self, ring: RingSpec) -> None:
        """Start collecting evidence before adopting a ring that may be from an earlier cluster."""
        assert self.view is not None, "a founder has a ring"
        if ring.epoch > self.view.epoch + 1:
            self.skipped_epoch = self.view.epoch + 1
        own = self._own.id
        self.earlier_cluster = EarlierClusterProof(self.view, own, self._boots[own])
        self.earlier_cluster.add(own, {}, self.skipped_epoch)

    def _may_be_of_earlier_boot(self, ring: RingSpec, founding: dict[NodeId, BootId]) -> bool:
        """Return whether a later ring may descend from a bootstrap by an earlier boot of this node.

        `founding` is empty if the sender's disk was written by 0.4.0 or earlier. In that case, the
        only sign is that this founder would skip an epoch.
        """
        assert self.view is not None, "a founder has a ring"
        if founding:
            return founding != self.founding
        return ring.epoch > self.view.epoch + 1

    def _compare(self, sender: NodeId, ring: RingSpec) -> RingOutput:
        """Handle a ring that is not adopted. Remember it if it conflicts, to avoid asking again.

        Even one bootstrap can lead to two rings with the same epoch, if most members lost their
        state at the same time and decided again.
        """
        view = self.view
        assert view is not None, "there is one to keep"
        is_rival_of_same_epoch = ring.epoch == view.epoch and ring.digest != view.digest
        if is_rival_of_same_epoch or ring.lineage != view.lineage:
            if len(self._conflicting_rings) >= CONFLICTING_RINGS_MAX:
                del self._conflicting_rings[next(iter(self._conflicting_rings))]
            self._conflicting_rings[ring.digest] = ring
        return self.compare_ring(sender, ring.epoch, ring.digest)

    def _is_candidate(self, sender: NodeId, ring: RingSpec) -> bool:
        """Return whether a ring is a candidate for this node's first ring.

        The ring must contain the sender or this node, or come from this node itself. Any other ring
        can be ignored, because its own members will send it too.
        """
        own = self._own.id
        return sender == own or any(ring.member(each) is not None for each in (sender, own))

    def _rejection_reason(self, sender: NodeId, ring: RingSpec) -> str:
        """Return why a ring cannot become this node's first ring; empty if it can."""
        theirs = (ring.virtual_nodes, ring.replication_factor)
        ours = (self._virtual_nodes, self._replication_factor)
        if theirs != ours:
            return (
                f"{sender} has a ring of virtual_nodes and replication_factor {theirs}, "
                f"but this node is configured for {ours}"
            )
        return ""

    def _bootstrap_if_complete(self) -> RingView | None:
        """Bootstrap and return a ring once the expected members have met and know no other node.

        Returns None if it is too early or this node already has a ring. Also returns None if
        another node has a ring, because this node will adopt that one.
        """
        if (
            self.view is not None
            or len(self._met) != self._bootstrap_expect
            or any(self._has_ring.values())
            or any(known != self._met.keys() for known in self._known_to.values())
        ):
            return None
        return self._begin(tuple(self._met.values()))

    def _begin(self, members: tuple[RingMember, ...]) -> RingView:
        members = with_host_zones(members, self._replication_factor)
        self.view = RingView(FIRST_EPOCH, members, self._virtual_nodes, self._replication_factor)
        self.founding = {member.id: self._boots[member.id] for member in members}
        return self.view

    def _update_addresses(self, before: RingView | None = None) -> RingView | None:
        """Apply the addresses that members reported; return the new view, or None if none changed.

        Addresses that are still unknown are taken from the previous view, `before`.
        """
        if self.view is None:
            return None
        members = tuple(self._with_address(each, before) for each in self.view.members)
        target = tuple(self._with_address(each, before) for each in self.view.target)
        if (members, target) == (self.view.members, self.view.target):
            return None
        self.view = attrs.evolve(self.view, members=members, target=target)
        return self.view

    def _with_address(self, member: RingMember, before: RingView | None) -> RingMember:
        address = self._met.get(member.id, member).address
        if address == UNKNOWN_ADDRESS and before is not None:
            address = (before.member(member.id) or member).address
        return member if address == member.address else attrs.evolve(member, address=address)

    def _config_mismatch(self, member: RingMember) -> str | None:
        """Describe how a node's configuration differs from the ring, which takes precedence.

        Returns None if there is no ring or no difference. Also returns None after the first ring
        change, because weights are then managed through ring changes and may differ on purpose.
        """
        view = self.view
        if view is None or view.founded:  # `founded` is set only on rings after the first
            return None
        known = view.member(member.id)
        if known is None:
            return None
        is_host_zone = not member.zone and known.zone.startswith(HOST_ZONE)
        if known.weight == member.weight and (is_host_zone or known.zone == member.zone):
            return None
        return (
            f"{member.id} is configured for weight {member.weight} and zone {member.zone!r}, but "
            f"the ring of epoch {self.epoch} has weight {known.weight} and zone {known.zone!r}; "
            f"to change that: hypercache plan weight {member.id} --commit"
        )

    def _conflict_with(self, sender: NodeId, epoch: int, digest: int) -> str:
        return (
            f"{sender} has another ring: epoch {epoch}, digest {digest:016x}, not epoch "
            f"{self.epoch}, digest {self.digest:016x}; the two were bootstrapped separately and "
            "do not share data"
        )
