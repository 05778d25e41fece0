"""When a client takes the readings of nodes for the time, and whose clock counts otherwise."""

import random

import pytest

from cluster.client.machine.core import ClientCore
from cluster.core.storage import record as rec
from cluster.core.types import COUNTER_BITS
from cluster.wire.client_messages import FrameHeader
from cluster.wire.handshake import PROTOCOL_VERSION, Welcome
from tests.client.kit.fakes import WALL_MS, stamp_at

HOUR_MS = 3_600_000
NODE = "n1:7946"


def connected(told_ms, reading_ms):
    """Return a client that has got, at second 0, a handshake and a frame with these times."""
    core = ClientCore([NODE], random.Random(1), 0.0)
    welcome = Welcome(PROTOCOL_VERSION, "default", "n1", 1, 256, 9, 9, None, wall_ms=told_ms)
    core.connected(NODE, welcome, 0.0)
    hear(core, reading_ms, 0.0)
    return core


def hear(core, reading_ms, now):
    core.received(NODE, FrameHeader(reading_ms << COUNTER_BITS, 0, 0), [], now)


def test_readings_that_keep_pace_are_the_time_and_those_that_stand_still_are_in_doubt():
    core = connected(WALL_MS, WALL_MS)
    hear(core, WALL_MS + 10_020, 10.0)
    assert not core.time.is_in_doubt()
    assert core.time.wall_ms(10.0) == WALL_MS + 10_020
    hear(core, WALL_MS + 10_020, 11.0)
    assert core.time.is_in_doubt()


def test_a_reading_that_was_too_high_for_a_moment_leaves_no_trace():
    core = connected(WALL_MS, WALL_MS + HOUR_MS)
    hear(core, WALL_MS + 1000, 1.0)
    assert core.time.wall_ms(1.0) == WALL_MS + 1000


def test_the_last_reading_counts_after_its_connection_has_ended():
    core = connected(WALL_MS, WALL_MS)
    core.disconnected(NODE, "closed", 0.0)
    assert core.time.wall_ms(0.0) == WALL_MS


def test_the_readings_of_a_release_that_tells_no_time_are_believed():
    assert not connected(0, WALL_MS).time.is_in_doubt()


@pytest.mark.parametrize(
    ("clocks_ms", "asked", "counts_ms"),
    [
        ([0], 1, 0),
        ([0], 3, None),
        ([0, -9000], 3, None),
        ([0, -9000, 10], 3, 10),
        ([0, -9000], 2, -9000),
        ([0, -9000, 9000], 3, -9000),
    ],
)
def test_the_clock_of_a_majority_counts_or_else_the_lowest(clocks_ms, asked, counts_ms):
    """`clocks_ms` are the answers so far of `asked` nodes. With None, they decide nothing yet."""
    time = connected(WALL_MS, WALL_MS + HOUR_MS).time
    assert time.told([WALL_MS + each for each in clocks_ms], asked, 0.0) == (counts_ms is not None)
    assert time.wall_ms(0.0) == WALL_MS + (HOUR_MS if counts_ms is None else counts_ms)


@pytest.mark.parametrize(("told_ms", "is_stale"), [(WALL_MS, True), (WALL_MS + HOUR_MS, False)])
def test_at_one_a_reading_that_is_ahead_does_not_explain_an_absent_key(told_ms, is_stale):
    session = connected(told_ms, WALL_MS + HOUR_MS).session
    session.read([b"k"], [rec.make(stamp_at(5), b"\x02value", WALL_MS + 60_000)])
    assert session.is_stale(session.mark_of(b"k"), None) == is_stale
