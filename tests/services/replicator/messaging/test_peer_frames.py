"""Handling of peer frames, with the other components mocked."""

from types import SimpleNamespace
from unittest.mock import ANY, Mock, call

import pytest

from actors import TraceLog
from cluster.core.messages.digests import DigestRequest
from cluster.core.messages.operations import DirectMissed, ReplicaWrite, ReplicaWriteReply
from cluster.core.messages.transfer import WarmBitsHeard
from cluster.services.messages.peers import PeerDown, PeersReset, PeerUp
from cluster.services.messages.replicator import PeerBatch
from cluster.services.messages.ring_keeper import FrameObserved
from cluster.services.replicator.destinations import PeerLinks
from cluster.services.replicator.messaging.peer_frames import PeerFrames
from cluster.wire.client_messages import FrameHeader

BOOT = 5
CLOCK = 1234
EPOCH = 3
RING = 99
"""The digest of this node's ring."""
WRITE = ReplicaWrite(1, 1.0, [b"k"], [b"record"], [])
ACK = ReplicaWriteReply(1, 5, [])


class Peers:
    """Acts as a node's peers. `parts` records the calls to the components, in order."""

    def __init__(self):
        self.ctx, self.parts, self.ring_keeper = Mock(), Mock(), Mock()
        self.dispatcher = self.parts.dispatcher
        self.dispatcher.serve.return_value = ACK
        self.parts.recovering.on_peer.return_value = ["page"]
        self.links = PeerLinks(None, TraceLog("n1", prefix=0))
        self.links.ring.header = FrameHeader(0, EPOCH, RING)
        self.frames = PeerFrames(
            SimpleNamespace(
                refs=SimpleNamespace(ring_keeper=self.ring_keeper), trace=TraceLog("n1", prefix=0)
            ),
            self.dispatcher,
            links=self.links,
            outbox=self.parts.outbox,
            digests=self.parts.digests,
            recovering=self.parts.recovering,
            readiness=self.parts.readiness,
            popular=Mock(),
            spans=None,
        )

    def send(self, *messages, ring=RING):
        self.frames.serve(
            self.ctx, PeerBatch("n2", BOOT, FrameHeader(CLOCK, EPOCH, ring), list(messages), 0)
        )


@pytest.mark.parametrize(("ring", "same_ring"), [(RING, True), (RING + 1, False)])
def test_each_message_reaches_its_part_after_the_header_and_with_its_ring(ring, same_ring):
    peers = Peers()
    missed, question, heard = (
        DirectMissed([b"k"], ["n3"]),
        DigestRequest(1, 0, []),
        WarmBitsHeard(1),
    )
    peers.send(ACK, WRITE, missed, question, heard, ring=ring)
    assert [each for each in peers.parts.mock_calls if "other_ring" not in each[0]] == [
        call.dispatcher.hear("n2", BOOT, CLOCK, same_ring),
        call.dispatcher.coordinator.on_reply("n2", ACK),
        call.dispatcher.serve("n2", WRITE, same_ring=same_ring),
        call.outbox.answer_peer("n2", WRITE, ACK),
        call.dispatcher.coordinator.time.load.add(ANY, ANY),
        call.dispatcher.direct.report_missed(missed, same_ring=same_ring),
        call.digests.ask(peers.ctx, "n2", question, ring),
        call.recovering.on_peer(peers.ctx, ANY, heard, same_ring=same_ring),
    ]
    assert peers.links.answers == {"n2": ["page"]}


def test_neither_writes_nor_acks_of_a_fenced_peer_count():
    peers = Peers()
    peers.dispatcher.hear.return_value = False
    peers.send(WRITE, ACK)
    assert [name for name, *_ in peers.parts.mock_calls] == ["dispatcher.hear"]


def test_a_request_that_came_too_late_gets_no_answer():
    peers = Peers()
    peers.dispatcher.serve.return_value = None
    peers.send(WRITE)
    peers.parts.outbox.answer_peer.assert_not_called()
    assert peers.ctx.notes.call_args.kwargs["outcome"] == "expired"


def test_the_ring_keeper_hears_of_another_ring_but_not_for_every_frame():
    peers = Peers()
    peers.dispatcher.note_other_ring.side_effect = [True, False, True]
    for ring in (RING + 1, RING + 1, RING):
        peers.send(ring=ring)
    peers.ring_keeper.tell.assert_called_once_with(FrameObserved("n2", EPOCH, RING + 1))


def test_readiness_is_checked_once_a_new_peer_counts():
    peers = Peers()
    peers.frames.peer_up(PeerUp("n2", BOOT, "link"))
    assert peers.links.peers.up["n2"].link == "link"
    assert peers.parts.mock_calls == [call.dispatcher.peer_up("n2", BOOT), call.readiness.check()]


@pytest.mark.parametrize(
    ("notice", "lost", "left"),
    [(PeerDown("n2", BOOT, "silent"), ["n2"], ["n3"]), (PeersReset(), ["n2", "n3"], [])],
    ids=["down", "reset"],
)
def test_a_lost_peer_gets_no_mail_and_is_not_waited_for(notice, lost, left):
    peers = Peers()
    for node in ("n2", "n3"):
        peers.frames.peer_up(PeerUp(node, BOOT, "link"))
    peers.frames.peers_down(notice)
    assert list(peers.links.peers.up) == left
    assert peers.dispatcher.peer_down.call_args_list == [call(node) for node in lost]
