"""The entrance to the queues of a proposer, without the proposer."""

from itertools import count
from types import SimpleNamespace

import pytest

from cluster.core.messages.operations import FailureCode, Write
from cluster.core.replicator.common.request import EXPIRE, SET, TOUCH, PendingRequest, RequestStage
from cluster.core.replicator.common.settings import Settings
from cluster.core.replicator.paxos import open_steps
from cluster.core.replicator.paxos.atomic import Act
from cluster.core.replicator.requests.components import CoordinatorParts
from cluster.core.storage import record as rec
from cluster.core.storage.clock import HybridClock, ballot, reading_of, stamp
from cluster.core.storage.table import RecordTable
from cluster.core.types import COUNTER_BITS, SUCCESSOR_MAX_MS, Level
from tests.client.kit.fakes import ring_of

BODY = b"\x01value"
WALL_MS = 1_000_000
OFFSET_MAX_MS = 500
BEHIND_MAX = (SUCCESSOR_MAX_MS + OFFSET_MAX_MS) << COUNTER_BITS
READING = WALL_MS << COUNTER_BITS
STAMP = stamp(READING, 1)


class Entrance:
    """The intake of n1, which is one of three owners and reaches these peers."""

    def __init__(self, peers=("n2",)):
        settings, clock = Settings(node_id="n1", boot=1), HybridClock(OFFSET_MAX_MS)
        parts = CoordinatorParts(settings, clock, RecordTable(256), count(1).__next__, None, None)
        parts.time.wall_ms = WALL_MS
        parts.routes.set_view(ring_of("n1", "n2", "n3"))
        for peer in peers:
            parts.routes.peer_up(peer, 1)
        self.replicas, self.counters = parts.replicas, parts.counters
        self.queues, self.open = parts.key_queues, parts.open_steps
        self.intake, self.upkeep = parts.intake, parts.upkeep
        self.rounds = parts.rounds

    def write(self, *keys):
        request = PendingRequest(
            SET, 0, 1, Level.LINEARIZABLE, 1.0, 0.0, list(keys), RequestStage.PROPOSING
        )
        asked = Write(1, Level.LINEARIZABLE, 1.0, list(keys), [BODY] * len(keys))
        self.intake.submit(request, {0: range(len(keys))}, asked)
        return request


def test_without_a_quorum_a_write_fails_at_once_and_is_never_proposed():
    entrance = Entrance(peers=())
    reply = entrance.write(b"k").reply(WALL_MS, 1000)
    assert reply.code is FailureCode.UNAVAILABLE
    assert "1 of 3" in reply.message
    assert not entrance.queues.by_key


@pytest.mark.parametrize(("tried", "outcome"), [((), "unavailable"), ((STAMP,), "ok")])
def test_a_write_that_an_owner_may_hold_is_not_refused_as_not_done(tried, outcome):
    entrance = Entrance(peers=())
    request = PendingRequest(SET, 0, 1, Level.QUORUM, 1.0, 0.0, [b"k"], RequestStage.WRITING)
    entrance.intake.continue_as_register(request, 0, rec.make(STAMP, BODY), tried)
    assert (request.outcome, request.open_parts) == (outcome, len(tried))


def test_a_key_without_room_waits_for_it_while_the_others_go_on():
    entrance = Entrance()
    entrance.replicas.memory_limit = SimpleNamespace(
        evicts=False, surely_fits=lambda _: False, has_room_for=lambda keys, *_: keys == [b"fits"]
    )
    request = entrance.write(b"fits", b"waits")
    assert list(entrance.queues.by_key) == [b"fits"]
    (seeking,) = entrance.rounds.take_gathered()
    assert seeking.keys == [b"waits"]
    assert request.open_parts == 2
    entrance.intake.queue(seeking.write.steps)
    assert list(entrance.queues.by_key) == [b"fits", b"waits"]
    assert request.open_parts == 3, "the round that has sought room is not closed here"


@pytest.mark.parametrize(
    ("record", "body", "expiry_ms"),
    [(rec.make(STAMP, BODY, WALL_MS + 9), BODY, WALL_MS + 9), (rec.tombstone(STAMP), b"", 0)],
    ids=["set", "delete"],
)
def test_a_late_write_replaces_only_records_that_are_certainly_older(record, body, expiry_ms):
    entrance = Entrance()
    entrance.upkeep.propose_late_write(b"k", record)
    (step,) = entrance.queues.waiting(b"k")
    assert (step.act, step.body, step.expiry_ms) == (Act.ADOPT, body, expiry_ms)
    assert step.condition == reading_of(stamp(READING - BEHIND_MAX, 1))
    assert step.tried == (STAMP,)


@pytest.mark.parametrize(("op", "act"), [(TOUCH, Act.TOUCH), (EXPIRE, Act.EXPIRE)])
def test_a_late_expiry_applies_only_to_the_value_that_it_was_meant_for(op, act):
    entrance = Entrance()
    entrance.upkeep.propose_late_write(b"k", rec.make(STAMP, BODY, WALL_MS + 9), op)
    (step,) = entrance.queues.waiting(b"k")
    assert (step.act, step.condition, step.expiry_ms) == (act, STAMP, WALL_MS + 9)


@pytest.mark.parametrize(
    ("held", "behind", "is_adopted"),
    [
        (rec.make(STAMP, BODY), BEHIND_MAX + 1, True),
        (rec.tombstone(STAMP), BEHIND_MAX + 1, True),
        (rec.make(STAMP, BODY), BEHIND_MAX, False),
        (rec.make(STAMP, BODY, WALL_MS), BEHIND_MAX + 1, False),
    ],
    ids=["newer", "deleted", "in doubt", "expired"],
)
def test_a_record_that_an_older_register_replaces_is_not_lost(held, behind, is_adopted):
    entrance = Entrance()
    entrance.upkeep.keep_replaced(b"k", held, rec.make(ballot(READING - behind, 1), BODY))
    assert len(entrance.open) == entrance.counters.register_adoptions == is_adopted


def test_upkeep_beyond_its_limit_is_dropped_and_clients_are_still_served(monkeypatch):
    monkeypatch.setattr(open_steps, "UPKEEP_MAX", 1)
    entrance = Entrance()
    assert entrance.upkeep.clear_promise(b"first")
    assert not entrance.upkeep.evict(b"second", STAMP, lambda _: None)
    entrance.write(b"of a client")
    assert list(entrance.queues.by_key) == [b"first", b"of a client"]
    assert entrance.counters.register_upkeep_dropped == 1
