"""Handling of client frames, with the core mocked."""

from types import SimpleNamespace
from unittest.mock import Mock, call

import pytest

from actors import TraceLog
from cluster.core.messages.operations import (
    Delete,
    DirectMissed,
    DirectRead,
    DirectWrite,
    ReplicaWriteReply,
    Settled,
)
from cluster.core.types import Level
from cluster.services.messages.replicator import ClientBatch, ClientGone
from cluster.services.replicator.destinations import ReplyRoutes
from cluster.services.replicator.messaging.client_frames import ClientFrames
from cluster.wire.client_messages import FrameHeader

SESSION = 7
RING = 99
READ = DirectRead(1, 1.0, [b"k"])
WRITE = DirectWrite(2, 1.0, [b"k"], [b"record"])
DELETE = Delete(3, Level.QUORUM, 1.0, [b"k"])
MISSED = DirectMissed([b"k"], ["n2"])
REPLY = ReplicaWriteReply(2, 1, [])


class Door:
    """Submits the frames of one session. `cores` records the resulting calls."""

    def __init__(self):
        self.cores = Mock()
        self.direct, self.coordinator = self.cores.direct, self.cores.coordinator
        self.direct.serve.return_value = REPLY
        self.coordinator.submit.return_value = 0
        self.unanswered = []
        links = SimpleNamespace(ring=SimpleNamespace(header=FrameHeader(0, 1, RING)))
        self.frames = ClientFrames(
            self.cores, links, ReplyRoutes(), Mock(), None, None, TraceLog("n1", prefix=0)
        )

    def send(self, *requests, connection=1, ring=RING):
        header = FrameHeader(0, 1, ring)
        batch = ClientBatch(
            SESSION, Mock(), header, list(requests), 0, connection, self.unanswered.append
        )
        self.frames.serve(Mock(), batch, self.cores.before_change)


def test_direct_requests_are_answered_at_once_and_the_others_are_submitted_together():
    door = Door()
    door.send(DELETE, WRITE, MISSED, Settled(3))
    assert door.coordinator.mock_calls == [
        call.output.answer(SESSION, REPLY),
        call.submit(SESSION, [DELETE, Settled(3)], wants_early=False, is_ordered=False),
    ]
    assert not door.unanswered


def test_the_first_request_that_may_change_something_is_announced_before_it_is_served():
    door = Door()
    door.send(READ, WRITE, WRITE)
    names = [name for name, *_ in door.cores.mock_calls if name.endswith(("serve", "change"))]
    assert names == ["direct.serve", "before_change", "direct.serve", "direct.serve"]


@pytest.mark.parametrize(
    ("ring", "is_clock_sure", "same_ring"),
    [(RING, True, True), (RING + 1, True, False), (RING, False, False)],
)
def test_the_direct_path_needs_the_same_ring_and_a_sure_clock(ring, is_clock_sure, same_ring):
    door = Door()
    door.cores.hear_client.return_value = is_clock_sure
    door.send(WRITE, MISSED, ring=ring)
    assert door.direct.mock_calls == [
        call.serve(SESSION, WRITE, same_ring=same_ring),
        call.report_missed(MISSED, same_ring=same_ring),
    ]


def test_the_connection_learns_how_many_requests_will_get_no_reply():
    door = Door()
    door.direct.serve.return_value = None
    door.coordinator.submit.return_value = 1
    door.send(READ, WRITE, DELETE)
    assert door.unanswered == [3], "both direct requests, and one that the coordinator reports"
    door.coordinator.output.answer.assert_not_called()


def test_a_frame_of_a_connection_that_has_ended_is_not_executed():
    door = Door()
    door.frames.on_gone(ClientGone(SESSION, connection=1))
    door.send(WRITE, DELETE)
    assert door.cores.mock_calls == [call.coordinator.client_gone(SESSION)]


def test_a_client_that_is_back_by_a_newer_connection_is_not_gone():
    door = Door()
    door.send(DELETE, connection=2)
    door.frames.on_gone(ClientGone(SESSION, connection=1))
    door.coordinator.client_gone.assert_not_called()
