"""The queues, the open steps and the ballots of a proposer, each by itself."""

import pytest

from cluster.core.messages.operations import FailureCode
from cluster.core.replicator.common.batch_time import BatchTime
from cluster.core.replicator.common.counters import Counters
from cluster.core.replicator.common.request import SET, PendingRequest, RequestStage
from cluster.core.replicator.common.settings import Settings
from cluster.core.replicator.paxos import open_steps, seal_limit
from cluster.core.replicator.paxos.acceptor import STRIDE
from cluster.core.replicator.paxos.atomic import Act, AtomicStep
from cluster.core.replicator.paxos.ballots import Ballots
from cluster.core.replicator.paxos.follow_ups import StepDone
from cluster.core.replicator.paxos.key_queues import KeyPhase, KeyQueues
from cluster.core.replicator.paxos.open_steps import OpenSteps
from cluster.core.replicator.paxos.proposal import Proposal
from cluster.core.storage import record as rec
from cluster.core.storage.clock import HybridClock
from cluster.core.types import SUCCESSOR_MAX_MS, Level

BODY = b"\x01value"


def steps_on(*keys, deadline=1.0):
    request = PendingRequest(
        SET, 0, 1, Level.LINEARIZABLE, deadline, 0.0, list(keys), RequestStage.PROPOSING
    )
    return [AtomicStep(request, index, Act.SET, BODY) for index in range(len(keys))]


def queues_with(*keys):
    queues = KeyQueues()
    for step in steps_on(*keys):
        queues.add(step)
    return queues


def begin(queues, key, *, needs_place=False):
    proposal = Proposal(key, ("n1",), 1, queues.take_steps(key, needs_place=needs_place))
    queues.begin(proposal)
    return proposal


def test_steps_that_find_no_room_in_a_proposal_share_the_next():
    queues = queues_with(*[b"a"] * (STRIDE + 1))
    first = begin(queues, b"a")
    queues.add(*steps_on(b"a"))
    assert not queues.next_keys()
    queues.end(first)
    second = begin(queues, b"a")
    assert (len(first.steps), len(second.steps)) == (STRIDE, 2)
    queues.end(second)
    assert not queues.by_key


def test_a_pause_does_not_outlast_its_proposal():
    queues = queues_with(b"a", b"b")
    ended = begin(queues, b"a")
    kept = begin(queues, b"b")
    queues.pause(ended, 1.0, 0.5)
    queues.pause(kept, 1.0, 0.5)
    queues.add(*steps_on(b"a"))
    queues.end(ended)
    begin(queues, b"a")
    assert not list(queues.resume_due(1.4))
    assert queues.is_paused(kept)
    assert list(queues.resume_due(1.5)) == [(kept, 1.0)]
    assert not queues.is_paused(kept)


def test_a_place_for_a_seal_goes_to_the_oldest_key_that_still_needs_it(monkeypatch):
    monkeypatch.setattr(seal_limit, "SEALING_MAX", 1)
    waiting = (b"written", b"timed out", b"oldest", b"youngest")
    queues = queues_with(b"holder", *waiting)
    holder = begin(queues, b"holder", needs_place=True)
    for key in waiting:
        assert not queues.take_steps(key, needs_place=True)
    queues.add(*steps_on(b"written"))
    begin(queues, b"written")
    queues.waiting(b"timed out")[0].open = False
    queues.end(holder)
    assert not queues.take_steps(b"timed out", needs_place=True)
    assert queues.next_keys() == [b"oldest"]
    assert queues.by_key[b"youngest"].phase is KeyPhase.AWAITS_PLACE


def test_the_end_of_each_step_is_reported_and_only_open_steps_become_overdue():
    agenda = []
    steps = OpenSteps(agenda)
    first, last = steps_on(b"a", b"b")
    steps.open([first, last])
    steps.open(steps_on(b"c", deadline=2.0))
    assert first.request.open_parts == 2
    steps.close(first)
    assert agenda == [StepDone(first.request)]
    assert list(steps.take_overdue(1.0)) == [last]
    steps.close(last)
    assert agenda == [StepDone(first.request)] * 2
    assert steps.next_deadline() == 2.0


@pytest.mark.parametrize(
    ("code", "written"), [(FailureCode.TIMEOUT, None), (FailureCode.UNAVAILABLE, b"")]
)
def test_failed_upkeep_is_reported_and_makes_room(monkeypatch, code, written):
    """The callback gets None if the outcome is unknown, and an empty stamp if nothing was done."""
    monkeypatch.setattr(open_steps, "UPKEEP_MAX", 1)
    told = []
    steps = OpenSteps([])
    (step,) = steps_on(b"a")
    steps.open_upkeep(step, told.append)
    assert not steps.has_room_for_upkeep
    step.request.fail((0,), code, "too late")
    steps.close(step)
    assert told == [written]
    assert steps.has_room_for_upkeep


@pytest.mark.parametrize("event", ["use", "prepare", "ring", "time"])
def test_a_successor_ballot_ends(event):
    def proposal():
        return Proposal(b"a", ("n1",), 1, steps_on(b"a"))

    settings = Settings(node_id="n1", boot=1)
    time = BatchTime(wall_ms=1_000_000)
    ballots = Ballots(settings, time, HybridClock(500), Counters())
    chosen = proposal()
    ballots.prepare(chosen)
    ballots.note_chosen(chosen)
    held = rec.make(chosen.ballot, BODY, 0)
    match event:
        case "use":
            assert ballots.try_successor(proposal(), held)
        case "prepare":
            ballots.prepare(proposal())
        case "ring":
            ballots.ring_changed()
        case "time":
            time.wall_ms += SUCCESSOR_MAX_MS + 1
    assert not ballots.try_successor(proposal(), held)
