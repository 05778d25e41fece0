"""How an actor follows the reachable peers and the ring, which other actors own and publish."""

from typing import Final

from actors import Context, TraceLog
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import RingSpec
from cluster.core.values import NodeId
from cluster.services.hops import carry_to_peer
from cluster.services.inboxes import NodeRefs
from cluster.services.messages.link import Outgoing
from cluster.services.messages.peers import PeerDown, PeersReset, PeerUp
from cluster.services.messages.republish import Republish
from cluster.services.messages.ring_keeper import RingChanged
from cluster.wire.client_messages import FrameHeader


class FollowedPeers:
    """The reachable peers, as the actor `peers` has announced them to one actor.

    Attributes:
        up: by node id, the announcement of each reachable peer, which has the link to it.
    """

    def __init__(self, trace: TraceLog) -> None:
        self._trace: Final = trace
        self.up: Final[dict[NodeId, PeerUp]] = {}

    def catch_up(self, ctx: Context[PeerUp], refs: NodeRefs) -> None:
        """Ask for the peers that were announced before this actor started."""
        refs.peers.tell_control(Republish(ctx.ref))

    def add(self, peer: PeerUp) -> None:
        """Note a peer that has become reachable, or has a new link."""
        self.up[peer.node_id] = peer

    def remove(self, news: PeerDown | PeersReset) -> list[NodeId]:
        """Forget the peers that are no longer reachable, and return their ids."""
        lost = [news.node_id] if isinstance(news, PeerDown) else list(self.up)
        for node in lost:
            self.up.pop(node, None)
        return lost

    def send(self, node: NodeId, outgoing: Outgoing) -> None:
        """Hand messages to the link of a peer. They are lost if it is unreachable or congested."""
        peer = self.up.get(node)
        if peer is not None:
            if self._trace.hops:
                carry_to_peer(self._trace.hops, node, outgoing.messages)
            peer.link.hand_over(outgoing)


def header_of(view: RingSpec | None) -> FrameHeader:
    """Return the header that names a ring, or none, and carries no reading of the clock."""
    if view is None:
        return FrameHeader(clock=0, epoch=0, digest=0)
    return FrameHeader(clock=0, epoch=view.epoch, digest=view.digest)


class FollowedRing:
    """The ring, as it was last announced to one actor.

    Attributes:
        view: the ring; None before there is one.
        header: names this ring in frames that carry no reading of the clock.
    """

    def __init__(self) -> None:
        self.view: RingView | None = None
        self.header = header_of(None)

    def catch_up(self, ctx: Context[RingChanged], refs: NodeRefs) -> None:
        """Ask for the ring that was announced before this actor started."""
        refs.ring_keeper.tell_control(Republish(ctx.ref))

    def use(self, view: RingView) -> None:
        """Go by this ring from now on."""
        self.view = view
        self.header = header_of(view)
