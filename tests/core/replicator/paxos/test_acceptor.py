"""The acceptor keeps its promises, also those that it has forgotten or that other owners hold.

`prepare` and `promise_and_record` return the ballot that was promised so far and the held record.
`accept` takes a key, a record and its ancestry, and returns the ballot that blocks the record.
"""

import pytest

from cluster.core.replicator.paxos.acceptor import (
    NOTHING,
    STRIDE,
    Acceptor,
    InvalidPromiseError,
    check_promise,
    successor,
)
from cluster.core.storage import record as rec
from cluster.core.storage.clock import ballot, stamp
from cluster.core.storage.memory.evicting_table import EvictingTable
from cluster.core.storage.memory.popularity import Popularity
from cluster.core.storage.promises import Promises
from cluster.core.storage.table import RecordTable
from cluster.core.types import hash_of, partition_of

ACCEPTED = NOTHING
NO_ANCESTRY = b""
KEY, PARTITIONS = b"key", 256
ORDINARY = rec.make(stamp(1 << 40, 1), b"\x01old")


def ballot_at(reading, boot=1):
    return ballot(reading * STRIDE, boot)


def record_at(reading, boot=1, value=b"v"):
    return rec.make(ballot_at(reading, boot), b"\x01" + value)


@pytest.fixture
def table():
    return RecordTable(PARTITIONS)


@pytest.fixture
def promises(table):
    return Promises(table)


@pytest.fixture
def acceptor(table, promises):
    return Acceptor(table, promises)


def test_a_promise_is_reported_and_refuses_lower_ballots(acceptor, table):
    table.apply(KEY, ORDINARY)
    assert acceptor.prepare(KEY, ballot_at(5)) == (NOTHING, ORDINARY)
    assert acceptor.prepare(KEY, ballot_at(4, 2)) == (ballot_at(5), ORDINARY)
    assert acceptor.accept(KEY, record_at(4, 2), NO_ANCESTRY) == ballot_at(5)
    assert acceptor.promise_and_record(KEY) == (ballot_at(5), ORDINARY)
    assert acceptor.accept(KEY, record_at(5), NO_ANCESTRY) == ACCEPTED
    assert acceptor.promise_and_record(KEY) == (NOTHING, record_at(5))
    assert acceptor.promises == 0, "what is accepted takes the place of the promise"


def test_of_a_key_that_was_evicted_it_is_told_that_it_is_over():
    table = EvictingTable(Popularity(1 << 10), PARTITIONS)
    acceptor = Acceptor(table, Promises(table))
    table.watermarks.raise_for(KEY, ORDINARY)
    assert acceptor.prepare(KEY, ballot_at(1 << 40)) == (NOTHING, table.watermarks.marker_for(KEY))
    assert acceptor.promise_and_record(KEY)[1] == table.watermarks.marker_for(KEY)


def test_the_ancestry_of_a_replica_comes_with_the_accept(acceptor, table):
    table.apply(KEY, record_at(5))
    assert acceptor.ancestry_of(KEY, record_at(5)) == NO_ANCESTRY
    assert acceptor.accept(KEY, record_at(5), bytes(16)) == ACCEPTED
    assert acceptor.ancestry_of(KEY, record_at(5)) == bytes(16)


def test_a_message_that_comes_again_changes_nothing(acceptor):
    assert acceptor.prepare(KEY, ballot_at(5)) == (NOTHING, NOTHING)
    assert acceptor.prepare(KEY, ballot_at(5)) == (ballot_at(5), NOTHING)
    assert acceptor.accept(KEY, record_at(5), NO_ANCESTRY) == ACCEPTED
    assert acceptor.accept(KEY, record_at(5), NO_ANCESTRY) == ACCEPTED
    assert acceptor.prepare(KEY, ballot_at(5)) == (ballot_at(6), record_at(5)), "too late"


def test_with_a_record_its_successor_is_promised(acceptor):
    acceptor.accept(KEY, record_at(5), NO_ANCESTRY)
    assert successor(record_at(5)) == ballot_at(6)
    between = ballot(6 * STRIDE - 1, 9)
    assert acceptor.prepare(KEY, between) == (ballot_at(6), record_at(5))
    assert acceptor.accept(KEY, between + b"\x01w", NO_ANCESTRY) == ballot_at(6)
    assert acceptor.accept(KEY, record_at(6), NO_ANCESTRY) == ACCEPTED


def test_of_a_message_all_is_accepted_that_nothing_stands_against(acceptor, table):
    """Only "promised" and "low" are blocked: by a promise, and by the held record's successor."""
    keys = [b"new", b"next", b"old", b"ordinary", b"promised", b"again", b"low"]
    for key in (b"next", b"old", b"again", b"low"):
        acceptor.accept(key, record_at(5), NO_ANCESTRY)
    table.apply(b"ordinary", ORDINARY)
    acceptor.prepare(b"promised", ballot_at(9))
    acceptor.prepare(b"new", ballot_at(5))
    records = [
        record_at(5),
        record_at(6),
        record_at(7, 2),
        record_at(5),
        record_at(6),
        record_at(5),
        record_at(6, 0),
    ]
    ancestries = [b"made %d" % number for number in range(len(keys))]
    assert acceptor.accept_many(keys, records, ancestries) == [(4, ballot_at(9)), (6, ballot_at(6))]
    assert [table.get(key) for key in keys] == [*records[:4], None, record_at(5), record_at(5)]
    assert [acceptor.ancestry_of(key, table.get(key) or b"") for key in keys] == [
        *ancestries[:4], b"", ancestries[5], b"",
    ]  # fmt: skip
    assert acceptor.promises == 1


def test_a_retired_register_still_refuses_lower_ballots(acceptor, table, promises):
    acceptor.accept(KEY, record_at(5), NO_ANCESTRY)
    promises.retire_register(KEY)
    assert acceptor.promise_and_record(KEY) == (NOTHING, NOTHING), "nobody sees it"
    assert acceptor.prepare(KEY, ballot_at(5, 2)) == (ballot_at(6), NOTHING)
    assert acceptor.accept(KEY, record_at(4, 2), NO_ANCESTRY) == ballot_at(6)
    table.apply(KEY, ORDINARY)
    assert acceptor.prepare(KEY, ballot_at(5, 2)) == (ballot_at(6), ORDINARY), (
        "nor does a copy change that"
    )
    assert acceptor.accept(KEY, record_at(6), NO_ANCESTRY) == ACCEPTED


def test_a_replica_is_no_vote_for_who_promised_something_higher(acceptor, table):
    acceptor.prepare(KEY, ballot_at(7))
    table.apply(KEY, record_at(5))
    assert acceptor.promise_and_record(KEY) == (ballot_at(7), record_at(5))
    assert acceptor.accept(KEY, record_at(5), NO_ANCESTRY) == ballot_at(7)
    table.apply(KEY, record_at(8))
    assert acceptor.promise_and_record(KEY) == (NOTHING, record_at(8)), (
        "what is held is above the promise"
    )


def test_beyond_a_limit_nothing_more_is_promised(acceptor, table, promises, monkeypatch):
    """`prepare` returns None if too many promises are open, unless it settles an abandoned one."""
    monkeypatch.setattr("cluster.core.storage.promises.OPEN_MAX", 2)
    for key in (b"k0", b"k1"):
        assert acceptor.prepare(key, ballot_at(5)) == (NOTHING, NOTHING)
    assert acceptor.prepare(KEY, ballot_at(5)) is None
    assert acceptor.promise_and_record(KEY) == (NOTHING, NOTHING), "nothing blocks others"
    assert acceptor.prepare(b"old", ballot_at(5), settles=True) == (NOTHING, NOTHING)
    promises.drop(b"old")
    assert acceptor.prepare(b"k1", ballot_at(6)) == (ballot_at(5), NOTHING), "it needs no more room"
    assert acceptor.accept(b"k1", record_at(6), NO_ANCESTRY) == ACCEPTED
    assert acceptor.prepare(KEY, ballot_at(5)) == (NOTHING, NOTHING)
    assert acceptor.prepare(b"k2", ballot_at(5)) is None
    table.apply(b"k0", record_at(6))
    promises.drop_overtaken([b"k0"])
    assert acceptor.prepare(b"k2", ballot_at(5)) == (NOTHING, NOTHING), "k0 has made room"


def test_a_recovering_acceptor_takes_over_the_promises_of_others(acceptor):
    acceptor.prepare(KEY, ballot_at(5))
    partition = partition_of(KEY, 64 - 8)
    assert hash_of(KEY) >> 56 == partition
    assert acceptor.promised_in({partition}) == {partition: [(KEY, ballot_at(5))]}
    assert acceptor.promised_in({partition + 1}) == {}
    theirs = RecordTable(PARTITIONS)
    other = Acceptor(theirs, Promises(theirs))
    other.recover([(KEY, ballot_at(5))], [])
    assert other.accept(KEY, record_at(4), NO_ANCESTRY) == ballot_at(5)
    assert other.promised_in({partition}) == {partition: [(KEY, ballot_at(5))]}, "and gives it on"
    assert other.accept(KEY, record_at(5), NO_ANCESTRY) == ACCEPTED
    assert other.promised_in({partition}) == {}


def test_of_what_is_held_already_no_promise_is_taken_over(acceptor, table):
    table.apply(KEY, record_at(5))
    acceptor.recover([(KEY, ballot_at(5))], [])
    assert acceptor.promises == 0


def test_a_recovered_promise_without_keys_covers_the_whole_partition(acceptor, promises):
    partition = partition_of(KEY, 64 - 8)
    acceptor.recover([], [(partition, ballot_at(5))])
    assert acceptor.accept(KEY, record_at(4), NO_ANCESTRY) == ballot_at(5)
    assert promises.open_promise(KEY) == b"", "ordinary writes and their readers are not concerned"
    assert acceptor.promised_in({partition}) == {partition: [(b"", ballot_at(5))]}


def test_of_what_a_record_was_made_is_remembered_until_another_is_held(acceptor, table):
    acceptor.accept(KEY, record_at(5), b"ancestry")
    assert acceptor.ancestry_of(KEY, record_at(5)) == b"ancestry"
    table.apply(KEY, record_at(6))
    assert acceptor.ancestry_of(KEY, record_at(6)) == NO_ANCESTRY, "it came as a copy"


def test_ancestries_are_bounded(acceptor, monkeypatch):
    monkeypatch.setattr("cluster.core.replicator.paxos.acceptor.ANCESTRIES_MAX", 15)
    for number in range(50):
        acceptor.accept(b"k%d" % number, record_at(5), b"ancestry")
    known = [bool(acceptor.ancestry_of(b"k%d" % number, record_at(5))) for number in range(50)]
    assert known == [False] * 36 + [True] * 14, "16 are too many: three go at once"


@pytest.mark.parametrize(
    ("partition", "promised"),
    [(PARTITIONS, ballot_at(1)), (0, stamp(1, 1)), (0, b""), (0, ballot_at(1) + b"x")],
)
def test_promises_that_make_no_sense(partition, promised):
    with pytest.raises(InvalidPromiseError):
        check_promise(partition, promised, PARTITIONS)
