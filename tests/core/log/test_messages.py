"""Log messages arrive as they were sent, and a malformed one raises only `UnpackError`."""

import random
from contextlib import suppress
from typing import get_args

import msgpack
import pytest

from cluster.core.log.changes import CLEAR
from cluster.core.log.entries import LogEntry, Position
from cluster.core.log.messages import MARK, EntryJoiner, LogMessage, pieces_of
from cluster.core.log.packing import UnpackError
from cluster.core.messages.ordered import OrderedPart
from cluster.core.types import hash_of
from cluster.redis.core.ordered.chunking import PartJoiner, parts_of
from tests.redis.core.ordered.test_late_batches import INCR, CalmWorld, answers_to

CHUNKS = CLEAR, b"\xc1", *map(msgpack.packb, (1, [], {"k": b""}, {b"k": 1}, {b"k": None}))
ODD_VALUES = None, True, -1, 0, 1, 7, 1.5, "n1", b"", [], [0], [0, 0], [[0, 0]], {}, *CHUNKS


def part_with(data):
    return OrderedPart(16, hash_of(data), 0, 1, data)


def busy_world(on_log_message):
    """Run a world that sends every kind of log message, and pass each to a function first."""
    world = CalmWorld(names=("n1", "n2", "n3", "n4"), has_disks=True)

    def deliver(sender, receiver, part, real=world.deliver):
        if part.data.startswith(MARK):
            on_log_message(world, sender, receiver, part)
        real(sender, receiver, part)

    world.deliver = deliver
    for name in "n4", "n2", "n3":
        world.submit(name, [b"set", name.encode(), bytes(500)])
        world.run_for(0.3)
    world.lose_disk("n3")
    world.submit("n4", INCR)
    world.run_for(2.5)
    return world


@pytest.fixture(scope="module")
def parts():
    found = []
    world = busy_world(lambda *given: found.append(given[-1]))
    assert answers_to(world, "n1", INCR) == [2]
    return found


def test_each_kind_of_message_is_written_as_it_was_read(parts):
    messages = [PartJoiner().add("n1", part) for part in parts]
    assert {*map(type, messages)} == {*get_args(LogMessage)}
    assert [part for each in messages for part in parts_of(16, each)] == parts


def test_fields_of_later_releases_are_ignored(parts):
    for part in parts:
        longer = MARK + msgpack.packb([*msgpack.unpackb(part.data[1:]), {"new": 1.5}])
        assert PartJoiner().add("n1", part_with(longer)) == PartJoiner().add("n1", part)


def test_pieces_that_are_repeated_or_out_of_order_give_only_whole_entries():
    rng, joiner = random.Random(0), EntryJoiner()
    entries = [
        LogEntry(Position(1, at), Position(1, at + 1), at, [b"%d%d" % (at, x) for x in range(3)])
        for at in range(2)
    ]
    pieces = [*pieces_of(entries)]
    joined = [*joiner.joined(rng.choices(pieces, k=500))]
    assert joined
    assert all(each in entries for each in joined)
    assert [*joiner.joined(pieces)] == entries


def with_odd_item(rng, items):
    """Replace or remove one item of nested lists."""
    at = rng.randrange(len(items))
    if isinstance(items[at], list) and items[at] and rng.random() < 0.8:
        new = [with_odd_item(rng, items[at])]
    else:
        new = [rng.choice(ODD_VALUES)] if rng.random() < 0.9 else []
    return [*items[:at], *new, *items[at + 1 :]]


def malformed(rng, part):
    data, at = part.data, rng.randrange(1, len(part.data))
    if rng.random() < 0.8:
        return part_with(MARK + msgpack.packb(with_odd_item(rng, msgpack.unpackb(data[1:]))))
    return part_with(data[:at] + rng.choice([b"", rng.randbytes(1) + data[at + 1 :]]))


def test_a_malformed_message_raises_only_unpack_error(parts):
    rng, refused = random.Random(0), 0
    for part in rng.choices(parts, k=2000):
        try:
            PartJoiner().add("n1", malformed(rng, part))
        except UnpackError:
            refused += 1
    assert refused > 1000


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(10))
def test_no_malformed_message_crashes_an_owner(seed):
    """Malformed copies precede the real messages, so they meet an owner that expects them."""
    rng, refused = random.Random(seed), []

    def take(node, sender, part):
        refused.append(part)
        with suppress(UnpackError):
            node.on_part(sender, part)
            refused.pop()

    def deliver_malformed(world, sender, receiver, part):
        node = world.nodes[receiver]
        if len(refused) < 150 and rng.random() < 0.6:
            world.at(node, lambda: take(node, sender, malformed(rng, part)))

    busy_world(deliver_malformed)
    assert refused
