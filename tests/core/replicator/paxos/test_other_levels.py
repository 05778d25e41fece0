"""Operations at other levels while the first operation at LINEARIZABLE turns the key into a
register.
"""

from functools import partial

import pytest

from cluster.core.messages.operations import AtomicKind, FailureCode, Read, Write, WriteReply
from cluster.core.storage.clock import ballot, is_ballot
from cluster.core.storage.integers import body_of_integer
from cluster.core.storage.memory.evicting_table import EvictingTable
from cluster.core.storage.memory.popularity import Popularity
from cluster.core.storage.record import body_of, make
from cluster.core.types import Level
from tests.core.replicator.paxos.world import RegisterCluster
from tests.core.replicator.replication import coordination

KEY = b"key"
VALUE = body_of_integer(7)


def test_a_read_brings_nothing_to_an_owner_that_has_promised_since():
    cluster = RegisterCluster()
    reader, asked, other = (cluster.nodes[each] for each in cluster.view.owners_of(KEY))
    cluster.cut = {(reader.id, other.id)}
    reader.table.apply(KEY, make(b"\1" * 16, VALUE))
    read = cluster.read(reader.id, [KEY])
    cluster.run(0.0015)  # the owner that was asked has answered
    asked.coordinator.acceptor.prepare(KEY, ballot(asked.clock.tick(cluster.wall_ms(asked)), 9))
    cluster.run(1.0)
    assert body_of(cluster.reply(read).records[0]) == VALUE
    assert is_ballot(asked.table.get(KEY)), "the value was written as a register instead"


@pytest.mark.slow
@pytest.mark.parametrize("owners", [1, 2, 3])
def test_a_write_at_all_is_answered_however_many_owners_there_are(owners):
    cluster = RegisterCluster(3, replication_factor=owners)
    for node in cluster.nodes:
        cluster.atomic(node, AtomicKind.INCREMENT, [KEY], [body_of_integer(1)])
        cluster.run(0.1)
        write = cluster.write(node, {KEY: b"new"}, Level.ALL)
        cluster.run(0.1)
        assert cluster.reply(write).failures == []
        held = [each for each in cluster.held(KEY).values() if each]
        assert [body_of(each) for each in held] == [b"\1new"] * owners
        cluster.delete(node, [KEY], Level.ALL)
        cluster.run(0.1)


@pytest.mark.parametrize("behind", range(3))
def test_a_value_that_was_overwritten_and_evicted_does_not_come_back(behind, monkeypatch):
    monkeypatch.setattr(coordination, "RecordTable", partial(EvictingTable, Popularity(1 << 10)))
    cluster = RegisterCluster()
    nodes = [cluster.nodes[each] for each in cluster.view.owners_of(KEY)]
    for at, node in enumerate(nodes):
        if at == behind:  # it was away when the others took 2, and when they evicted it
            node.table.apply(KEY, make(b"\1" * 16, VALUE))
        else:
            node.table.watermarks.raise_for(KEY, make(b"\1" * 7 + b"\2" * 9, body_of_integer(2)))
    count = cluster.atomic(nodes[0].id, AtomicKind.INCREMENT, [KEY], [body_of_integer(1)])
    cluster.run(1.0)
    assert body_of(cluster.reply(count).records[0]) == body_of_integer(1)


@pytest.mark.parametrize("is_known", [True, False])
def test_a_write_below_the_start_of_a_register_succeeds(is_known):
    """If one coordinator stamped both writes, their order is known, and the slow one succeeds.

    Otherwise it is unknown which of them began first, and the owners decide: two never held the
    slow one, so no read at QUORUM has returned it, and it is written last.
    """
    cluster = RegisterCluster()
    first, *others = cluster.view.owners_of(KEY)
    cluster.cut = {(first, other) for other in others}
    slow = cluster.write(first, {KEY: b"first"})
    cluster.run(0.001)  # one owner has it, so a client may have read it
    cluster.write(first if is_known else others[0], {KEY: b"second"}, Level.ONE)
    cluster.run(0.001)
    cluster.cut = set()
    last = cluster.write(first, {KEY: b"third"}, Level.LINEARIZABLE)
    cluster.run(1.0)
    assert cluster.reply(last).failures == []
    assert cluster.reply(slow).failures == []
    expected = b"\1third" if is_known else b"\1first"
    assert {body_of(each) for each in cluster.held(KEY).values()} == {expected}


def test_a_timed_out_read_does_not_turn_another_key_into_a_register():
    cluster = RegisterCluster()
    owners = cluster.view.owners_of(KEY)
    key = next(k for k in map(b"%d".__mod__, range(10_000)) if cluster.view.owners_of(k) == owners)
    reader, asked, other = (cluster.nodes[each] for each in owners)
    cluster.cut = {(reader.id, other.id)}
    cluster.lag_s = {asked.id: 0.05}
    for each in (KEY, key):
        reader.table.apply(each, make(b"\1" * 16, VALUE))
    until = cluster.now + 0.02
    late, read = Read(100, Level.QUORUM, until, [KEY]), Read(101, Level.QUORUM, until + 1, [key])
    cluster.submit(reader.id, late, read)
    cluster.run(0.01)  # the owner that was asked has answered, but not been heard
    asked.coordinator.acceptor.prepare(KEY, ballot(asked.clock.tick(cluster.wall_ms(asked)), 9))
    cluster.run(2.0)
    assert cluster.reply(late.request_id).code == FailureCode.TIMEOUT
    assert body_of(cluster.reply(read.request_id).records[0]) == VALUE
    assert not is_ballot(asked.table.get(key))


@pytest.mark.slow
@pytest.mark.parametrize(("quiet_s", "found"), [(12.0, VALUE), (5.0, body_of_integer(1))])
def test_a_write_at_one_joins_the_register_that_it_meets_late(quiet_s, found):
    """The register wins if it may be as new: a successor's stamp is up to 10 s behind the clock."""
    cluster = RegisterCluster()
    away, *others = cluster.view.owners_of(KEY)
    cluster.cut = {(a, b) for other in others for a, b in ((away, other), (other, away))}
    cluster.atomic(others[0], AtomicKind.INCREMENT, [KEY], [body_of_integer(1)])
    cluster.run(quiet_s)
    write = cluster.submit(away, Write(100, Level.ONE, cluster.now + 1.0, [KEY], [VALUE], 0))
    cluster.run(3.0)
    assert isinstance(cluster.reply(write), WriteReply)
    cluster.cut = set()
    cluster.read(others[0], [KEY], Level.ALL)  # it finds that an owner is behind
    cluster.run(1.0)
    for node in cluster.nodes:
        read = cluster.read(node, [KEY])
        cluster.run(0.1)
        assert body_of(cluster.reply(read).records[0]) == found
