"""Retries of writes are answered, ignored or refused, but never executed twice."""

import pytest

from cluster.core.messages.operations import (
    FailureCode,
    Inquiry,
    Read,
    Refused,
    Settled,
    Write,
    WriteReply,
)
from cluster.core.replicator.requests import reply_cache
from cluster.core.storage.record import value_of
from cluster.core.types import Level
from tests.core.replicator.replication.coordination import CLIENT, Cluster


def write(cluster, request_id, value):
    return Write(request_id, Level.QUORUM, cluster.now + 5, [b"k"], [b"\x01" + value])


def values(cluster):
    return {value_of(record) for record in cluster.held(b"k").values()}


def test_a_late_copy_of_a_settled_write_does_not_undo_what_came_after_it():
    cluster = Cluster(3)
    cluster.submit("n1", write(cluster, 5, b"old"))
    cluster.run(0.1)
    cluster.submit("n1", Settled(6), write(cluster, 6, b"new"))
    cluster.run(0.1)
    answered = len(cluster.replies)
    cluster.submit("n1", write(cluster, 5, b"old"))
    cluster.run(0.1)
    assert values(cluster) == {b"new"}
    assert len(cluster.replies) == answered, "a settled write gets no further reply"
    assert cluster.nodes["n1"].coordinator.counters.requests_repeated == 1


def test_a_write_beyond_the_reply_cache_limit_is_refused_and_not_begun(monkeypatch):
    monkeypatch.setattr(reply_cache, "UNDER_WAY_MAX", 2)
    cluster = Cluster(3)
    cluster.cut = {(a, b) for a in cluster.nodes for b in cluster.nodes}
    ids = [cluster.write("n1", {b"k": b"%d" % number}, timeout_s=9) for number in range(3)]
    cluster.run(0.1)
    refused = cluster.reply(ids[2])
    assert isinstance(refused, Refused)
    assert refused.code is FailureCode.OVERLOADED
    assert "2 writes of this client are in progress" in refused.message
    assert cluster.nodes["n1"].coordinator.counters.requests_overloaded == 1
    cluster.cut = set()
    cluster.run(3)
    assert all(isinstance(cluster.reply(each), WriteReply) for each in ids[:2])
    assert values(cluster) == {b"1"}, "in the order in which they were begun"
    again = cluster.write("n1", {b"k": b"again"})
    cluster.run(0.1)
    assert isinstance(cluster.reply(again), WriteReply)


@pytest.mark.parametrize("limit", ["OUTCOMES_MAX", "ENDED_OUTCOMES_MAX"])
def test_the_retry_of_a_write_whose_outcome_had_no_room_is_not_executed(monkeypatch, limit):
    monkeypatch.setattr(reply_cache, limit, 1)
    cluster = Cluster(3)
    for request_id, value in ((5, b"old"), (6, b"new")):
        cluster.submit("n1", write(cluster, request_id, value))
        cluster.run(0.1)
    cluster.nodes["n1"].coordinator.client_gone(CLIENT)
    cluster.replies.clear()
    cluster.submit("n1", write(cluster, 5, b"old"))
    cluster.run(0.1)
    assert values(cluster) == {b"new"}
    assert cluster.reply(5).code is FailureCode.TIMEOUT
    cluster.submit("n1", write(cluster, 7, b"next"))
    cluster.run(0.1)
    assert values(cluster) == {b"next"}


def test_a_refusal_is_an_outcome_too():
    cluster = Cluster(3)
    late = Write(7, Level.QUORUM, cluster.now, [b"k"], [b"\x01v"])
    for _ in range(2):
        cluster.submit("n1", late)
    cluster.run(0.1)
    assert cluster.nodes["n1"].coordinator.counters.requests_expired == 1
    assert cluster.nodes["n1"].coordinator.counters.requests_repeated == 1
    [session] = cluster.nodes["n1"].coordinator._reply_cache._sessions.values()
    assert session.under_way == 0


def test_an_inquiry_names_the_requests_that_are_not_under_way():
    cluster = Cluster(3)

    def absent():
        cluster.replies.clear()
        cluster.submit("n1", Inquiry(9, cluster.now + 1, [1, 2, 3, 4]))
        cluster.run(0.01)
        return cluster.reply(9).absent

    cluster.cut = {(a, b) for a in cluster.nodes for b in cluster.nodes}
    too_late = Read(4, Level.QUORUM, cluster.now, [b"k"])
    cluster.submit(
        "n1", write(cluster, 1, b"v"), Read(2, Level.QUORUM, cluster.now + 5, [b"k"]), too_late
    )
    assert absent() == [3, 4], "3 was never sent, and 4 has expired"
    coordinator = cluster.nodes["n1"].coordinator
    assert coordinator.submit(CLIENT, [Inquiry(8, cluster.now + 1, [1, 2])]) == 1, "no answer"
    cluster.cut = set()
    cluster.run(3)
    assert absent() == [1, 2, 3, 4]
