"""Log messages arrive as they were sent, and a malformed one crashes no owner."""

import random
from typing import get_args

import msgpack
import pytest

from cluster.core.log.entries import LogEntry, Position
from cluster.core.log.messages import MARK, EntryJoiner, LogMessage, message_in, pieces_of, written
from cluster.core.log.packing import UnpackError
from cluster.core.log.relays import DIRECT
from tests.core.log.kit.messages import all_messages, malformed, play_all_messages


@pytest.fixture(scope="module")
def encoded():
    return all_messages()


def test_each_kind_of_message_is_written_as_it_was_read(encoded):
    messages = [*map(message_in, encoded)]
    assert {*map(type, messages)} == {*get_args(LogMessage)}
    assert [*map(written, messages)] == encoded


def test_fields_of_later_releases_are_ignored(encoded):
    for data in encoded:
        longer = MARK + msgpack.packb([*msgpack.unpackb(data[1:]), {"new": 1.5}])
        assert message_in(longer) == message_in(data)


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


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(10))
def test_no_malformed_message_crashes_an_owner(seed):
    """Malformed copies precede the real messages, so they meet an owner that expects them."""
    rng, is_taken = random.Random(seed), []

    def take(node, sender, message):
        try:
            node.take(sender, message, DIRECT)
        except UnpackError:  # the leaves of a copy are checked only now
            is_taken[-1] = False

    def deliver_malformed(world, sender, receiver, data):
        if len(is_taken) >= 250 or rng.random() > 0.6:
            return
        try:
            message = message_in(malformed(rng, data))
        except ValueError, TypeError, IndexError:
            is_taken.append(False)
        else:
            is_taken.append(True)
            world.at(world.nodes[receiver], lambda: take(world.nodes[receiver], sender, message))

    play_all_messages(deliver_malformed)
    assert {*is_taken} == {True, False}
