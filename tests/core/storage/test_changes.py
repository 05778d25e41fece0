"""Invalidations: for which keys, and to which clients."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.core.messages.invalidations import CHANGE_BYTES, HASH_BYTES
from cluster.core.reserved_keys import PREFIX
from cluster.core.storage import record as rec
from cluster.core.storage.changes import WAITING_MAX, KeyChanges
from cluster.core.storage.clock import ballot
from cluster.core.storage.table import RecordTable
from cluster.core.types import hash_of, partition_of, partition_shift

PARTITIONS = 16
SHIFT = partition_shift(PARTITIONS)
KEYS = [b"key%d" % number for number in range(40)]
ALL_PARTITIONS = b"\xff\xff"


def stamp(number):
    return number.to_bytes(8, "big") + bytes(8)


def plain(number):
    return rec.make(stamp(number), b"\x01v")


def take_invalidations(changes):
    """Return the due messages by client: the message number, and the stamps by key hash."""
    return {client: (number, _read(data)) for client, number, data in changes.take()}


def _read(data):
    rows = [data[at : at + CHANGE_BYTES] for at in range(0, len(data), CHANGE_BYTES)]
    return {int.from_bytes(row[:HASH_BYTES], "big"): row[HASH_BYTES:] for row in rows}


def bits(partitions):
    return sum(1 << each for each in set(partitions)).to_bytes(PARTITIONS // 8, "little")


def test_a_follower_gets_invalidations_only_for_its_partitions():
    changes = KeyChanges(PARTITIONS)
    mine = {partition_of(KEYS[0], SHIFT), partition_of(KEYS[1], SHIFT)}
    changes.follow("a", bits(mine))
    changes.follow("b", ALL_PARTITIONS)
    changes.note(KEYS, [plain(number) for number in range(1, 41)])
    changes.note(KEYS[:1], [plain(5)])
    changes.note(KEYS[:1], [plain(3)])
    everything = {hash_of(key): stamp(at) for at, key in enumerate(KEYS, 1)}
    everything[hash_of(KEYS[0])] = stamp(5)
    own = {hashed: each for hashed, each in everything.items() if hashed >> SHIFT in mine}
    assert take_invalidations(changes) == {"a": (1, own), "b": (1, everything)}
    assert take_invalidations(changes) == {}
    changes.note(KEYS[:1], [plain(6)])
    assert take_invalidations(changes)["a"] == (2, {hash_of(KEYS[0]): stamp(6)})


def test_no_invalidations_are_sent_or_queued_after_all_followers_leave():
    changes = KeyChanges(PARTITIONS)
    changes.follow("a", ALL_PARTITIONS)
    changes.follow("b", ALL_PARTITIONS)
    changes.leave("a")
    changes.follow("b", b"")
    assert len(changes) == 0
    assert take_invalidations(changes) == {}
    changes.note(KEYS, [plain(1)] * 40)
    assert not changes._waiting


def test_a_value_is_known_by_the_stamp_that_it_came_with():
    changes = KeyChanges(PARTITIONS)
    changes.follow("a", ALL_PARTITIONS)
    changes.note(KEYS[:1], [rec.rewritten_as(plain(7), ballot(9, 1))])
    assert take_invalidations(changes) == {"a": (1, {hash_of(KEYS[0]): stamp(7)})}


def test_more_than_there_is_room_for_shows_as_a_gap():
    """Messages are numbered from 1.

    A skipped number tells the client that it has missed changes.
    """
    changes = KeyChanges(PARTITIONS)
    changes.follow("a", ALL_PARTITIONS)
    keys = [b"%d" % number for number in range(WAITING_MAX + 50)]
    changes.note(keys, [plain(1)] * len(keys))
    number, stamps = take_invalidations(changes)["a"]
    assert (number, len(stamps)) == (2, WAITING_MAX)
    changes.note(keys[:1], [plain(1)])
    assert take_invalidations(changes)["a"][0] == 3


def test_a_follower_that_leaves_during_a_round_of_invalidations_gets_none():
    changes = KeyChanges(PARTITIONS)
    for client in "abc":
        changes.follow(client, ALL_PARTITIONS)
    changes.note(KEYS, [plain(1)] * 40)
    telling = changes.take()
    assert next(telling)[0] == "a"
    changes.leave("b")
    changes.leave("c")
    changes.follow("c", ALL_PARTITIONS)
    assert list(telling) == []
    changes.note(KEYS, [plain(2)] * 40)
    assert {client: number for client, (number, _) in take_invalidations(changes).items()} == {
        "a": 2,
        "c": 1,
    }


@pytest.mark.slow
@given(st.lists(st.tuples(st.sampled_from(KEYS), st.integers(1, 9)), max_size=30))
def test_a_table_tells_all_that_it_takes(writes):
    table = RecordTable(PARTITIONS)
    table.apply(KEYS[0], plain(1))
    table.changes = KeyChanges(PARTITIONS)
    table.changes.follow("a", ALL_PARTITIONS)
    for key, number in writes:
        table.apply(key, plain(number))
    newest = {hash_of(key): stamp(number) for key, number in sorted(writes)}
    _, found = take_invalidations(table.changes).get("a", (0, {}))
    assert found == newest


def test_reserved_keys_are_not_told():
    changes = KeyChanges(PARTITIONS)
    changes.follow("client", ALL_PARTITIONS)
    changes.note([PREFIX + b"page", KEYS[0]], [plain(1), plain(2)])
    assert take_invalidations(changes) == {"client": (1, {hash_of(KEYS[0]): stamp(2)})}
