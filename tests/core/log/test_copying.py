"""A copy ends without free memory if the link is faster than the writes, and it keeps little."""

import random
from heapq import heappush

import attrs
import pytest
from msgpack import packb

from cluster.core.log.changes import CLEAR, apply_chunk
from cluster.core.log.copying import OutgoingCopy
from cluster.core.log.entries import START, Image, LogEntry, Position
from cluster.core.log.messages import LogAppend, LogCopy, LogStatus, pieces_of
from cluster.core.log.relays import DIRECT
from cluster.core.log.table import RowTable
from tests.core.log.kit.checker import check
from tests.core.log.kit.toy_world import LIMITS, led_by_n1

ROWS, VALUE = 120, bytes(1900)
LINK_BYTES_S = 20_000


def full_world():
    """Return a world whose nodes have no free memory, and in which n3 has a slow link."""
    world = led_by_n1(limits=attrs.evolve(LIMITS, part_bytes=8_000, entries_bytes=40_000))
    world.growth_bytes = 0
    for number in range(ROWS):
        world.write(b"q%04d" % number, VALUE)
    free_at = 0.0

    def later(function, *arguments, real=world.later):
        nonlocal free_at
        if function != world.deliver or arguments[1] != "n3":
            return real(function, *arguments)
        free_at = (
            max(free_at, world.now)
            + len(getattr(arguments[2], "message", arguments[2])) / LINK_BYTES_S
        )
        return heappush(world.events, (free_at, next(world.order), function, arguments))

    world.later = later
    world.log_events.clear()
    world.lose_disk("n3")
    return world


def use_queue(world, number):
    world.write(b"q%04d" % number, None)
    world.write(b"q%04d" % (number + ROWS), VALUE)


def overwrite(world, number):
    world.write(b"q%04d" % (number * 7 % ROWS), bytes([number % 256]) * len(VALUE))


@pytest.mark.slow
@pytest.mark.parametrize("write", [use_queue, overwrite])
def test_one_copy_suffices_if_the_writes_take_three_quarters_of_the_link(write):
    world = full_world()
    began, number = world.now, 0
    while not world.is_caught_up("n3"):
        assert world.now < began + 6 * ROWS * len(VALUE) / LINK_BYTES_S
        write(world, number)
        number += 1
        world.run_for(max(0, began + number * len(VALUE) / (0.75 * LINK_BYTES_S) - world.now))
        assert world.replica("n1").log.entries_bytes < 45_000
    assert world.log_events["COPYING"] == 1
    world.run_for(10)
    check(world)


def test_the_leader_keeps_no_entries_from_before_the_present_stage():
    world = full_world()
    world.growth_bytes = 1 << 30
    for number in range(40):
        overwrite(world, number)
        world.run_for(0.25)
    assert world.nodes["n1"].replication.followers["n3"].copy
    assert world.replica("n1").log.entries_bytes < 20_000


def test_a_stalled_receiver_is_not_full_for_its_leader_which_drops_the_copy():
    world = full_world()
    world.full.add("n3")
    replication = world.nodes["n1"].replication
    world.run_until(lambda: world.replica("n3")._copied[1] > 1)
    assert not replication.is_full
    world.still_until["n3"] = world.now + 60
    for number in range(30):
        overwrite(world, number)
    assert replication.followers["n3"].copy is None


def test_a_large_entry_raises_the_backlog_only_while_it_is_kept():
    world = full_world()
    world.run_until(lambda: world.replica("n3")._copied[1] > 1)
    world.still_until["n3"] = world.now + 60
    world.write(b"large", bytes(50_000))
    assert world.replica("n1").log.entries_bytes > 50_000
    for number in range(40):
        overwrite(world, number)
    assert world.replica("n1").log.entries_bytes <= 40_000


def test_an_owner_that_halts_while_it_is_full_stops_counting():
    world = led_by_n1()
    world.full.add("n3")
    world.run_for(3)
    assert world.nodes["n1"].replication.is_full
    world.is_lost = lambda sender, *_: sender == "n3"  # its link stays up
    world.run_for(3)
    assert not world.nodes["n1"].replication.is_full


@pytest.mark.parametrize("is_full", [False, True])
def test_only_a_full_follower_applies_a_small_entry_at_once(is_full):
    world = led_by_n1()
    world.full.update(["n3"] * is_full)
    replica = world.replica("n3")
    term, index = last = replica.log.last
    entry = LogEntry(last, Position(term, index + 1), index, [packb({b"a": None})])
    members, pieces = replica.members, [*pieces_of([entry])]
    append = LogAppend(term, replica.log.origin, 999, last, index + 1, 0, members, 0, pieces)
    replica.on_append("n1", append, DIRECT)
    assert (b"a" not in world.rows("n3")) is is_full


def test_an_owner_of_the_last_release_gets_one_image_without_changes(monkeypatch):
    world = led_by_n1()
    world.fill()

    def old_status(*fields, **_later_fields):
        return LogStatus(*fields)

    monkeypatch.setattr("cluster.core.log.replica.LogStatus", old_status)
    world.lose_disk("n3")
    world.sent.clear()
    for number in range(15):
        world.write(b"a", b"%d" % number)
    world.run_for(5)
    parts = [each for _, _, each in world.sent if isinstance(each, LogCopy)]
    assert len({each.position for each in parts}) == 1
    assert not any(each.changes for each in parts)
    check(world)


@pytest.mark.parametrize(("room_bytes", "keeps_rows"), [(1, True), (0, False)])
def test_a_member_keeps_its_rows_beside_a_copy_only_if_it_has_room(room_bytes, keeps_rows):
    world = led_by_n1()
    replica = world.replica("n2")
    world.run_for(3)
    world.room_bytes = room_bytes
    term, origin = replica.promised, replica.log.origin
    part = LogCopy(term, origin, 999, replica.life, 999, 0, True, replica.log.last, [], [], False)
    world.inject("n1", "n2", part)
    assert bool(world.rows("n2")) is keeps_rows


@pytest.mark.parametrize("seed", range(5))
def test_the_stages_add_up_to_the_last_image(seed):
    rng, table, received = random.Random(seed), RowTable(), RowTable()
    copy, position, is_done = OutgoingCopy(2_000), START, False

    def key():
        return b"%03d" % rng.randrange(1000)

    table.change({key(): rng.randbytes(100) for _ in range(1000)})
    while not is_done:
        chunks = [packb({key(): rng.choice([None, rng.randbytes(50)]) for _ in range(30)})]
        chunks += rng.choices([[], [packb(sorted([key(), key()]))], [CLEAR]], [50, 5, 1])[0]
        for chunk in chunks:
            apply_chunk(table, chunk)
        entry = LogEntry(position, position := Position(1, position.index + 1), 0, chunks)
        copy.begin_stage(Image(1, position, table.copy()), [entry], 4_000)
        while content := copy.take():
            for chunk in content.changes:
                apply_chunk(received, chunk)
            for leaf in content.leaves:
                received.add_leaf(leaf)
            is_done = content.is_last
    assert position.index > 1
    assert (received.row_count, received.digest) == (table.row_count, table.digest)
