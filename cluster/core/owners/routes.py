"""Routes requests to the owners that the ring names, as far as they can be reached.

Reachability changes the routing and nothing else. A quorum is always counted over the owners in the
table (`Route.owners`), of which `others` are those that a message can be sent to now.

**An earlier boot does not count.** A node loses its memory when it restarts, so its acks and votes
are valid only as long as no newer boot of it is known (crash-consistent quorums: Michael et al.,
"Recovering Shared Objects Without Stable Storage", DISC 2017). `learn_boot` is where a newer boot
is noticed.

**A recovering replica does not vote** (`voting_replicas`). This module keeps which replicas are
believed to be recovering. That only decides which owners are asked, and which keys may share a
round: the answer itself says whether it counts. If a node is known to have restarted, all its
replicas are believed to be recovering until it reports which ones are.

**While owners change** a route leads to the owners in both tables, and needs a quorum in each
(`Route.joints`). A read at level ONE uses the current table alone (`Route.current_only`).
"""

from collections.abc import Iterable, Mapping, Sequence
from typing import Final

import attrs

from cluster.core.messages.operations import sum_of
from cluster.core.owners.joint_quorum import JointQuorum
from cluster.core.owners.known_boots import KnownBoots
from cluster.core.owners.voting_replicas import bits_of
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import VOID_PREFIX
from cluster.core.types import BootId, Level, NodeId, hash_of, is_fence
from cluster.core.values import quorum

_ONLY_GROUP_ONE_KEY: Final[Mapping[int, Sequence[int]]] = {0: (0,)}


@attrs.frozen
class Route:
    """The owners of one group of partitions, and which of them can be reached and vote.

    Valid until the ring or the reachability of a peer changes.
    """

    owners: tuple[NodeId, ...]
    local: bool
    """Whether this node is one of the owners."""
    others: tuple[NodeId, ...]
    """Owners that can be reached now, without this node; never more than `owners`."""
    quorum: int
    """floor(n/2)+1 of the owners in the current table, reachable or not."""
    reachable: int
    """How many of the current owners can vote now, this node included if it is one."""
    needed: tuple[int, ...]
    """Number of answers to wait for, by the number of the level."""
    serves: tuple[bool, ...]
    """Whether enough owners can vote now, by the number of the level."""
    recovering: tuple[NodeId, ...] = ()
    """Owners, reachable or not, that are believed to be recovering their replicas: they cannot
    vote."""
    votes: bool = True
    """Whether the local replica votes, if this node is an owner."""
    joints: tuple[JointQuorum | None, ...] = (None,) * (1 + len(Level))
    """The quorums needed instead while these owners change, by the number of the level."""
    current_only: "Route | None" = None
    """While these owners change, the route to the current owners alone; None at other times."""
    is_stable: bool = False
    """Whether keys may share a round with those of other owners: all replicas vote, and stay where
    they are. An owner says only once in an answer whether its replicas vote."""
    unreachable: tuple[NodeId, ...] = ()
    """Owners that cannot be reached now."""


class Routes:
    """The current ring and the reachable peers."""

    def __init__(self, node_id: NodeId, known_boots: KnownBoots | None = None) -> None:
        """Start without a ring; `known_boots` are those that the node's disk has kept."""
        self.node_id = node_id
        self.view: RingView | None = None
        self._reachable: dict[NodeId, BootId] = {}
        self._known_boot: dict[NodeId, BootId] = {}
        self.fences: Final[dict[NodeId, BootId]] = {}
        """The nodes whose latest known boot is a fence, with that fence."""
        self.known_boots: Final = KnownBoots() if known_boots is None else known_boots
        """Takes every new boot; it is read where nodes are let in."""
        self._cache: dict[int, Route] = {}
        self._by_owners: dict[tuple[NodeId, ...], Route] = {}
        self._recovering: dict[NodeId, int] = {}
        """The partitions that each node is recovering, as a bitmap; nodes without any are left
        out."""
        self.groups: Sequence[int] = ()
        """The group of each partition. The partitions of a group have the same owners, of which the
        same ones are recovering."""
        self.group_count = 0
        self._refined: list[tuple[int, tuple[NodeId, ...]]] = []
        """Groups beyond those of the ring: for each the ring's group, and the owners that are
        recovering."""
        self._refined_numbers: dict[tuple[int, tuple[NodeId, ...]], int] = {}
        self.recovering_changes = 0
        """How often a node began or finished recovering partitions."""
        self.boots_learned = 0
        """How often a new boot was learned."""
        self._boots: list[tuple[NodeId, BootId]] | None = None
        self._boots_sum: int | None = None
        """The result of `boots`, and their sum as clients get it; None: they have changed."""
        self._confirmed = True
        self.closed = 0
        """Partitions, as a bitmap, that this node will own and for which it takes no writes yet."""

    def set_view(self, view: RingView) -> None:
        """Route by this ring from now on."""
        self.view = view
        self._forget_boots()
        self._regroup()

    def peer_up(self, node: NodeId, boot: BootId) -> None:
        """Add a peer that can be reached, in this boot."""
        self._reachable[node] = boot
        self._forget_routes()

    def peer_down(self, node: NodeId) -> None:
        """Remove a peer that can no longer be reached."""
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
        """Learn a boot of a node.

        Returns:
            Whether it replaces an older known boot, whose answers are now void.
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
        if known != 0 and self.view is not None:  # it has restarted, and may have lost all replicas
            self.set_recovering(node, (1 << len(self.view.table.rows)) - 1)
        return known != 0

    def known_boot(self, node: NodeId) -> BootId:
        """The newest boot of a node that is known; 0 if there is none."""
        return self._known_boot.get(node, 0)

    def boots(self) -> list[tuple[NodeId, BootId]]:
        """The known boots of ring members, sorted; of all nodes while there is no ring.

        Answers of other nodes never count, so their boots void nothing and need not be passed on.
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
        """The boots to send to a client; empty if it has exactly these, and that of this node.

        In one ring boots only grow, so that equal sums mean equal boots.

        Args:
            heard: the sum of the boots that the client received last; 0: none.
            own: the boot of this node, which every answer names.
        """
        if self._boots_sum is None:
            self._boots_sum = sum_of((*self.boots(), (self.node_id, own)))
        return [] if heard == self._boots_sum else self.boots()

    @property
    def names(self) -> int:
        """The number of nodes of which a boot is known."""
        return len(self._known_boot)

    def recovering_of(self, node: NodeId) -> int:
        """The partitions that a node is believed to be recovering, as a bitmap."""
        return self._recovering.get(node, 0)

    def is_recovering(self, node: NodeId, partition: int) -> bool:
        """Whether a node is believed to be recovering a partition."""
        return bool(self._recovering.get(node, 0) >> partition & 1)

    def any_recovering(self, keys: Sequence[bytes]) -> bool:
        """Whether an owner of one of these keys is believed to be recovering its replica."""
        return bool(self._recovering) and any(
            self.route(at).recovering for at in self.groups_of(keys)
        )

    def set_recovering(self, node: NodeId, bits: int) -> None:
        """Note which partitions of the ring a node is recovering, and no others.

        This refines the groups of the ring. The number of a group keeps its meaning until no
        partition is recovering any more.

        Args:
            node: the node.
            bits: the partitions, as a bitmap.
        """
        before = self._recovering.get(node, 0)
        if bits == before:
            return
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
        """Begin again with the groups of the ring, and refine them if an owner is recovering."""
        self._refined = []
        self._refined_numbers = {}
        view = self.view
        if view is not None:
            self.groups = view.groups
            self.group_count = len(view.owner_sets)
            if self._recovering:
                self._refine(range(len(view.groups)))
        self._forget_routes()

    def _refine(self, partitions: Iterable[int]) -> None:
        """Put each of these partitions into the group with its owners and recovering owners."""
        view = self.view
        assert view is not None, "groups are of a ring"
        groups = list(self.groups)
        size = (len(groups) + 7) // 8
        # A bit of bytes is found at once; shifting a large integer would copy it each time.
        bitmaps = {node: bits.to_bytes(size, "little") for node, bits in self._recovering.items()}
        for partition in partitions:
            base = view.groups[partition]
            byte, bit = divmod(partition, 8)
            recovering: tuple[NodeId, ...] = ()
            for node in view.owner_sets[base][0]:
                if node in bitmaps and bitmaps[node][byte] >> bit & 1:
                    recovering += (node,)
            if recovering and (base, recovering) not in self._refined_numbers:
                self._refined_numbers[base, recovering] = len(view.owner_sets) + len(self._refined)
                self._refined.append((base, recovering))
            groups[partition] = self._refined_numbers[base, recovering] if recovering else base
        self.groups = groups
        self.group_count = len(view.owner_sets) + len(self._refined)

    def is_current(self, node: NodeId, boot: BootId) -> bool:
        """Whether an answer given in this boot still counts."""
        return self._known_boot.get(node, 0) <= boot

    def is_closed(self, keys: Iterable[bytes]) -> bool:
        """Whether the local replica of one of these keys takes no writes yet."""
        assert self.view is not None, "partitions are of a ring"
        shift = self.view.shift
        return any(self.closed >> (hash_of(key) >> shift) & 1 for key in keys)

    def is_reachable(self, node: NodeId) -> bool:
        """Whether a message can be sent to this peer now."""
        return node in self._reachable

    def reaches_boot(self, boot: BootId) -> bool:
        """Whether a peer can be reached that runs in this boot."""
        return boot in self._reachable.values()

    def reachable(self) -> tuple[NodeId, ...]:
        """The peers that a message can be sent to now, sorted by id."""
        return tuple(sorted(self._reachable))

    def groups_of(self, keys: Sequence[bytes]) -> Mapping[int, Sequence[int]]:
        """Indices of the keys by the group of partitions that each key belongs to."""
        view = self.view
        assert view is not None, "requests are refused until a ring is in force"
        if self.group_count == 1:
            return _ONLY_GROUP_ONE_KEY if len(keys) == 1 else {0: range(len(keys))}
        groups, shift = self.groups, view.shift
        if len(keys) == 1:
            return {groups[hash_of(keys[0]) >> shift]: (0,)}
        found: dict[int, list[int]] = {}
        for index, key in enumerate(keys):
            found.setdefault(groups[hash_of(key) >> shift], []).append(index)
        return found

    def groups_among(
        self, keys: Sequence[bytes], indices: Sequence[int]
    ) -> Mapping[int, Sequence[int]]:
        """These indices by the group of partitions that each of their keys belongs to."""
        found = self.groups_of([keys[index] for index in indices])
        return {group: [indices[at] for at in some] for group, some in found.items()}

    def of_key(self, key: bytes) -> Route:
        """The route to the owners of a key."""
        assert self.view is not None, "no request is routed before a ring is in force"
        return self.route(self.groups[hash_of(key) >> self.view.shift])

    def owners_of(self, keys: Iterable[bytes]) -> list[tuple[NodeId, ...]]:
        """The current owners of each key, as in `Route.owners`."""
        assert self.view is not None, "no request is routed before a ring is in force"
        return self.view.owner_sets_of(keys)

    def reached(self, nodes: Iterable[NodeId]) -> list[NodeId]:
        """Those of these nodes that are peers to which a message can be sent now."""
        return [node for node in nodes if node in self._reachable and node != self.node_id]

    def route(self, group: int) -> Route:
        """The route to the owners of a group of partitions (see `groups`)."""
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
        """The route to exactly these owners, even if the ring has changed since."""
        route = self._by_owners.get(owners)
        if route is None:
            route = self._by_owners[owners] = self._make(owners)
        return route

    def _make(self, owners: tuple[NodeId, ...], recovering: tuple[NodeId, ...] = ()) -> Route:
        """Compute the route to these owners, of which those in `recovering` are recovering."""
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
        """Compute the route to the owners of both tables, while the ring is changing."""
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
        """Drop what was computed from the boots of the members."""
        self._boots = None
        self._boots_sum = None

    def _forget_routes(self) -> None:
        """Drop the routes that were computed."""
        self._cache.clear()
        self._by_owners.clear()


def recovering_remark(nodes: Sequence[NodeId]) -> str:
    """The part of an error text that names recovering owners; empty if there are none."""
    return f", where replicas are being recovered at {', '.join(nodes)}" if nodes else ""


def names_of(owners: Iterable[NodeId]) -> str:
    """The ids of these owners for an error text; a placeholder goes by the id of its member."""
    return ", ".join(owner.removeprefix(VOID_PREFIX) for owner in owners)


def void_remark(owners: Iterable[NodeId]) -> str:
    """The part of an error text that says which of these owners are void; empty if none is."""
    void = names_of(owner for owner in owners if owner.startswith(VOID_PREFIX))
    return f"; the replicas of {void} no longer count after a long absence" if void else ""
