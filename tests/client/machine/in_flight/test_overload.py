"""A client with one call at a time adds no load to a cluster that is overloaded as a whole."""

import pytest

from cluster.client.machine.in_flight.overload import LAG_MAX_S, PAUSE_RATIOS
from cluster.client.machine.links import OVERLOAD_S
from cluster.core.messages.operations import FailureCode, Refused, Write
from cluster.core.values import Level
from cluster.errors import Overloaded
from cluster.wire.client_messages import RingRequest
from tests.client.kit.fakes import address_of
from tests.client.kit.world import World, cluster

PAUSE_MIN_S, PAUSE_MAX_S = (ratio * LAG_MAX_S for ratio in PAUSE_RATIOS)


class Busy(World):
    """Three nodes whose answers come when the test says so."""

    def __init__(self):
        super().__init__(cluster("n1", "n2", "n3"), [address_of("n1")])
        self.hold_replies = set(self.nodes)
        self.probes = 0
        flush = self.core.flush

        def counting(address, now):
            frame = flush(address, now)
            self.probes += frame is not None and type(frame.messages[0]) is RingRequest
            return frame

        self.core.flush = counting

    @property
    def writes(self):
        return sum(map(len, self.asked(Write).values()))

    def refuse_writes(self):
        def refusal(asked):
            if type(asked) is not Write:
                return NotImplemented
            return Refused(asked.request_id, FailureCode.OVERLOADED, "busy", 50)

        for node in self.nodes.values():
            node.script = refusal

    def serve_at_once(self):
        self.hold_replies = set()
        for node in self.nodes.values():
            node.script = None

    def write_slowly(self, *keys, timeout=2.0, took_s=1.1):
        writes = [self.set(key, timeout=timeout) for key in keys]
        self.advance(took_s)
        self.release()
        return writes[0]


def refused_beside_a_second_slow_node(timeout=2.0):
    world = Busy()
    assert world.write_slowly(b"a").done
    world.refuse_writes()
    write = world.write_slowly(b"b", timeout=timeout)
    world.serve_at_once()
    return world, write


@pytest.mark.parametrize("took_s", [0.1, 0.5, 1.5])
def test_only_the_first_slow_answers_cause_probes(took_s):
    world = Busy()
    for number in range(6):
        world.write_slowly(b"k%d" % number, took_s=took_s)
    world.probes = 0
    for number in range(6):
        assert world.write_slowly(b"k%d" % number, took_s=took_s).done
    assert (world.writes, world.probes) == (12, 0)


def test_a_refusal_that_came_too_late_spares_silent_nodes_the_probes_for_a_while():
    world = Busy()
    world.refuse_writes()
    world.write_slowly(b"a", took_s=2.1)
    world.probes = 0
    world.get(b"a")
    world.advance(1.5)
    assert world.probes == 0
    world.release()
    world.advance(OVERLOAD_S)
    world.set(b"a")
    world.advance(0.5)
    assert world.probes > 0


def test_a_refused_call_is_not_retried_and_ends_at_its_deadline():
    world, write = refused_beside_a_second_slow_node()
    world.advance(60, until=lambda: write.done)
    assert world.now == pytest.approx(write.deadline)
    assert type(write.outcomes[0]) is Overloaded
    assert world.writes == 2


def test_a_refused_call_with_enough_time_is_sent_again_after_the_pause():
    world, write = refused_beside_a_second_slow_node(timeout=10)
    refused_at = world.now
    world.advance(60, until=lambda: write.done)
    assert PAUSE_MIN_S <= world.now - refused_at <= PAUSE_MAX_S
    assert type(write.outcomes[0]) is bytes


def test_calls_in_a_pause_are_sent_after_it_or_not_at_all():
    world, _ = refused_beside_a_second_slow_node()
    hasty, patient = world.set(b"c", timeout=1), world.set(b"d", timeout=10)
    world.advance(PAUSE_MIN_S - 0.01)
    assert type(hasty.outcomes[0]) is Overloaded
    assert "nothing was sent" in str(hasty.outcomes[0])
    assert hasty.outcomes[0].retry_after_s >= PAUSE_MIN_S - 1
    assert (hasty.done, patient.done, world.writes) == (True, False, 2)
    world.advance(PAUSE_MAX_S)
    assert type(patient.outcomes[0]) is bytes
    assert world.set(b"e").done


def test_one_overloaded_node_causes_no_pause():
    world = Busy()
    world.refuse_writes()
    world.hold_replies = {world.core._router.one(b"a", Level.QUORUM).address}
    write = world.write_slowly(b"a")
    world.serve_at_once()
    world.advance(0.2)
    assert type(write.outcomes[0]) is bytes


def test_a_client_with_several_calls_does_not_pause():
    world = Busy()
    world.write_slowly(b"a")
    world.refuse_writes()
    write = world.write_slowly(b"b", b"c")
    world.serve_at_once()
    world.advance(0.2)
    assert type(write.outcomes[0]) is bytes


@pytest.mark.parametrize("is_own", [False, True])
def test_the_own_client_of_a_node_does_not_pause(is_own):
    world = Busy()
    if is_own:
        world.core.follow(frozenset(), {}, world.now)
    assert world.write_slowly(b"a").done
    world.refuse_writes()
    world.write_slowly(b"b")
    world.serve_at_once()
    write = world.set(b"c", timeout=2.0)
    world.advance(0.2)
    assert write.done is is_own
