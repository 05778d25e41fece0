"""How actors follow the peers and the ring."""

from unittest.mock import Mock, call

import pytest

from actors import TraceLog
from cluster.services.messages.peers import PeerDown, PeersReset, PeerUp
from cluster.services.subscriptions import FollowedPeers, FollowedRing
from cluster.wire.client_messages import FrameHeader
from tests.client.kit.fakes import ring_of


@pytest.mark.parametrize(
    ("news", "lost", "left"),
    [
        (PeerDown("n2", 5, "silent"), ["n2"], ["n3"]),
        (PeerDown("n4", 5, "silent"), ["n4"], ["n2", "n3"]),
        (PeersReset(), ["n2", "n3"], []),
    ],
    ids=["down", "down before this actor started", "reset"],
)
def test_lost_peers_are_returned_and_forgotten(news, lost, left):
    peers = FollowedPeers(TraceLog("n1", prefix=0))
    for node in ("n2", "n3"):
        peers.add(PeerUp(node, 5, "link"))
    assert peers.remove(news) == lost
    assert list(peers.up) == left


def test_a_new_link_replaces_the_old_one():
    peers = FollowedPeers(TraceLog("n1", prefix=0))
    peers.add(PeerUp("n2", 5, "old"))
    peers.add(PeerUp("n2", 6, "new"))
    assert peers.up["n2"].link == "new"


def test_messages_go_to_the_link_of_their_peer_while_it_is_reachable():
    link = Mock()
    peers = FollowedPeers(TraceLog("n1", prefix=0))
    peers.add(PeerUp("n2", 5, link))
    peers.send("n2", "for n2")
    peers.send("n3", "for a stranger")
    peers.remove(PeersReset())
    peers.send("n2", "too late")
    assert link.mock_calls == [call.hand_over("for n2")]


def test_the_header_names_the_ring_in_use():
    ring = FollowedRing()
    assert ring.header == FrameHeader(0, 0, 0)
    view = ring_of("n1", "n2", "n3")
    ring.use(view)
    assert ring.view is view
    assert ring.header == FrameHeader(0, view.epoch, view.digest)
