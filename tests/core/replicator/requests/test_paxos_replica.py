"""Promises that an owner refuses: for ballots of a clock far ahead, and for too many at a time."""

import pytest

from cluster.core.messages.operations import AtomicKind, FailureCode, Refused
from cluster.core.messages.paxos import RegisterAccept, RegisterPrepare
from cluster.core.replicator.paxos.acceptor import STRIDE
from cluster.core.storage import record as rec
from cluster.core.storage.clock import ballot
from cluster.core.storage.integers import body_of_integer
from cluster.core.types import COUNTER_BITS
from tests.core.replicator.paxos.world import RegisterCluster
from tests.core.replicator.replication.coordination import START_MS

FAR_DEADLINE = 1e9
KEY = b"key"
ONE = body_of_integer(1)
HOUR_MS = 3_600_000
RECENT = ballot(START_MS + 100_000 << COUNTER_BITS, 9)
FUTURE = ballot(START_MS + HOUR_MS << COUNTER_BITS, 9)


def serve(node, message):
    return node.registers.serve(message, same_ring=True)


@pytest.mark.parametrize("is_held", [False, True])
def test_an_owner_neither_promises_nor_accepts(is_held):
    """A ballot that is an hour ahead is refused, and does not move the owner's clock."""
    cluster = RegisterCluster()
    node = cluster.nodes["n1"]
    held = rec.make(ballot(STRIDE, 1), ONE) if is_held else b""
    if held:
        node.table.apply(KEY, held)
    clock = node.clock.last
    promise = serve(node, RegisterPrepare(1, FAR_DEADLINE, [KEY], [FUTURE], [b""], []))
    accepted = serve(
        node, RegisterAccept(2, FAR_DEADLINE, [KEY], [rec.make(FUTURE, ONE)], [b""], [])
    )
    assert promise.refused == accepted.refused == FailureCode.CLOCK_SKEW
    assert node.coordinator.acceptor.promise_and_record(KEY) == (b"", held)
    assert node.clock.last == clock
    assert node.replica.counters.replica_refused_skewed == 2


def test_a_coordinator_whose_clock_is_far_ahead_is_told_and_others_go_on():
    cluster = RegisterCluster()
    cluster.nodes["n1"].skew_ms = HOUR_MS
    request = cluster.atomic("n1", AtomicKind.INCREMENT, [KEY], [ONE])
    cluster.run(3.0)
    reply = cluster.reply(request)
    assert isinstance(reply, Refused)
    assert "n2 refused: CLOCK_SKEW" in reply.message
    assert "nothing was done" in reply.message
    request = cluster.atomic("n2", AtomicKind.INCREMENT, [KEY], [ONE])
    cluster.run(3.0)
    assert [rec.body_of(each) for each in cluster.reply(request).records] == [ONE]


def test_an_owner_that_has_promised_such_a_ballot_stops_nobody():
    """n3 has promised a ballot an hour ahead. n1 succeeds, and its clock does not follow."""
    cluster = RegisterCluster()
    cluster.nodes["n3"].coordinator.acceptor.prepare(KEY, FUTURE)
    request = cluster.atomic("n1", AtomicKind.INCREMENT, [KEY], [ONE])
    cluster.run(3.0)
    assert [rec.body_of(each) for each in cluster.reply(request).records] == [ONE]
    assert cluster.nodes["n1"].clock.last < START_MS + HOUR_MS << COUNTER_BITS


def test_an_owner_that_keeps_too_many_promises_makes_no_more(monkeypatch):
    monkeypatch.setattr("cluster.core.storage.promises.OPEN_MAX", 2)
    cluster = RegisterCluster()
    node = cluster.nodes["n1"]
    at, keys = ballot(START_MS << COUNTER_BITS, 9), [b"k0", b"k1", b"k2"]
    reply = serve(node, RegisterPrepare(1, FAR_DEADLINE, keys, [at] * 3, [b""] * 3, []))
    assert (reply.refused, reply.records) == (0, [None, None]), "as many as it can"
    reply = serve(node, RegisterPrepare(2, FAR_DEADLINE, keys[2:], [at], [b""], []))
    assert (reply.refused, reply.records) == (FailureCode.OVERLOADED, [])
    assert node.coordinator.counters.register_prepares_refused == 2


@pytest.mark.parametrize("full", [["n1"], ["n3"]])
def test_others_do_without_an_owner_that_makes_no_promises(full, monkeypatch):
    monkeypatch.setattr("cluster.core.storage.promises.OPEN_MAX", 1)
    cluster = RegisterCluster()
    for name in full:
        cluster.nodes[name].coordinator.acceptor.prepare(b"other", RECENT)
    request = cluster.atomic("n1", AtomicKind.INCREMENT, [KEY], [ONE])
    cluster.run(1.0)
    assert [rec.body_of(each) for each in cluster.reply(request).records] == [ONE]


def test_if_most_make_no_promises_nothing_is_done_and_it_says_why(monkeypatch):
    monkeypatch.setattr("cluster.core.storage.promises.OPEN_MAX", 1)
    cluster = RegisterCluster()
    for name in ("n2", "n3"):
        cluster.nodes[name].coordinator.acceptor.prepare(b"other", RECENT)
    request = cluster.atomic("n1", AtomicKind.INCREMENT, [KEY], [ONE])
    cluster.run(3.0)
    reply = cluster.reply(request)
    assert reply.code == FailureCode.UNAVAILABLE
    assert "n2 refused: OVERLOADED, n3 refused: OVERLOADED" in reply.message
