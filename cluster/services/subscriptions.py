"""An actor's local copies of state that other actors publish: the reachable peers and the ring."""

from typing import Final

from actors import Context, TraceLog
from cluster.core.messages.ordered import OrderedPart
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import RingSpec
from cluster.core.types import NodeId
from cluster.services.hops import carry_to_peer
from cluster.services.messages.link import NO_HEADER, Outgoing
from cluster.services.messages.peers import PeerDown, PeerNews, PeersReset, PeerUp
from cluster.services.messages.republish import Republish
from cluster.services.messages.ring_keeper import RingChanged
from cluster.services.node_context import NodeContext
from cluster.wire.client_messages import FrameHeader


class FollowedPeers:
    """One actor's view of the reachable peers, as announced by the `peers` actor.

    Attributes:
        up: the latest `PeerUp` of each reachable peer, by node id. It includes the link.
    """

    def __init__(self, trace: TraceLog) -> None:
        self._trace: Final = trace
        self.up: Final[dict[NodeId, PeerUp]] = {}

    def subscribe(self, ctx: Context[PeerNews], node: NodeContext) -> None:
        """Receive a `PeerUp` for each peer that is reachable now, and then all changes."""
        node.peer_changes.add(ctx.ref)
        node.refs.peers.tell_control(Republish(ctx.ref))

    def add(self, peer: PeerUp) -> None:
        """Add a peer that has become reachable, or update its link."""
        self.up[peer.node_id] = peer

    def remove(self, news: PeerDown | PeersReset) -> list[NodeId]:
        """Forget the peers that are no longer reachable, and return their ids."""
        lost = [news.node_id] if isinstance(news, PeerDown) else list(self.up)
        for node in lost:
            self.up.pop(node, None)
        return lost

    def send(self, node: NodeId, outgoing: Outgoing) -> None:
        """Send messages to a peer, or drop them if it is unreachable or its link is congested."""
        peer = self.up.get(node)
        if peer is not None:
            if self._trace.hops:
                carry_to_peer(self._trace.hops, node, outgoing.messages)
            peer.link.hand_over(outgoing)

    def send_parts(self, node: NodeId, parts: list[OrderedPart]) -> None:
        """Send parts to a reachable peer. An idle link writes a lone one without a message."""
        peer = self.up[node]
        if len(parts) != 1:
            peer.link.hand_over(Outgoing(NO_HEADER, parts, has_parts=True))
        # A full trace shows the link's share, too.
        elif self._trace.hops or (write := peer.write_part) is None or not write(parts[0]):
            peer.link.hand_over(parts[0])


def header_of(view: RingSpec | None) -> FrameHeader:
    """Return a frame header for the given ring (or for no ring), without a clock reading."""
    if view is None:
        return FrameHeader(clock=0, epoch=0, digest=0)
    return FrameHeader(clock=0, epoch=view.epoch, digest=view.digest)


class FollowedRing:
    """One actor's view of the ring, as last announced to it.

    Attributes:
        view: the ring, or None until the first announcement.
        header: the header for frames that identify this ring but need no clock reading.
    """

    def __init__(self) -> None:
        self.view: RingView | None = None
        self.header = header_of(None)

    def subscribe(self, ctx: Context[RingChanged], node: NodeContext) -> None:
        """Receive a `RingChanged` for the current ring, if there is one, and for each later one."""
        node.ring_changes.add(ctx.ref)
        node.refs.ring_keeper.tell_control(Republish(ctx.ref))

    def use(self, view: RingView) -> None:
        """Switch to a new ring."""
        self.view = view
        self.header = header_of(view)
