"""The judge of silence alone, with links that the tests ask and answer by hand."""

import random
from math import inf

import pytest

from cluster.client.machine.health import CLOSE_AFTER_S, LATE_MIN_S, HealthState, ResponseTimes
from cluster.client.machine.heartbeat import ASLEEP_S, HEARTBEAT_S
from cluster.client.machine.links import Links
from cluster.client.machine.output import Actions
from cluster.client.machine.probing import FORGOTTEN, SilenceJudge
from tests.client.kit.fakes import address_of
from tests.client.kit.world import cluster


class Judged:
    """A judge with two nodes that were heard at time 0."""

    def __init__(self):
        rng = random.Random(1)
        self.links = Links([address_of("n1"), address_of("n2")], rng)
        for link, node in zip(self.links.due(0.0), cluster("n1", "n2"), strict=True):
            self.links.welcomed(link, node.accept_handshake())
            link.heard_at = 0.0
        self.first, self.second = self.links.up.values()
        self.actions = Actions()
        self.closed = {}
        self.silence = SilenceJudge(self.links, ResponseTimes(), self.actions, rng, self._close)

    def _close(self, link, reason):
        self.links.withdraw(link)
        self.closed[link.node_id] = reason

    def ask_first(self):
        """Let the first node owe one answer since time 0."""
        self.first.unanswered_since = 0.0
        self.first.outstanding = 1
        self.silence.sent(self.first)


@pytest.fixture
def judged():
    return Judged()


def test_a_node_is_late_until_it_is_heard_and_the_others_are_probed(judged):
    silence = judged.silence
    judged.ask_first()
    assert judged.actions.wake_at == silence.due_at == LATE_MIN_S
    verdict = silence.judge(LATE_MIN_S, planned_at=LATE_MIN_S)
    assert list(verdict) == silence.awaited() == [judged.first]
    silence.probe_others(LATE_MIN_S)
    assert judged.actions.flushes == [judged.second.address]
    assert silence.heard(judged.first, 0.1), "it was late"
    assert silence.awaited() == []
    assert not silence.heard(judged.first, 0.2), "it is no longer late"


def test_a_busy_client_does_not_blame_the_node(judged):
    judged.ask_first()
    verdict = judged.silence.judge(0.5, planned_at=LATE_MIN_S)
    assert verdict == {}


def test_only_a_node_that_owes_an_answer_is_given_up(judged):
    judged.ask_first()
    assert judged.silence.judge(CLOSE_AFTER_S, CLOSE_AFTER_S) == {
        judged.first: HealthState.RESPONSIVE
    }
    assert judged.closed == {"n1": "no answer for 5 s"}


def test_an_idle_node_owes_an_answer_to_its_probe_only_if_it_has_a_ring(judged):
    judged.second.tells_ring = False
    judged.silence.plan_heartbeat(0.0)
    judged.silence.check_idle(HEARTBEAT_S)
    for address in judged.actions.flushes:
        judged.silence.probe_sent(judged.links.by_address[address], HEARTBEAT_S)
    assert judged.first.unanswered_since == HEARTBEAT_S
    assert judged.second.unanswered_since == inf, "it owes no answer"


def test_after_a_pause_all_idle_connections_are_replaced_together(judged):
    assert not judged.silence.close_if_forgotten(judged.first, ASLEEP_S - 1)
    assert judged.silence.close_if_forgotten(judged.first, ASLEEP_S)
    assert judged.closed == {"n1": FORGOTTEN, "n2": FORGOTTEN}


def test_silence_is_measured_from_the_last_progress(judged):
    judged.ask_first()
    for now in range(1, 20):
        judged.first.progress_at = now - 0.5
        verdict = judged.silence.judge(now, planned_at=now)
        assert (list(verdict), judged.first.health) == ([judged.first], HealthState.TRANSFERRING)
    while not judged.closed:
        now = judged.silence.due_at
        judged.silence.judge(now, planned_at=now)
    assert now == judged.first.progress_at + CLOSE_AFTER_S
