"""Messages to a peer share a frame, unless some must wait for the disk."""

from itertools import count
from types import SimpleNamespace
from unittest.mock import Mock

from actors import TraceLog
from cluster.core.journal.ledger import JournalLedger
from cluster.core.journal.startup_state import FoundJournal
from cluster.core.replicator.common.batch_time import BatchTime
from cluster.core.replicator.common.settings import Settings
from cluster.core.replicator.requests.coordinator import Coordinator
from cluster.core.storage.clock import HybridClock
from cluster.core.storage.table import RecordTable
from cluster.core.telemetry.metrics import Registry
from cluster.services.messages.peers import PeerUp
from cluster.services.replicator.destinations import PeerLinks, ReplyRoutes
from cluster.services.replicator.held_replies import HeldReplies
from cluster.services.replicator.messaging.outbox import ReplicatorOutbox

REQUEST = SimpleNamespace(keys=[b"a"], chains=[], round_id=1)
ANSWER = SimpleNamespace(higher=[], refused=0)


def flush_request_and_answer(held):
    """Return the outbox, and the messages of each frame that the peer gets."""
    frames = []
    settings = Settings(node_id="n1", boot=1)
    coordinator = Coordinator(settings, HybridClock(500), RecordTable(256), count().__next__)
    links = PeerLinks(coordinator, TraceLog("n1", prefix=0))
    link = SimpleNamespace(hand_over=lambda frame: frames.append(frame.messages))
    links.peers.add(PeerUp("n2", 1, link))
    outbox = ReplicatorOutbox(
        Mock(),
        coordinator.time,
        coordinator.output,
        links=links,
        reply_routes=ReplyRoutes(),
        pushes=SimpleNamespace(unreported={}),
        metrics=None,
        spans=None,
        held=held,
        own_saved=coordinator.own_saved,
    )
    coordinator.output.effects.sends["n2"] = [REQUEST]
    outbox.answer_peer("n2", REQUEST, ANSWER)
    outbox.flush(Mock())
    return outbox, frames


def test_answers_and_requests_for_a_peer_share_a_frame():
    outbox, frames = flush_request_and_answer(held=None)
    outbox.flush(Mock())
    assert frames == [[ANSWER, REQUEST]]


def test_only_the_answer_waits_for_a_strict_disk():
    ledger = JournalLedger(FoundJournal(), RecordTable(256), HybridClock(), is_strict=True)
    ledger.unsaved.note([b"a"])
    held = HeldReplies(ledger, BatchTime(), Registry())
    outbox, frames = flush_request_and_answer(held)
    assert frames == [[REQUEST]]
    assert outbox.waits_for_disk
    (batch,) = held.release(1)
    outbox.send_released(Mock(), batch, 0.0)
    assert frames == [[REQUEST], [ANSWER]]
