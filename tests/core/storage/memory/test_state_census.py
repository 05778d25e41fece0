"""Naming the keys that hold most of the state."""

import pytest

from cluster.core.messages.operations import Purpose
from cluster.core.storage import record as rec
from cluster.core.storage.clock import ballot, stamp
from cluster.core.storage.memory.state_census import StateGroup, largest_group
from cluster.core.storage.protection import marked
from cluster.core.storage.table import RecordTable


def table_of(*groups):
    """Return a table with cached pages, and for each (pattern, count, size, purpose) such keys."""
    table = RecordTable(16)
    for number in range(500):
        table.apply(b"page:%d" % number, rec.make(stamp(1, 1), b"\x01" + bytes(900)))
    for pattern, count, size, purpose in groups:
        value = marked(rec.make(ballot(2, 1), b"\x01" + bytes(size)), purpose)
        for number in range(count):
            table.apply(pattern % number, rec.rewritten_as(value, ballot(2, 1)))
    return table


@pytest.mark.parametrize(
    ("pattern", "purpose", "name"),
    [
        (b"seen:%d", Purpose.STATE, "keys that begin with 'seen:'"),
        (b":1:hooks:%d:done", Purpose.STATE, "keys that begin with ':1:hooks:'"),
        (b"event-%d", Purpose.STATE, "keys that begin with 'event-'"),
        (b"%d", Purpose.STATE, "keys of Python or HTTP clients"),
        (b"seen:%d", Purpose.REDIS_STATE, "Redis database 0, in keys that begin with 'seen:'"),
        (b"redis-db12:%d", Purpose.REDIS_STATE, "Redis database 12"),
        (b"redis-db1:a:%d", Purpose.REDIS_STATE, "Redis database 1, in keys that begin with 'a:'"),
    ],
)
def test_the_keys_with_the_most_bytes_are_named(pattern, purpose, name):
    table = table_of((pattern, 40, 2_000, purpose), (b"counter:%d", 100, 1, Purpose.STATE))
    assert largest_group(table).name == name


def test_cache_is_not_named():
    assert largest_group(table_of((b"loaded:%d", 40, 1, Purpose.CACHE))) is None


def test_a_writer_that_may_be_limited_to_some_keys_sees_only_a_prefix_of_its_own():
    group = StateGroup(1, b"redis-db1:shop:seen:")
    assert group.as_known_from(b"redis-db1:shop:seen:7") == group
    assert group.as_known_from(b"redis-db1:blog:7").name == "Redis database 1"
