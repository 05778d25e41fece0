"""Connection-based membership: the known members, the addresses to dial and the reachable peers.

Nodes introduce themselves and their known members to each other, and every node dials every other
node. A connection carries messages only in the direction in which it was dialled, so each pair of
nodes has two connections, each with one writer. A peer is **reachable** while both connections are
up for the same boot, so that requests and replies can both be delivered.

This module never declares a member dead. Known members are redialled indefinitely, and so is a seed
whose node is not connected, because a machine may return under the same name with a new address.
Only a member that owns nothing may be forgotten (`forget_gone`), until it makes contact again. A
failure detector may add its verdict (`set_verdict`): a member is also unreachable if the verdict on
its connected boot is anything but alive, or if the verdict is about a later boot.

A member's own entry takes precedence over second-hand entries. A second-hand entry never changes
the address of a reachable member, never replaces the member's own entry for the same or a later
boot, and is ignored if it is implausible.

This module does not change the ring. An unreachable member keeps its partitions until a ring change
excludes or removes it, which `ring_automation` may request.
"""

from collections.abc import Collection, Iterable, Sequence
from itertools import chain
from typing import Final, NamedTuple

import attrs

from cluster.core.ring.cluster_ids import CONNECTED_MAX, SEEDS_MAX, ClusterIds, Introduction
from cluster.core.ring.ring_spec import MEMBERS_MAX, UNKNOWN_ADDRESS, RingMember
from cluster.core.storage.clock import OFFSET_MAX_MS_DEFAULT
from cluster.core.types import COUNTER_BITS, BootId, CoreError, NodeId

ALIVE: Final = "alive"
UNREACHABLE: Final = "unreachable"

FORGET_AFTER_S: Final = 600.0
"""How long an unreachable member that owns nothing is remembered."""

FORGOTTEN_MAX: Final = 1024
"""Maximum number of forgotten members to track, so that second-hand entries about their old boots
can be ignored. The oldest are dropped first."""

BOOT_SLACK_MS: Final = 60_000
"""How far a second-hand boot id may be ahead of this node's clock, in addition to the allowed clock
offset."""


@attrs.frozen
class MemberEntry:
    """A member's description of itself, which other nodes forward."""

    id: NodeId
    address: str
    boot: BootId
    zone: str
    weight: float
    runs_detector: bool = False
    """Whether the member has announced that it answers SWIM probes in this boot."""


@attrs.frozen
class PeerStatus:
    """One member as this node sees it.

    Attributes:
        entry: the member.
        reachable: whether messages can be delivered in both directions.
        state: `alive` if reachable; otherwise `unreachable` or the failure detector's verdict.
        counter: how many suspicions the member has refuted in its current boot.
    """

    entry: MemberEntry
    reachable: bool
    state: str
    counter: int = 0


@attrs.frozen
class MembershipOutput:
    """The actions that follow from an event, to be performed in this order.

    Attributes:
        hang_up: addresses whose links are no longer needed, or must be reopened.
        dial: addresses to connect to, and to stay connected to.
        down: (node, boot) of peers that have become unreachable.
        up: (node, boot, link address) of peers that have become reachable.
        news: whether the known members have changed, so that connected peers need an update.
    """

    hang_up: tuple[str, ...] = ()
    dial: tuple[str, ...] = ()
    down: tuple[tuple[NodeId, BootId], ...] = ()
    up: tuple[tuple[NodeId, BootId, str], ...] = ()
    news: bool = False


class _Link(NamedTuple):
    """The address at which a peer was dialled, and the boot that answered."""

    address: str
    boot: BootId


class _Verdict(NamedTuple):
    """The failure detector's verdict on one boot of a member."""

    boot: BootId
    state: str
    refutations: int


_NO_VERDICT: Final = _Verdict(boot=0, state=ALIVE, refutations=0)


@attrs.define
class _Peer:
    entry: MemberEntry
    self_described_boot: BootId | None = None
    """The latest boot in which the member described itself; None if it never has."""
    link: _Link | None = None
    """The open outgoing link to the peer, if any."""
    session: BootId | None = None
    """The peer's boot on its open incoming connection, if any."""
    told: _Link | None = None
    """The link with which the peer was last reported as up; None if it is reported as down."""
    away_since: float | None = None
    """When this node first noticed that the member is disconnected and owns nothing."""
    verdict: _Verdict = _NO_VERDICT

    @property
    def usable_link(self) -> _Link | None:
        """The link to use; None if the peer is unreachable."""
        if self.link is None or self.link.boot != self.session:
            return None
        boot, state, _ = self.verdict
        is_alive = boot < self.link.boot or (boot == self.link.boot and state == ALIVE)
        return self.link if is_alive else None

    def is_outdated_by(self, heard: MemberEntry) -> bool:
        """Return whether a second-hand entry should replace the known one."""
        if self.entry.address == UNKNOWN_ADDRESS:
            return True
        return heard.boot > self.entry.boot and self.usable_link is None

    def status(self) -> PeerStatus:
        """Return the peer as this node sees it."""
        boot, state, counter = self.verdict
        if self.usable_link is not None:
            return PeerStatus(
                self.entry,
                reachable=True,
                state=ALIVE,
                counter=counter if boot == self.session else 0,
            )
        if boot < self.entry.boot:
            return PeerStatus(self.entry, reachable=False, state=UNREACHABLE)
        return PeerStatus(
            self.entry,
            reachable=False,
            state=UNREACHABLE if state == ALIVE else state,
            counter=counter,
        )


class PeerDirectory:
    """The members that one node knows. `dialled` lists the addresses to which it keeps links."""

    def __init__(
        self,
        own: MemberEntry,
        seeds: Sequence[str],
        clock_offset_max_ms: int = OFFSET_MAX_MS_DEFAULT,
    ) -> None:
        self._own = own
        self._boot_ahead_max_ms: Final = clock_offset_max_ms + BOOT_SLACK_MS
        self._addresses_by_seed: Final[dict[str, tuple[str, ...]]] = {
            seed: (seed,) for seed in seeds
        }
        """The addresses to dial for each seed, after name resolution."""
        self._found_seeds: Sequence[str] = ()
        """The latest addresses from the seed source."""
        self._peers: dict[NodeId, _Peer] = {}
        self._node_at_seed: dict[str, NodeId] = {}
        self._left_seeds: set[str] = set()
        """Seeds whose member has moved, so that the address may now belong to any node."""
        self._own_addresses: set[str] = {own.address}
        self._answering: Final[dict[str, tuple[NodeId, BootId]]] = {}
        """The node and boot at the other end of each open link, by address."""
        self._verdicts: dict[NodeId, _Verdict] = {}
        self._forgotten: dict[NodeId, BootId] = {}
        self._changed: dict[NodeId, MemberEntry] = {}
        self.dialled: dict[str, None] = {}
        self.refused = 0
        """Number of member entries refused as malformed, implausible or over the limit."""

    def start(self) -> MembershipOutput:
        """Dial the seeds."""
        return self._output()

    def introduced(
        self, sender: NodeId, entries: Iterable[MemberEntry], wall_ms: int
    ) -> MembershipOutput:
        """Merge the members that a peer lists. A member's newest boot determines its address.

        Args:
            sender: the peer. Its entry about itself is first-hand, and all others are second-hand.
            entries: the members.
            wall_ms: this node's wall clock, used to reject boot ids from the future.
        """
        news = False
        for entry in entries:
            first_hand = entry.id == sender
            boot_ahead_ms = (entry.boot >> COUNTER_BITS) - wall_ms
            if not first_hand and boot_ahead_ms > self._boot_ahead_max_ms:
                self.refused += 1
            else:
                news |= self._introduce(entry, first_hand=first_hand)
        return self._output(news=news)

    def _introduce(self, entry: MemberEntry, *, first_hand: bool) -> bool:
        """Add or update a member if the entry is acceptable, and return whether it changed."""
        if entry.id == self._own.id:
            return False
        peer = self._peers.get(entry.id)
        is_sound = (peer is not None and entry == peer.entry) or _is_sound(entry)
        if not is_sound or (peer is None and len(self._peers) >= MEMBERS_MAX):
            self.refused += 1
            return False
        if peer is None:
            is_forgotten = entry.id in self._forgotten and entry.boot <= self._forgotten[entry.id]
            if is_forgotten and not first_hand:
                return False
            self._forgotten.pop(entry.id, None)
            peer = self._peers[entry.id] = _Peer(entry, entry.boot if first_hand else None)
            peer.verdict = self._verdicts.pop(entry.id, peer.verdict)
            self._changed[entry.id] = entry
            return True
        was_first_hand = peer.self_described_boot == peer.entry.boot
        if first_hand:
            if peer.self_described_boot is not None and entry.boot < peer.self_described_boot:
                return False
            peer.self_described_boot = entry.boot
        elif not peer.is_outdated_by(entry):
            return False
        if entry == peer.entry:
            return False
        if was_first_hand:  # otherwise the old address may be a seed alias of the member
            self._left_seeds = {*self._left_seeds, peer.entry.address}.intersection(self.seeds)
        self._left_seeds.discard(entry.address)
        self._changed[entry.id] = peer.entry = entry
        return True

    def linked(
        self, address: str, node: NodeId, boot: BootId, *, runs_detector: bool = False
    ) -> MembershipOutput:
        """Note that the link to an address is up, and which node and boot answered."""
        if address in self.seeds:
            self._node_at_seed[address] = node
        self._forgotten.pop(node, None)
        entry = MemberEntry(node, address, boot, zone="", weight=1.0, runs_detector=runs_detector)
        news = self._introduce(entry, first_hand=False)
        self._drop_links(address)
        self._answering[address] = node, boot
        peer = self._peers.get(node)
        if peer is not None and (
            peer.link is None or peer.link.boot < boot or address == peer.entry.address
        ):
            peer.link = _Link(address, boot)
        return self._output(news=news)

    def unlinked(self, address: str) -> MembershipOutput:
        """Note that the link to an address is down. Redialling is up to the link's owner."""
        self._drop_links(address)
        return self._output()

    def _drop_links(self, address: str) -> None:
        self._answering.pop(address, None)
        for peer in self._peers.values():
            if peer.link is not None and peer.link.address == address:
                peer.link = None

    def resolve_seed(self, seed: str, addresses: Sequence[str]) -> MembershipOutput:
        """Replace a seed with its resolved addresses, which exclude this node's own.

        A seed that resolves only to itself is dialled again even if it reached this node before,
        because that may have happened by chance.
        """
        if seed in self._addresses_by_seed:
            self._addresses_by_seed[seed] = tuple(addresses[:MEMBERS_MAX])
            if self._addresses_by_seed[seed] == (seed,) and seed != self._own.address:
                self._own_addresses.discard(seed)
        return self._output()

    def set_found_seeds(self, addresses: Sequence[str]) -> MembershipOutput:
        """Replace the seeds from the seed source. Known members are kept."""
        self._found_seeds = addresses
        seeds = self.seeds
        self._node_at_seed = {
            seed: node for seed, node in self._node_at_seed.items() if seed in seeds
        }
        return self._output()

    def dial_seeds_again(self) -> MembershipOutput:
        """Forget which node each seed reached, since a load balancer may pick another next time."""
        self._node_at_seed.clear()
        self._own_addresses -= self.seeds.keys() - {self._own.address}
        return self._output()

    def note_own_address(self, address: str) -> MembershipOutput:
        """Note that a dialled address belongs to this node."""
        self._own_addresses.add(address)
        return self._output()

    def accepted(
        self, node: NodeId, boot: BootId, address: str, *, runs_detector: bool = False
    ) -> MembershipOutput:
        """Note that a peer has connected to this node."""
        known = self._peers.get(node)
        zone, weight = ("", 1.0) if known is None else (known.entry.zone, known.entry.weight)
        entry = MemberEntry(node, address, boot, zone, weight, runs_detector)
        news = self._introduce(entry, first_hand=True)
        peer = self._peers.get(node)
        if peer is None or (peer.session is not None and peer.session > boot):
            return self._output(news=news)
        peer.session = boot
        return self._output(news=news, again=self._misleading([peer]))

    def dial_misleading(self) -> MembershipOutput:
        """Redial addresses that did not reach their members. Call this about once a minute."""
        return self._output(again=self._misleading(self._peers.values()))

    def _misleading(self, peers: Iterable[_Peer]) -> list[str]:
        """Return the addresses of connected peers at which the wrong node or boot answered.

        A host name may have resolved to a stale address. The link then stays open to another member
        or to a machine that has disappeared, or it reaches this node itself.
        """
        found = []
        for peer in peers:
            node, address, boot = peer.entry.id, peer.entry.address, peer.session
            if boot is None or (peer.link is not None and peer.link.boot >= boot):
                continue
            node_there, boot_there = self._answering.get(address, (node, boot))
            is_own = address in self._own_addresses and address != self._own.address
            if node_there != node or boot_there < boot or is_own:
                found.append(address)
        return found

    def session_ended(self, node: NodeId, boot: BootId) -> MembershipOutput:
        """Note that the connection from a peer is down."""
        peer = self._peers.get(node)
        if peer is not None and peer.session == boot:
            peer.session = None
        return self._output()

    def set_verdict(self, node: NodeId, boot: BootId, state: str, counter: int) -> MembershipOutput:
        """Store the failure detector's verdict on the given boot of a member."""
        peer = self._peers.get(node)
        if peer is not None:
            peer.verdict = _Verdict(boot, state, counter)
        elif len(self._verdicts) < MEMBERS_MAX:
            self._verdicts[node] = _Verdict(boot, state, counter)
        return self._output()

    def forget_gone(
        self, owners: Collection[NodeId], now: float
    ) -> tuple[tuple[NodeId, ...], MembershipOutput]:
        """Forget members that own nothing and have been unreachable for `FORGET_AFTER_S`.

        Second-hand entries for such a member's old boot are then ignored. It is added again when it
        dials this node or answers as a seed. A member is kept while its incoming connection is
        open, because it would not dial again.

        Args:
            owners: the ring members, which are never forgotten.
            now: the time in seconds. Call this about once a minute.

        Returns:
            The forgotten members, and the actions to perform.
        """
        gone = []
        for node, peer in self._peers.items():
            if peer.session is not None or node in owners:
                peer.away_since = None
            elif peer.away_since is None:
                peer.away_since = now
            elif now - peer.away_since >= FORGET_AFTER_S:
                gone.append(node)
        for node in gone:
            if len(self._forgotten) >= FORGOTTEN_MAX:
                del self._forgotten[next(iter(self._forgotten))]
            self._forgotten[node] = self._peers.pop(node).entry.boot
        return tuple(gone), self._output()

    @property
    def seeds(self) -> dict[str, None]:
        """The addresses of all seeds."""
        return dict.fromkeys(chain(*self._addresses_by_seed.values(), self._found_seeds))

    @property
    def own_seeds(self) -> list[str]:
        """The seeds whose addresses all lead to this node."""
        return [
            seed
            for seed, addresses in self._addresses_by_seed.items()
            if self._own_addresses.issuperset(addresses)
        ]

    def introduction(self, address: str, cluster_ids: ClusterIds) -> Introduction:
        """Return the introduction to send when dialling an address."""
        is_to_seed = address in self.seeds and address not in self._left_seeds
        entries = (self._peers[node].entry for node in self.members_at(address))
        sought = max(entries, key=lambda entry: entry.boot, default=None)
        boots = [(node, peer.told.boot) for node, peer in self._peers.items() if peer.told]
        connected = tuple(sorted(boots)[:CONNECTED_MAX]) if is_to_seed else ()
        seeds = tuple(self.seeds)[:SEEDS_MAX] if is_to_seed else ()
        if sought is None:
            return Introduction(cluster_ids, "", is_to_seed, connected, seeds)
        roots = (*cluster_ids, sought.boot) if sought.boot else cluster_ids
        return Introduction(roots, sought.id, is_to_seed, connected, seeds)

    def members_at(self, address: str) -> list[NodeId]:
        """List the members whose entry has this address."""
        return [node for node, peer in self._peers.items() if peer.entry.address == address]

    @property
    def address(self) -> str:
        """The address at which other nodes dial this one."""
        return self._own.address

    @property
    def one_way(self) -> list[NodeId]:
        """Members that this node has connected to, but that have not connected back."""
        return [
            node
            for node, peer in self._peers.items()
            if peer.link is not None and peer.session is None
        ]

    def links(self) -> dict[NodeId, tuple[MemberEntry, _Link | None]]:
        """Map each member to its entry and its open link, or None if there is no link."""
        return {node: (peer.entry, peer.link) for node, peer in self._peers.items()}

    def entries(self) -> list[MemberEntry]:
        """Return all known members, this node included, sorted by id."""
        known = [peer.entry for peer in self._peers.values()]
        return sorted([self._own, *known], key=lambda entry: entry.id)

    def take_news(self, *, has_ring: bool) -> list[MemberEntry]:
        """Return the next update for connected peers: this node and the changed members.

        Peers received the other members when they connected. Without a ring, the update lists all
        members, because bootstrapping depends on which members each node knows.
        """
        changed, self._changed = self._changed, {}
        return [self._own, *changed.values()] if has_ring else self.entries()

    def statuses(self) -> list[PeerStatus]:
        """Return the status of all known members, this node included, sorted by id."""
        statuses = [peer.status() for peer in self._peers.values()]
        statuses.append(PeerStatus(self._own, reachable=True, state=ALIVE))
        return sorted(statuses, key=lambda status: status.entry.id)

    # ------------------------------------------------------------------ output

    def _wanted(self) -> dict[str, None]:
        """Return the addresses to dial: all members, and seeds whose node has no other link."""
        wanted = {peer.entry.address: None for peer in self._peers.values()}
        for seed in self.seeds:
            peer = self._peers.get(self._node_at_seed.get(seed, ""))
            if peer is None or peer.link is None or peer.link.address == seed:
                wanted[seed] = None
        for address in (UNKNOWN_ADDRESS, *sorted(self._own_addresses)):
            wanted.pop(address, None)
        return wanted

    def _output(self, *, news: bool = False, again: Collection[str] = ()) -> MembershipOutput:
        """Return the actions for the current state, and redial the addresses in `again`."""
        self._own_addresses.difference_update(again)
        wanted = self._wanted()
        hung_up = [each for each in self.dialled if each not in wanted or each in again]
        for address in hung_up:
            # This output closes the link, so it no longer makes any peer reachable.
            self._drop_links(address)
        if hung_up:
            wanted = self._wanted()
        dial = tuple(each for each in wanted if each not in self.dialled or each in again)
        hang_up = tuple(each for each in self.dialled if each not in wanted or each in again)
        self.dialled = wanted
        down: list[tuple[NodeId, BootId]] = []
        up: list[tuple[NodeId, BootId, str]] = []
        for node, peer in self._peers.items():
            link = peer.usable_link
            if link == peer.told:
                continue
            if peer.told is not None:
                down.append((node, peer.told.boot))
            if link is not None:
                up.append((node, link.boot, link.address))
            peer.told = link
        return MembershipOutput(hang_up, dial, tuple(down), tuple(up), news)


def _is_sound(entry: MemberEntry) -> bool:
    """Return whether the entry would be valid as a ring member."""
    try:
        RingMember(entry.id, entry.address, entry.weight, entry.zone)
    except CoreError:
        return False
    return True
