"""Decides which seed and member addresses to dial, and when.

Each ring member gets one connection, at whichever address it was found. The seeds are dialled until
a node has sent a ring, and again whenever no node is connected. Dialling continues indefinitely
with backoff, so that the client finds a cluster that moved while the client was cut off.

A node is identified by its id and boot, not by its address: two addresses may lead to the same
node, and an address may later lead to another node. So each connection has its own link, which is
not reused once the connection breaks. A node may also restart at another address. Its peers do not
all learn the new address at once, so the client keeps older addresses as well.

Any of these addresses may now belong to another cluster. The client stays with its `Home`, unless
that is gone and a seed leads to a new cluster with the same name.
"""

import enum
import random
from collections.abc import Iterable, Mapping, Sequence
from itertools import chain
from math import inf
from types import MappingProxyType
from typing import Any, Final

import attrs

from cluster.client.machine.health import NodeHealth
from cluster.core.backoff import RetryDelays
from cluster.core.membership.home import Home
from cluster.core.messages.leases import KeepLease
from cluster.core.messages.operations import Poll
from cluster.core.ring.ring_spec import UNKNOWN_ADDRESS, RingMember, RingSpec
from cluster.core.types import COUNTER_BITS, MS_PER_S, Level
from cluster.wire.client_messages import BUSY
from cluster.wire.handshake import Welcome

DIAL_BACKOFF_FIRST_S: Final = 0.1
DIAL_BACKOFF_MAX_S: Final = 2.0
"""Initial and maximum delay before an address is redialled. Unless an attempt hangs, the client
thus reconnects at most `DIAL_BACKOFF_MAX_S` after a node is back.
"""

AWAY_AFTER_S: Final = 0.5
"""Grace period after the last connection is lost before calls fail. It hides a node that briefly
closes and reopens its port.
"""

ADDRESSES_MAX: Final = 4
"""Maximum number of addresses kept per ring member."""

REASONS_MAX: Final = 16
"""Maximum number of addresses in an error message, since each failed call builds its own."""

SECOND_WAY_S: Final = 10.0
"""Delay before redialling an address that led to an already connected node or to another
cluster. If no node is connected, `DIAL_BACKOFF_MAX_S` limits it.
"""

EXPECTED_S: Final = 0.25
"""How long after first dialling a ring member the client expects it to connect at any moment."""

BUSY_S: Final = 10.0
"""How long after a node's busy flag the client attributes silence to load."""

FIRST_DIAL: Final = "no answer yet"
"""The reason for a missing connection until the first attempt to connect has ended."""


class NotAccepted(str):
    """A reason for a missing connection: the nodes do not accept this client's credentials."""

    __slots__ = ()


class LinkState(enum.Enum):
    """The state of the connection to an address."""

    DOWN = enum.auto()
    DIALLING = enum.auto()
    UP = enum.auto()
    """The handshake with the node is complete."""
    CLOSING = enum.auto()


@attrs.define(eq=False)
class ClientLink(NodeHealth):
    """One connection to an address, from before it is dialled until it ends."""

    address: str
    backoff: RetryDelays
    """The pauses between attempts to connect to this address."""
    state: LinkState = LinkState.DOWN
    dial_at: float = 0.0
    """When to dial next while DOWN, on the client's clock."""
    dialled_at: float = -inf
    failed_dial_at: float = -inf
    """When the previous connection attempt began, if it failed."""
    offer: Welcome | None = None
    """A new cluster's handshake at this seed, on hold while the client looks for its own."""
    lost_at: float = inf
    """When the connection broke."""
    reason: str = FIRST_DIAL
    """Why there is no connection; empty while it is up."""
    is_away: bool = False
    """Whether the last attempt to connect failed, or the last connection was closed as silent."""
    was_forgotten: bool = False
    """Whether it was closed for being idle too long, rather than after a failure."""
    is_second_way: bool = False
    """Whether the node at this address is already connected, or belongs to another cluster."""
    cluster: str = ""
    node_id: str = ""
    boot: int = 0
    heard_count: int = 0
    """How many messages have arrived."""
    reading: int = 0
    """The clock reading in the last frame, or 0 if there was none."""
    read_at: float = -inf
    """When that reading first arrived. Answers to probes repeat it, however old it is."""
    wall_offset_ms: float | None = None
    """How far the node's wall clock is ahead of the client's clock, or None if unknown."""
    takes_any_keys: bool = False
    """Whether the node accepts keys that it does not own in a batch; see `Welcome`."""
    tells_ring: bool = False
    """Whether the node has a ring. Without one, it does not answer probes."""
    is_to_tell: bool = False
    """Whether a probe is waiting to be sent."""
    probed_at: float = -inf
    """When the last probe was sent."""
    has_stall_probe: bool = False
    """Whether it was probed during this silence, to distinguish a slow request from a freeze."""
    measure_at: float = -inf
    """When to measure its distance again if it is far or slow, or inf while a probe is pending."""
    to_inquire: list[int] = attrs.field(factory=list)
    """The request ids for the next inquiry; see `in_flight.inquiries`."""
    told_unreached: list[str] = attrs.field(factory=list)
    """The unreachable members that the last probe reported; see `Links.unreached`."""
    failed_at: float = -inf
    """When a request last timed out at the node, or failed there for lack of reachable owners."""

    value_bytes_max: int = 0
    """The node's `--value-max`."""
    bundle_bytes_max: int = 0
    """Maximum size of a bundle's keys and values. 0 disables bundling."""
    outbox: list[int] = attrs.field(factory=list)
    """Ids of requests that the driver has not fetched yet."""
    direct: list[Any] = attrs.field(factory=list)
    """Rounds and messages of the direct path that the driver has not fetched yet."""
    poll: Poll | None = None
    """The poll of a shared near cache that the driver has not fetched yet."""
    leases: frozenset[KeepLease] = frozenset()
    """The leases that the node is asked to keep."""
    notes: list[KeepLease] = attrs.field(factory=list)
    """The changes to `leases` that the driver has not fetched yet."""
    boots_heard: int = 0
    """A checksum of the boot ids that the node last reported."""
    gathering: bool = False
    """Whether a frame is about to be sent; messages that are added now go with it."""
    writing: bool = False
    """Whether the driver will call `flush` again without being asked."""
    outstanding: int = 0
    """Number of sent requests whose callers are still waiting."""
    unsettled: int = 0
    """Number of requests sent since the node was last told which outcomes it can drop."""

    @property
    def is_up(self) -> bool:
        """Whether requests can be sent."""
        return self.state is LinkState.UP

    def is_unheard(self, late: Iterable["ClientLink"]) -> bool:
        """Whether the node owes no answer and has sent nothing since the late nodes were asked."""
        since = min(link.unanswered_since for link in late)
        return self.unanswered_since == inf and self.heard_at <= since

    def wall_ms_at(self, when: float) -> int:
        """Estimate the node's wall clock at a time on the client's clock; 0 if it is unknown."""
        if self.reading:
            self.wall_offset_ms = (self.reading >> COUNTER_BITS) - self.read_at * MS_PER_S
        if self.wall_offset_ms is None:
            return 0
        return max(1, round(self.wall_offset_ms + when * MS_PER_S))

    def has_missed_messages(self, sent_count: int) -> bool:
        """Whether messages were lost, given how many the node has sent (0 if it does not say)."""
        has_told_count = sent_count > 0
        return has_told_count and sent_count != self.heard_count


class Links:
    """All links, and the addresses that should have one."""

    def __init__(
        self,
        seeds: Sequence[str],
        rng: random.Random,
        members: Mapping[str, tuple[str, ...]] = MappingProxyType({}),
        home: Home | None = None,
    ) -> None:
        assert seeds, "a client needs a seed"
        self.by_address: Final[dict[str, ClientLink]] = {}
        self.up: Final[dict[str, ClientLink]] = {}
        """The links with a connection, one per node, by node id."""
        self.dial_at = -inf
        """When `due` will return the next link to dial."""
        self.all_away = False
        """Whether no node is connected and every address has failed, so waiting is pointless."""
        self._seeds = tuple(dict.fromkeys(seeds))
        self._rng = rng
        self.members: Mapping[str, tuple[str, ...]] = members
        """Each ring member's addresses, newest first. The mapping is replaced rather than mutated,
        so that other threads and forked processes can read it.
        """
        self.home = home
        """The cluster of this client; None until a node has sent a ring."""
        self.outsiders: Final[dict[str, str]] = {}
        """Addresses of non-members that get control requests, by id. Dropped when a dial fails."""
        self.busy_until = -inf
        """Until this time, the client minimises background traffic because a node reported load."""
        self._distant: Sequence[str] = ()
        """The distant members in the last `Welcome`. Calls do not wait for them to connect."""
        self._lost_at = -inf
        """When the last connection was lost."""
        self._silent_since = inf

    def find(self, wanted: str) -> ClientLink | None:
        """Return the link to a node with this id or address, if it is connected."""
        up = self.up.values()
        return next((link for link in up if wanted in (link.node_id, link.address)), None)

    def note_silence(self) -> float:
        """Update and return the time since which all nodes are silent, or inf if any answers.

        If the connections are closed because of the silence, it continues while they are redialled.
        """
        up = self.up.values()
        if up and all(link.is_late for link in up):
            heard_at = max(link.heard_at for link in up)
            self._silent_since = max(min(link.unanswered_since for link in up), heard_at)
        elif up:
            self._silent_since = inf
        return self._silent_since

    def note_health_flags(self, link: ClientLink, health_flags: int, now: float) -> bool:
        """Record a node's health flags, and return whether the routes must be recomputed."""
        has_changed = bool((link.flags ^ health_flags) & ~BUSY)
        link.flags = health_flags
        if health_flags & BUSY:
            has_changed |= now >= self.busy_until
            link.busy_until = now + BUSY_S
            self.busy_until = link.busy_until
        return has_changed

    def are_most_busy(self, now: float) -> bool:
        """Whether a node is busy, and most connected ones are busy or have stalled."""
        busy = sum(now < link.busy_until or link.has_stalled(now) for link in self.up.values())
        return now < self.busy_until and 2 * busy > len(self.up)

    def lacking_since(self, owners: Sequence[str], level: Level) -> float:
        """Return since when too few of these owners answer for the level, or inf if enough do."""
        links = [self.up[node] for node in owners if node in self.up]
        late = sorted(link.unanswered_since for link in links if link.is_late)
        if not late:  # including when no ring is known, so `owners` is empty
            return inf
        spare_count = len(owners) - level.needed(len(owners))
        return late[spare_count] if len(late) > spare_count else inf

    def unreached(self) -> list[str]:
        """Return the ring members that are silent, or to which connecting has failed."""
        return [node_id for node_id in self.members if self._is_unreached(node_id)]

    def _is_unreached(self, node_id: str) -> bool:
        if node_id in self.up:
            return self.up[node_id].silent
        links = filter(None, map(self.by_address.get, self.members[node_id]))
        return any(link.is_away or link.silent for link in links)

    @property
    def is_complete(self) -> bool:
        """Whether every ring member is connected."""
        return self.members.keys() <= self.up.keys()

    def is_known(self, link: ClientLink, ring: RingSpec) -> bool:
        """Whether a member has sent the ring that was last adopted, so there is nothing new."""
        if self.home is None or self.home.ring is not ring:
            return False
        member = ring.member(link.node_id)
        # A handshake at another address displaces the advertised one, until the next `adopt`.
        return member is not None and self.members[member.id][:1] == (member.address,)

    def note_home(self, name: str, cluster_ids: Sequence[int], ring: RingSpec) -> None:
        """Update `home` from a node's latest description of the cluster."""
        seeds = frozenset[str]() if self.home is None else self.home.known_seeds
        if self.home is None or self.home.ring is not ring:
            seeds |= {each.address for each in ring.everyone()}.intersection(self._seeds)
        self.home = Home(name, tuple(cluster_ids), ring, seeds)

    def may_lead_to_new_home(self, address: str, name: str) -> bool:
        """Whether another cluster, which has answered at this address, may replace the client's."""
        assert self.home is not None, "else no cluster is another one"
        if self.up or name != self.home.name:
            return False
        return address in self.home.leading_seeds(self._seeds)

    def offers(self) -> list[ClientLink]:
        """Return the links with a pending offer from a new cluster, in dialling order."""
        links = (link for link in self.by_address.values() if link.offer is not None)
        return sorted(links, key=lambda link: link.dialled_at)

    def untried_since(self, when: float) -> list[ClientLink]:
        """Return the links of members and seeds at which the client's cluster may still answer.

        Attempts that began earlier do not count: the client itself may have been cut off.
        """
        return [
            link for link in self._sought() if link.offer is None and link.failed_dial_at < when
        ]

    def leave_home(self) -> None:
        """Forget the cluster of this client, with all its addresses."""
        self.home = None
        self.members = {}
        self.outsiders.clear()

    def adopt(self, members: Iterable[RingMember]) -> None:
        """Replace the members with those of a new ring, keeping their earlier addresses."""
        known = self.members
        self.members = {
            member.id: _with_first(member.address, known.get(member.id, ())) for member in members
        }

    def welcomed(self, link: ClientLink, welcome: Welcome) -> ClientLink | None:
        """Handle the completed handshake with a node.

        Returns:
            The link to close if there are now two to the same node: the one to the older boot, or
            the newer link if the boots are the same. None if there is only one.
        """
        link.backoff.reset()
        link.state = LinkState.UP
        link.reason = ""
        link.is_away = self.all_away = False
        link.node_id = node_id = welcome.node_id
        self._distant = welcome.distant
        link.boot = welcome.boot
        link.cluster = welcome.cluster
        link.value_bytes_max = welcome.value_max
        link.takes_any_keys = welcome.takes_any_keys
        link.tells_ring = welcome.ring is not None
        if node_id in self.members:
            found = _with_first(link.address, self.members[node_id])
            self.members = {**self.members, node_id: found}
        other = self.up.get(node_id)
        if other is not None and other.boot >= welcome.boot:
            link.is_second_way = True
            return link
        self.up[node_id] = link
        return other

    def lost(self, link: ClientLink, reason: str, now: float) -> None:
        """Replace a failed or closed link with a new one, and schedule its next dial."""
        was_dialled = link.state is LinkState.DIALLING
        if was_dialled:  # a node outside the ring gets only one attempt
            for node_id, address in list(self.outsiders.items()):
                if address == link.address:
                    del self.outsiders[node_id]
        else:
            self._lost_at = now
        self.withdraw(link)
        link.state, link.lost_at, link.reason = LinkState.DOWN, now, reason
        delay_s = 0.0 if link.was_forgotten else link.backoff.next_delay()
        if was_dialled and link.dialled_at > self.busy_until:  # count the attempt's duration
            delay_s = max(0.0, link.dialled_at + delay_s - now)
        self.by_address[link.address] = ClientLink(
            link.address,
            link.backoff,
            dial_at=now + (SECOND_WAY_S if link.is_second_way else delay_s),
            failed_dial_at=link.dialled_at if was_dialled else -inf,
            reason=reason,
            is_away=was_dialled or link.silent,
        )
        if not self.up:
            links = self._sought()
            is_over = now >= self._lost_at + AWAY_AFTER_S
            self.all_away = is_over and all(each.is_away for each in links)
            for each in links:
                each.dial_at = min(each.dial_at, now + DIAL_BACKOFF_MAX_S)

    def withdraw(self, link: ClientLink) -> None:
        """Stop sending requests on this link."""
        if self.up.get(link.node_id) is link:
            del self.up[link.node_id]

    def due(self, now: float) -> list[ClientLink]:
        """Return the links to dial now, and mark them as dialled."""
        down = [link for link in self._sought() if link.state is LinkState.DOWN]
        due = [link for link in down if link.dial_at <= now]
        for link in due:
            link.state, link.dialled_at = LinkState.DIALLING, now
        self.dial_at = min((link.dial_at for link in down if link.dial_at > now), default=inf)
        self._prune()
        return due

    def expected(self, now: float) -> tuple[frozenset[str], float]:
        """Return the members being dialled for the first time, and when to check them again.

        If only nodes without a ring have answered, return the other seeds' addresses instead. They
        are expected for `EXPECTED_S` after each such answer.
        """
        first_dials = [
            link
            for link in self.by_address.values()
            if link.state is LinkState.DIALLING and not link.backoff.failures
        ]
        if first_dials and self.up and not self.members:
            seeds_until = max(link.heard_at for link in self.up.values()) + EXPECTED_S
            if now < seeds_until:
                return frozenset(link.address for link in first_dials), seeds_until
        until = {
            link.address: link.dialled_at + EXPECTED_S
            for link in first_dials
            if now < link.dialled_at + EXPECTED_S
        }
        members = self.members
        names = frozenset(each for each in members if not until.keys().isdisjoint(members[each]))
        return names.difference(self._distant), min(until.values(), default=inf)

    def outside_ring(self) -> list[ClientLink]:
        """Return the links to nodes outside the ring, once a ring member is connected."""
        if self.members.keys().isdisjoint(self.up):
            return []
        return [link for node_id, link in self.up.items() if node_id not in self.members]

    def explain_wait(self, address: str, reason: str) -> None:
        """Record what the first connection attempt is waiting for. An earlier reason is kept."""
        link = self.by_address.get(address)
        if link is not None and link.reason == FIRST_DIAL:
            link.reason = reason

    def failures(self) -> str:
        """Describe why each unconnected address has failed; empty if all are connected.

        The result is a `NotAccepted` if any of the reasons is.
        """
        down = [link for link in self.by_address.values() if not link.is_up]
        more = f"; and {len(down) - REASONS_MAX} more" if len(down) > REASONS_MAX else ""
        text = "; ".join(map(_why_down, down[:REASONS_MAX])) + more
        return NotAccepted(text) if any(type(link.reason) is NotAccepted for link in down) else text

    def _sought(self) -> list[ClientLink]:
        """Return the links that should be connected, creating any that are missing."""
        away = [self.members[node_id] for node_id in self.members if node_id not in self.up]
        away += [(each,) for node_id, each in self.outsiders.items() if node_id not in self.up]
        seeds = () if self.up and self.members else self._seeds
        addresses = dict.fromkeys(chain(*away, seeds))
        for address in addresses:
            if address not in self.by_address:
                backoff = RetryDelays(DIAL_BACKOFF_FIRST_S, DIAL_BACKOFF_MAX_S, self._rng)
                self.by_address[address] = ClientLink(address, backoff)
        return [self.by_address[address] for address in addresses]

    def _prune(self) -> None:
        """Forget unused addresses that belong to no seed, ring member or node in `outsiders`."""
        kept = {*self._seeds, *self.outsiders.values(), *chain(*self.members.values())}
        for address, link in list(self.by_address.items()):
            if link.state is LinkState.DOWN and address not in kept:
                del self.by_address[address]


def best_ranked(links: Sequence[ClientLink]) -> list[ClientLink]:
    """Return the links with the best `Rank`, in order. Among equals, late ones are passed over."""
    best = min(((link.rank, link.is_late) for link in links), default=None)
    return [link for link in links if (link.rank, link.is_late) == best]


def _with_first(address: str, others: Iterable[str]) -> tuple[str, ...]:
    if address == UNKNOWN_ADDRESS:
        return tuple(others)
    return (address, *(other for other in others if other != address))[:ADDRESSES_MAX]


def _why_down(link: ClientLink) -> str:
    """Return why a link is down, adding its address unless the reason already contains it."""
    reason = link.reason or "closing"
    return reason if link.address in reason else f"{link.address}: {reason}"
