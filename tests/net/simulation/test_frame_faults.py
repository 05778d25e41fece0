"""The effect of the active faults on a frame."""

import random

import pytest

from cluster.core.messages.operations import ReplicaRead, ReplicaWrite
from cluster.errors import ProtocolError
from cluster.net.simulation.fault_rules import CLEAR, FaultTable
from cluster.net.simulation.frame_faults import Arrival, FaultedFrame, apply_faults, delay_of
from cluster.wire.client_messages import FrameHeader, RingRequest
from cluster.wire.codec import Codec
from cluster.wire.dissect import message_names
from cluster.wire.formats.frame_compression import FrameCompressor

HEADER = FrameHeader(5, 6, 7)
FIRST, READ, SECOND = (
    ReplicaWrite(1, 1.0, [b"k"], [b"record" * 9], [1]),
    ReplicaRead(2, 1.0, [b"k"], [], [2]),
    ReplicaWrite(3, 1.0, [b"l"], [b"record" * 9], [3]),
)


class NoDraws(random.Random):
    """A random source that must not be used."""

    def random(self):
        raise AssertionError("drawn")

    getrandbits = random


def frame_of(*messages, codec="msgpack"):
    return Codec(codec).encode(HEADER, messages, 0.0)


def effects_on(fate):
    return tuple(word for word, *_ in fate.hits)


def late_s(part):
    return sum(seconds for _, seconds in part.delays)


def path(table):
    return table.path("a", "b")


def fates_of(add_faults, frame, rng=None, count=1):
    """Return the fates of a frame that is sent `count` times from a to b under these faults.

    A fate has the `parts` that arrive, and the `lost` ones, each with its reason.
    """
    table = FaultTable()
    add_faults(table)
    rng = rng or random.Random(1)
    return [apply_faults(path(table), frame, rng) for _ in range(count)]


def test_without_faults_nothing_happens_and_nothing_is_drawn():
    assert apply_faults(CLEAR, b"x", NoDraws()) == FaultedFrame((Arrival(b"x"),), ())


def test_a_cut_loses_without_drawing():
    (fate,) = fates_of(lambda table: table.cut("a", "b"), b"x", NoDraws())
    assert fate == FaultedFrame((), ((b"x", "cut"),))


@pytest.mark.parametrize(("rate", "low", "high"), [(0, 0, 0), (0.3, 240, 360), (1, 1000, 1000)])
def test_drops(rate, low, high):
    fates = fates_of(lambda table: table.drop("a", "b", rate), b"x", count=1000)
    lost = [fate for fate in fates if not fate.parts]
    assert low <= len(lost) <= high
    assert all(fate == FaultedFrame((), ((b"x", "dropped"),)) for fate in lost)


def test_drops_add_up():
    def add_faults(table):
        table.drop("a", "b", 0.5)
        table.drop("a", "b", 0.5)

    fates = fates_of(add_faults, b"x", count=1000)
    assert 700 <= sum(not fate.parts for fate in fates) <= 800


def test_delays_add_up_and_keep_the_order():
    def add_faults(table):
        table.delay("a", "b", 1, 2)
        table.delay("a", "b", 10, 10)

    for fate in fates_of(add_faults, b"x", count=50):
        (part,) = fate.parts
        assert 11 <= late_s(part) <= 12
        assert part.in_order
        assert effects_on(fate) == ("delayed", "delayed")


@pytest.mark.parametrize("distribution", ["uniform", "exponential", "pareto"])
def test_the_distributions_lie_as_promised(distribution):
    """In those with a long tail, about one delay in a hundred is above the upper value of 3 s."""
    rule = FaultTable().delay("a", "b", 1, 3, distribution=distribution).rule
    rng = random.Random(1)
    drawn = sorted(delay_of(rule, rng) for _ in range(20_000))
    assert drawn[0] >= 1
    assert drawn[-1] <= (3 if distribution == "uniform" else 21)
    late = sum(delay_s > 3 for delay_s in drawn)
    assert late == 0 if distribution == "uniform" else 150 < late < 250
    median = {"uniform": 2.0, "exponential": 1.30, "pareto": 1.057}[distribution]
    assert drawn[10_000] == pytest.approx(median, abs=0.03)


def test_duplicates_follow_each_other():
    (fate,) = fates_of(lambda table: table.duplicate("a", "b", 1), b"x")
    assert fate == FaultedFrame((Arrival(b"x"), Arrival(b"x")), ())


def test_reordered_frames_are_late_and_overtaken():
    for fate in fates_of(lambda table: table.reorder("a", "b", 1, 0.5), b"x", count=50):
        (part,) = fate.parts
        assert not part.in_order
        assert 0 <= late_s(part) <= 0.5


def test_of_a_pair_each_is_reordered_by_itself():
    def add_faults(table):
        table.duplicate("a", "b", 1)
        table.reorder("a", "b", 0.5, 1)

    orders = {
        tuple(part.in_order for part in fate.parts) for fate in fates_of(add_faults, b"x", count=50)
    }
    assert orders == {(True, True), (True, False), (False, True), (False, False)}


@pytest.mark.parametrize("name", ["msgpack", "json"])
def test_damage_is_always_noticed(name):
    frame = frame_of(FIRST, READ, codec=name)
    damaged = fates_of(lambda table: table.corrupt("a", "b", 1), frame, count=500)
    for fate in damaged:
        (part,) = fate.parts
        assert effects_on(fate) == ("corrupted",)
        with pytest.raises(ProtocolError):
            Codec(name).decode(part.frame, 0.0)
    assert len({fate.parts[0].frame for fate in damaged}) > 100
    assert fates_of(lambda table: table.corrupt("a", "b", 1), b"")[0].parts[0].frame


@pytest.mark.slow
@pytest.mark.parametrize("name", ["msgpack", "json"])
def test_frames_that_two_rules_damage_never_arrive_with_other_content(name):
    # Seed 961458 of the swarm: the second rule restored the first byte, but not the flipped bits.
    def add_faults(table):
        table.corrupt("a", "b", 1)
        table.corrupt("a", "b", 1)

    frame = frame_of(FIRST, READ, codec=name)
    refused = 0
    for fate in fates_of(add_faults, frame, count=3000):
        try:
            content = Codec(name).decode(fate.parts[0].frame, 0.0)
        except ProtocolError:
            refused += 1
        else:  # bytes were added, and then cut off
            assert content == Codec(name).decode(frame, 0.0)
    assert refused > 2900


@pytest.mark.parametrize("name", ["msgpack", "json"])
def test_one_type_of_message_is_dropped_and_the_rest_travels_on(name):
    frame = frame_of(FIRST, READ, SECOND, codec=name)
    (fate,) = fates_of(lambda table: table.drop("a", "b", 1, message="ReplicaWrite"), frame)
    (part,) = fate.parts
    assert Codec(name).decode(part.frame, 0.0).messages == [READ]
    assert Codec(name).decode(part.frame, 0.0).header == HEADER
    assert [message_names(lost) for lost, _ in fate.lost] == [("ReplicaWrite",)] * 2
    assert {why for _, why in fate.lost} == {"dropped ReplicaWrite"}
    assert effects_on(fate) == ("lost", "lost")


def test_packed_frames_suffer_as_others_do():
    large = ReplicaWrite(4, 1.0, [b"m"], [b"text " * 1000], [4])
    whole, packer = frame_of(FIRST, READ, large), FrameCompressor(1 << 20)
    frame = packer.compress(whole)
    assert len(frame) < len(whole)
    (fate,) = fates_of(lambda table: table.drop("a", "b", 1, message="ReplicaRead"), frame)
    assert [message_names(part.frame) for part in fate.parts] == [("ReplicaWrite",) * 2]
    assert Codec().decode(fate.parts[0].frame, 0.0).messages == [FIRST, large]
    (fate,) = fates_of(lambda table: table.drop("a", "b", 1, message="Write"), frame)
    assert fate.parts == (Arrival(frame),)
    for fate in fates_of(lambda table: table.corrupt("a", "b", 1), frame, count=300):
        with pytest.raises(ProtocolError):
            Codec().decode(packer.decompress(fate.parts[0].frame), 0.0)


def test_a_frame_of_nothing_else_is_lost_whole():
    frame = frame_of(FIRST)
    (fate,) = fates_of(lambda table: table.drop("a", "b", 1, message="ReplicaWrite"), frame)
    assert fate.parts == ()
    assert [lost for lost, _ in fate.lost] == [frame]


def test_frames_without_that_message_and_no_frames_are_left_alone():
    for frame in (frame_of(READ), frame_of(RingRequest()), b"garbage", b""):
        (fate,) = fates_of(
            lambda table: table.drop("a", "b", 1, message="ReplicaWrite"), frame, NoDraws()
        )
        assert fate == FaultedFrame((Arrival(frame),), ())


def test_delayed_messages_travel_alone_and_are_overtaken():
    frame = frame_of(FIRST, READ, SECOND)
    (fate,) = fates_of(lambda table: table.delay("a", "b", 1, 2, message="ReplicaWrite"), frame)
    rest, *late = fate.parts
    assert rest == Arrival(frame_of(READ))
    assert [part.frame for part in late] == [frame_of(FIRST), frame_of(SECOND)]
    assert all(1 <= late_s(part) <= 2 and not part.in_order for part in late)


def test_messages_are_doubled_and_reordered_by_type():
    frame = frame_of(FIRST, READ)
    (fate,) = fates_of(lambda table: table.duplicate("a", "b", 1, message="ReplicaRead"), frame)
    assert [part.frame for part in fate.parts] == [frame_of(FIRST), *[frame_of(READ)] * 2]
    (fate,) = fates_of(lambda table: table.reorder("a", "b", 1, 1, message="ReplicaRead"), frame)
    assert [part.in_order for part in fate.parts] == [True, False]


def test_rules_of_both_sorts_add_up():
    def add_faults(table):
        table.delay("a", "b", 1, 1)
        table.delay("a", "b", 5, 5, message="ReplicaRead")

    (fate,) = fates_of(add_faults, frame_of(FIRST, READ))
    assert [late_s(part) for part in fate.parts] == [1, 6]
