"""Routes requests to the reachable owners of each partition.

Reachability affects only routing. A quorum is always counted over all owners in the table
(`Route.owners`), while `Route.others` lists the peers that can be reached now.

**Answers from an earlier boot do not count.** A node loses its memory when it restarts, so its acks
and votes are valid only until a newer boot is known (crash-consistent quorums: Michael et al.,
"Recovering Shared Objects Without Stable Storage", DISC 2017). `learn_boot` detects newer boots.

**A recovering replica does not vote** (`voting_replicas`). This module tracks which replicas are
believed to be recovering. That only determines which owners are asked and which keys may share a
round, because each answer states whether it counts. After a node restarts, all its replicas are
assumed to be recovering until it reports their state.

**During a ring change**, a route includes the owners in both tables and needs a quorum in each
(`Route.joints`). A read at level ONE uses only the current table (`Route.current_only`).
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

import attrs

from cluster.core.messages.operations import sum_of
from cluster.core.owners.joint_quorum import JointQuorum
from cluster.core.owners.known_boots import KnownBoots
from cluster.core.owners.voting_replicas import bits_of
from cluster.core.reserved_keys import REGISTER_KEYS
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import VOID_PREFIX
from cluster.core.types import BootId, Level, NodeId, hash_of, is_fence
from cluster.core.values import quorum

_ONLY_GROUP_ONE_KEY: Final[Mapping[int, Sequence[int]]] = {0: (0,)}


@attrs.frozen
class Route:
    """The owners of one group of partitions, and which of them are reachable and can vote.

    A route is valid until the ring, a peer's reachability or an owner's vote changes.
    """

    owners: tuple[NodeId, ...]
    local: bool
    """Whether this node is one of the owners."""
    others: tuple[NodeId, ...]
    """The reachable owners, excluding this node."""
    quorum: int
    """The size of a majority of the current owners, whether they are reachable or not."""
    reachable: int
    """Number of current owners that are reachable and can vote. This node may be one of them."""
    needed: tuple[int, ...]
    """Number of answers to wait for, indexed by consistency level."""
    serves: tuple[bool, ...]
    """Whether enough owners can vote now, indexed by consistency level."""
    recovering: tuple[NodeId, ...] = ()
    """Owners, reachable or not, that are believed to be recovering and so cannot vote."""
    votes: bool = True
    """Whether the local replica votes, if this node is an owner."""
    joints: tuple[JointQuorum | None, ...] = (None,) * (1 + len(Level))
    """The joint quorums that apply instead during a ring change, indexed by consistency level."""
    current_only: "Route | None" = None
    """The route to just the current owners while these owners are changing; otherwise None."""
    is_stable: bool = False
    """Whether all replicas vote and none is moving. Only such keys may share a round with keys that
    have other owners, because an answer has a single flag for whether its replicas vote."""
    unreachable: tuple[NodeId, ...] = ()


class Routes:
    """The current ring and the reachable peers."""

    def __init__(self, node_id: NodeId, known_boots: KnownBoots | None = None) -> None:
        """Start without a ring. `known_boots` holds the boots loaded from the journal."""
        self.node_id = node_id
        self.view: RingView | None = None
        self._reachable: dict[NodeId, BootId] = {}
        self._known_boot: dict[NodeId, BootId] = {}
        self.fences: Final[dict[NodeId, BootId]] = {}
        """The nodes whose latest known boot is a fence, with that fence."""
        self.known_boots: Final = KnownBoots() if known_boots is None else known_boots
        """Records every new boot, for the checks that admit nodes to the cluster."""
        self._cache: dict[int, Route] = {}
        self._by_owners: dict[tuple[NodeId, ...], Route] = {}
        self._recovering: dict[NodeId, int] = {}
        """A bitmap of the recovering partitions of each node that has any."""
        self._register_votes: dict[NodeId, int] = {}
        """Those of these partitions in which the node nevertheless votes on `REGISTER_KEYS`."""
        self._register_groups: dict[bytes, int] = {}
        """The group of each of those keys, while there are such votes."""
        self.groups: Sequence[int] = ()
        """The group number of each partition. Partitions in a group have the same owners, and the
        same recovering owners."""
        self.group_count = 0
        self._refined: list[tuple[int, tuple[NodeId, ...]]] = []
        """Groups added to those of the ring, as (ring group, recovering owners) pairs."""
        self._refined_numbers: dict[tuple[int, tuple[NodeId, ...]], int] = {}
        self.recovering_changes = 0
        """Incremented whenever a node's set of recovering partitions changes."""
        self.boots_learned = 0
        """Incremented whenever a new boot is learned."""
        self._boots: list[tuple[NodeId, BootId]] | None = None
        self._boots_sum: int | None = None
        """Caches for `boots` and for the sum that clients compute from it; None when stale."""
        self._confirmed = True
        self.closed = 0
        """A bitmap of the partitions that this node will own, but still refuses writes for."""

    def set_view(self, view: RingView) -> None:
        """Switch to a new ring."""
        self.view = view
        self._forget_boots()
        self._regroup()

    def peer_up(self, node: NodeId, boot: BootId) -> None:
        """Mark a peer as reachable in the given boot."""
        self._reachable[node] = boot
        self._forget_routes()

    def peer_down(self, node: NodeId) -> None:
        """Mark a peer as unreachable."""
        self._reachable.pop(node, None)
        self._forget_routes()

    @property
    def confirmed(self) -> bool:
        """Whether this node has confirmed the ring since it started.

        Until then its replicas vote in neither table.
        """
        return self._confirmed

    @confirmed.setter
    def confirmed(self, confirmed: bool) -> None:
        if confirmed != self._confirmed:
            self._confirmed = confirmed
            self._forget_routes()

    def learn_boot(self, node: NodeId, boot: BootId) -> bool:
        """Record a node's boot.

        Returns:
            Whether it replaces an older known boot, whose answers no longer count.
        """
        known = self._known_boot.get(node, 0)
        if boot <= known or node == self.node_id:
            return False
        self._known_boot[node] = boot
        self._forget_boots()
        self.fences.pop(node, None)
        if is_fence(boot):
            self.fences[node] = boot
        self.known_boots.note(node, boot)
        self.boots_learned += 1
        if known != 0 and self.view is not None:  # a restart may have lost all replicas
            self.set_recovering(node, (1 << len(self.view.table.rows)) - 1)
        return known != 0

    def known_boot(self, node: NodeId) -> BootId:
        """Return a node's newest known boot; 0 if there is none."""
        return self._known_boot.get(node, 0)

    def boots(self) -> list[tuple[NodeId, BootId]]:
        """Return the sorted known boots of ring members, or of all nodes if there is no ring.

        Answers from non-members never count, so their boots invalidate nothing and are not shared.
        """
        if self._boots is None:
            view = self.view
            self._boots = sorted(
                (node, boot)
                for node, boot in self._known_boot.items()
                if view is None or view.member(node) is not None
            )
        return self._boots

    def boots_unlike(self, heard: int, own: BootId) -> list[tuple[NodeId, BootId]]:
        """Return the boots to send to a client, or [] if the client is already up to date.

        Within one ring, boot ids only increase, so equal sums imply equal boots.

        Args:
            heard: the sum of the boots that the client last received, or 0.
            own: this node's boot, which is part of every answer and so of the sum.
        """
        if self._boots_sum is None:
            self._boots_sum = sum_of((*self.boots(), (self.node_id, own)))
        return [] if heard == self._boots_sum else self.boots()

    @property
    def names(self) -> int:
        """Number of nodes with a known boot."""
        return len(self._known_boot)

    def recovering_of(self, node: NodeId) -> int:
        """Return a bitmap of the partitions that a node is believed to be recovering."""
        return self._recovering.get(node, 0)

    def is_recovering(self, node: NodeId, partition: int) -> bool:
        """Return whether a node is believed to be recovering a partition."""
        return bool(self._recovering.get(node, 0) >> partition & 1)

    def any_recovering(self, keys: Sequence[bytes]) -> bool:
        """Return whether any owner of these keys is believed to be recovering its replica."""
        return bool(self._recovering) and any(
            self.route(at).recovering for at in self.groups_of(keys)
        )

    def set_recovering(self, node: NodeId, bits: int, register_votes: int = 0) -> None:
        """Replace the set of partitions that a node is recovering.

        This splits the ring's groups. A group number keeps its meaning until no partition is
        recovering any more.

        Args:
            node: the node.
            bits: the partitions, as a bitmap.
            register_votes: see `VotingReplicas`.
        """
        before = self._recovering.get(node, 0)
        if bits == before and register_votes == self._register_votes.get(node, 0):
            return
        self._register_votes[node] = register_votes
        self.recovering_changes += 1
        if bits:
            self._recovering[node] = bits
        else:
            self._recovering.pop(node, None)
        if not self._recovering:
            self._regroup()
        elif self.view is not None:
            rows = self.view.table.rows
            self._refine(p for p in bits_of(bits ^ before) if node in rows[p])

    def _regroup(self) -> None:
        """Reset to the ring's groups, and split them again if any owner is recovering."""
        self._refined = []
        self._refined_numbers = {}
        self._register_groups = {}
        view = self.view
        if view is not None:
            self.groups = view.groups
            self.group_count = len(view.owner_sets)
            if self._recovering:
                self._refine(range(len(view.groups)))
        self._forget_routes()

    def _refine(self, partitions: Iterable[int]) -> None:
        """Assign each partition to the group for its owners and recovering owners."""
        view = self.view
        assert view is not None, "groups are of a ring"
        groups = list(self.groups)
        size = (len(groups) + 7) // 8
        # Indexing bytes takes constant time, whereas each shift of a large integer would copy it.
        bitmaps = {node: bits.to_bytes(size, "little") for node, bits in self._recovering.items()}
        for partition in partitions:
            base = view.groups[partition]
            byte, bit = divmod(partition, 8)
            recovering: tuple[NodeId, ...] = ()
            for node in view.owner_sets[base][0]:
                if node in bitmaps and bitmaps[node][byte] >> bit & 1:
                    recovering += (node,)
            groups[partition] = self._group_of(base, recovering)
        self.groups = groups
        self._register_groups = {}
        for key in sorted(REGISTER_KEYS) if any(self._register_votes.values()) else ():
            partition = view.partition_of(key)
            base = view.groups[partition]
            recovering = tuple(
                node
                for node in view.owner_sets[base][0]
                if (self.recovering_of(node) & ~self._register_votes.get(node, 0)) >> partition & 1
            )
            self._register_groups[key] = self._group_of(base, recovering)
        self.group_count = len(view.owner_sets) + len(self._refined)

    def _group_of(self, base: int, recovering: tuple[NodeId, ...]) -> int:
        """Return the number for a group of the ring with these recovering owners."""
        assert self.view is not None, "groups are of a ring"
        if recovering and (base, recovering) not in self._refined_numbers:
            self._refined_numbers[base, recovering] = len(self.view.owner_sets) + len(self._refined)
            self._refined.append((base, recovering))
        return self._refined_numbers[base, recovering] if recovering else base

    def is_current(self, node: NodeId, boot: BootId) -> bool:
        """Return whether an answer from the given boot still counts."""
        return self._known_boot.get(node, 0) <= boot

    def is_closed(self, keys: Iterable[bytes]) -> bool:
        """Return whether any of these keys has a local replica that does not accept writes yet."""
        assert self.view is not None, "partitions are of a ring"
        shift = self.view.shift
        return any(self.closed >> (hash_of(key) >> shift) & 1 for key in keys)

    def is_reachable(self, node: NodeId) -> bool:
        """Return whether a message can be sent to this peer now."""
        return node in self._reachable

    def reaches_boot(self, boot: BootId) -> bool:
        """Return whether any reachable peer has this boot id."""
        return boot in self._reachable.values()

    def reachable(self) -> tuple[NodeId, ...]:
        """Return the reachable peers, sorted by id."""
        return tuple(sorted(self._reachable))

    def groups_of(self, keys: Sequence[bytes]) -> Mapping[int, Sequence[int]]:
        """Map each partition group to the indices of the keys that belong to it."""
        view = self.view
        assert view is not None, "requests are refused until a ring is in force"
        if self.group_count == 1:
            return _ONLY_GROUP_ONE_KEY if len(keys) == 1 else {0: range(len(keys))}
        groups, shift = self.groups, view.shift
        found: dict[int, list[int]] = {}
        if self._register_groups and REGISTER_KEYS.issuperset(keys):
            for index, key in enumerate(keys):
                found.setdefault(self._register_groups[key], []).append(index)
            return found
        if len(keys) == 1:
            return {groups[hash_of(keys[0]) >> shift]: (0,)}
        for index, key in enumerate(keys):
            found.setdefault(groups[hash_of(key) >> shift], []).append(index)
        return found

    def groups_among(
        self, keys: Sequence[bytes], indices: Sequence[int]
    ) -> Mapping[int, Sequence[int]]:
        """Like `groups_of`, but only for the keys at `indices`."""
        found = self.groups_of([keys[index] for index in indices])
        return {group: [indices[at] for at in some] for group, some in found.items()}

    def of_key(self, key: bytes) -> Route:
        """Return the route to a key's owners."""
        assert self.view is not None, "no request is routed before a ring is in force"
        if self._register_groups and key in REGISTER_KEYS:
            return self.route(self._register_groups[key])
        return self.route(self.groups[hash_of(key) >> self.view.shift])

    def owners_of(self, keys: Iterable[bytes]) -> list[tuple[NodeId, ...]]:
        """Return the current owners of each key, as in `Route.owners`."""
        assert self.view is not None, "no request is routed before a ring is in force"
        return self.view.owner_sets_of(keys)

    def reached(self, nodes: Iterable[NodeId]) -> list[NodeId]:
        """Filter `nodes` down to the reachable peers."""
        return [node for node in nodes if node in self._reachable and node != self.node_id]

    def route(self, group: int) -> Route:
        """Return the route to the owners of a partition group; see `groups`."""
        route = self._cache.get(group)
        if route is None:
            assert self.view is not None, "no request is routed before a ring is in force"
            sets = self.view.owner_sets
            base, recovering = (
                (group, ()) if group < len(sets) else self._refined[group - len(sets)]
            )
            current, target = sets[base]
            if current != target:
                route = self._make_joint(current, target, recovering)
            else:
                route = self._make(current, recovering) if recovering else self.to(current)
            self._cache[group] = route
        return route

    def to(self, owners: tuple[NodeId, ...]) -> Route:
        """Return the route to exactly these owners, even if the ring has changed since."""
        route = self._by_owners.get(owners)
        if route is None:
            route = self._by_owners[owners] = self._make(owners)
        return route

    def _make(self, owners: tuple[NodeId, ...], recovering: tuple[NodeId, ...] = ()) -> Route:
        """Compute the route to `owners`, given which of them are recovering."""
        others = tuple(self.reached(owners))
        local = self.node_id in owners
        votes = self._confirmed and self.node_id not in recovering
        reachable = len([node for node in others if node not in recovering])
        if local and votes:
            reachable += 1
        needed = (0, *(level.needed(len(owners)) for level in Level))  # levels begin at 1
        return Route(
            owners=owners,
            local=local,
            others=others,
            quorum=quorum(len(owners)),
            reachable=reachable,
            needed=needed,
            serves=tuple(reachable >= each for each in needed),
            recovering=recovering,
            votes=votes,
            is_stable=votes and not recovering,
            unreachable=tuple(node for node in owners if node not in (self.node_id, *others)),
        )

    def _make_joint(
        self,
        current: tuple[NodeId, ...],
        target: tuple[NodeId, ...],
        recovering: tuple[NodeId, ...],
    ) -> Route:
        """Compute the route to the owners in both tables during a ring change."""
        own = self.node_id
        current_only = self._make(current, recovering)
        to_all = self._make((*current, *(node for node in target if node not in current)))
        votes = self._confirmed and (own in target or own not in recovering)
        joints = [JointQuorum.of(current, target, level) for level in Level]
        able = (*to_all.others, own) if to_all.local and votes else to_all.others
        return attrs.evolve(
            to_all,
            quorum=current_only.quorum,
            reachable=current_only.reachable,
            needed=current_only.needed,
            serves=(True, *(joint.is_met(able, recovering) for joint in joints)),
            recovering=recovering,
            votes=votes,
            joints=(None, *joints),
            current_only=current_only,
            is_stable=False,
        )

    def _forget_boots(self) -> None:
        """Clear the cached boots and their sum."""
        self._boots = None
        self._boots_sum = None

    def _forget_routes(self) -> None:
        """Clear the route caches."""
        self._cache.clear()
        self._by_owners.clear()


def recovering_remark(nodes: Sequence[NodeId]) -> str:
    """Return an error message suffix that lists the recovering owners, if there are any."""
    return f" (recovering: {', '.join(nodes)})" if nodes else ""


def names_of(owners: Iterable[NodeId]) -> str:
    """Format owner ids for an error message. A placeholder is shown as its member's id."""
    return ", ".join(owner.removeprefix(VOID_PREFIX) for owner in owners)


def void_remark(owners: Iterable[NodeId]) -> str:
    """Return an error message suffix that lists the void owners, if there are any."""
    void = names_of(owner for owner in owners if owner.startswith(VOID_PREFIX))
    return f"; the replicas of {void} no longer count after a long absence" if void else ""
