"""Opens and closes a client's connections, and admits only nodes of its own cluster.

Any address may have been reused by another cluster. Nodes of that cluster are refused, with one
exception: if no node is connected and a seed leads to a new cluster with the same name, the node is
kept waiting as an *offer*. The client then retries every address of its own cluster, and accepts
the offer only if none of them answers.
"""

from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from cluster.client.machine.links import ClientLink, Links, LinkState
from cluster.client.machine.output import Actions
from cluster.core.ring.ring_spec import RingSpec
from cluster.core.types import CoreError
from cluster.wire.client_messages import RingState
from cluster.wire.handshake import Welcome


class AdmittedNode(NamedTuple):
    """A node that the client may use.

    Attributes:
        ring: the node's ring, or None if it has none yet.
        is_first: whether no other node was connected when it was admitted.
    """

    ring: RingSpec | None
    is_first: bool


class Connector:
    """Decides which connections the client keeps, and tells the driver to dial and to close.

    Args:
        links: the connections, and the addresses that should have one.
        actions: collects the addresses to dial and the connections to close.
        on_new_home: called with the seed address when the client switches to a new cluster.
    """

    def __init__(self, links: Links, actions: Actions, on_new_home: Callable[[str], None]) -> None:
        self.ring_conflicts = 0
        """Number of times a node's ring showed that it belongs to another cluster."""
        self._links: Final = links
        self._actions: Final = actions
        self._on_new_home: Final = on_new_home
        self._last_ring: tuple[object, RingSpec] | None = None

    # ---------------------------------------------------------------- dialling and closing

    def dial(self, now: float) -> None:
        """Dial the addresses that are due, and schedule a tick for the next one."""
        for link in self._links.due(now):
            self._actions.dials.append(link.address)
            self._actions.dirty = True
        self._actions.wake_by(self._links.dial_at)

    def close(self, link: ClientLink, reason: str) -> None:
        """Close a connection if it is up. It gets no more requests from now on."""
        if link.is_up:
            link.state = LinkState.CLOSING
            link.reason = reason
            self._links.withdraw(link)
            self._hang_up(link, reason)

    def close_all(self, reason: str) -> None:
        """Close all connections, and end all attempts to connect."""
        for link in self._links.by_address.values():
            if link.state is LinkState.DIALLING:
                self._refuse(link, reason)
            else:
                self.close(link, reason)

    def close_strays(self) -> list[ClientLink]:
        """Close the unused links in `Links.outside_ring`. Return the live links not in it."""
        strays = self._links.outside_ring()
        for link in strays:
            is_used = link.outstanding or link.outbox or link.node_id in self._links.outsiders
            if not is_used:
                self.close(link, f"node {link.node_id} is not a member of the ring")
        return [link for link in self._links.up.values() if link not in strays]

    def _refuse(self, link: ClientLink, reason: str) -> None:
        """Close a connection before it is used, so that it counts as a failed attempt."""
        link.offer = None
        self._hang_up(link, reason)

    def _hang_up(self, link: ClientLink, reason: str) -> None:
        """Tell the driver to close the socket of a link."""
        self._actions.closes.append((link.address, reason))
        self._actions.dirty = True

    # ---------------------------------------------------------------- admission

    def admit(self, link: ClientLink, welcome: Welcome) -> AdmittedNode | None:
        """Bring a link up after its handshake. Return None if the node is refused or must wait.

        If the node now has two connections, one of them is closed, possibly the new one.
        """
        link.offer = None
        try:
            ring = None if welcome.ring is None else self._parse_ring(welcome.ring)
        except CoreError as error:
            self._refuse(link, f"node {welcome.node_id} sent a bad ring: {error}")
            return None
        if objection := self._objection(welcome.cluster, welcome.roots, ring):
            self._keep_out(link, welcome, f"node {welcome.node_id} {objection}")
            return None
        is_first = not self._links.up
        superfluous = self._links.welcomed(link, welcome)
        if superfluous is not None:
            self.close(superfluous, f"node {welcome.node_id} has another connection")
        assert welcome.node_id in self._links.up, "the node keeps one of its connections"
        return AdmittedNode(ring, is_first)

    def _keep_out(self, link: ClientLink, welcome: Welcome, reason: str) -> None:
        """Refuse a node of another cluster, or let it wait as an offer."""
        if welcome.ring is None:
            self._refuse(link, reason)
        elif self._links.may_lead_to_new_home(link.address, welcome.cluster):
            link.offer = welcome
            link.reason = f"{reason}; the client looks for its original cluster first"
        else:
            self.ring_conflicts += 1
            link.is_second_way = bool(self._links.up)
            self._refuse(link, f"{reason}; only a new client can use that one")

    def release_offers(self, now: float) -> list[ClientLink]:
        """Return the links whose offers can now be decided. Pass each to `admit` again.

        If the client's own cluster has answered, `admit` will refuse them. If all its addresses
        have failed, this method leaves that cluster, so that `admit` will accept the first offer.
        Until then, the remaining addresses are dialled and the offers wait.
        """
        offers = self._links.offers()
        if not offers or self._links.up:
            return offers
        if untried := self._links.untried_since(offers[0].dialled_at):
            for link in untried:
                link.dial_at = now
            self.dial(now)
            return []
        self._links.leave_home()
        self._on_new_home(offers[0].address)
        return offers

    # ---------------------------------------------------------------- rings of connected nodes

    def read_ring(self, link: ClientLink, message: RingState) -> RingSpec | None:
        """Parse a node's ring. If it is unacceptable, close the connection and return None."""
        try:
            ring = self._parse_ring(message.view)
        except CoreError as error:
            self.close(link, f"node {link.node_id} sent a bad ring: {error}")
            return None
        if not link.tells_ring:
            # The node had no ring during the handshake, so its cluster can only be checked now.
            link.tells_ring = True
            if objection := self._objection(link.cluster, message.roots, ring):
                self.close(link, f"node {link.node_id} {objection}")
                return None
        return ring

    def check_ring(self, link: ClientLink, ring: RingSpec, known: RingSpec | None) -> bool:
        """Return whether the ring of a node is the known ring or a successor of it.

        If the two rings cannot be of the same cluster, the node's connection is closed.
        """
        if known is None:
            return True
        has_diverged = ring.epoch == known.epoch and ring.digest != known.digest
        if has_diverged or ring.lineage != known.lineage:
            self.ring_conflicts += 1
            link.is_second_way = True
            self.close(link, f"node {link.node_id} belongs to another cluster: its ring differs")
            return False
        return ring.epoch >= known.epoch

    def _parse_ring(self, wire: object) -> RingSpec:
        """Parse a ring, or reuse the last one: nearly every handshake and probe repeats it."""
        if self._last_ring is None or self._last_ring[0] != wire:
            self._last_ring = wire, RingSpec.from_wire(wire)
        return self._last_ring[1]

    def _objection(self, name: str, cluster_ids: Sequence[int], ring: RingSpec | None) -> str:
        """Return why a node cannot belong to this client's cluster, or "" if it can."""
        home = self._links.home
        return "" if home is None else home.objection(name, cluster_ids, ring)
