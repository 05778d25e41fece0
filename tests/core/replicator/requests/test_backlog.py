"""Writes that wait until the node has memory for them."""

from unittest.mock import patch

import pytest

from cluster.core.messages.operations import (
    Atomic,
    AtomicKind,
    FailureCode,
    Refused,
    Write,
    WriteReply,
)
from cluster.core.storage.integers import body_of_integer
from cluster.core.types import Level
from tests.core.replicator.eviction.test_evictor import LIMIT, fill, limited, make_room
from tests.core.replicator.replication.coordination import CLIENT, Cluster


def full_cluster():
    cluster = Cluster(3)
    evictors = limited(cluster, LIMIT)
    fill(cluster, "n1", range(152))
    return cluster, evictors


def batch(count):
    """Return this many values of the largest allowed size."""
    return {b"large %d" % number: bytes(900) for number in range(count)}


def is_answered(cluster, request):
    return any(getattr(reply, "request_id", None) == request for _, reply in cluster.replies)


@pytest.mark.slow
def test_a_write_waits_until_there_is_room_and_is_done():
    cluster, evictors = full_cluster()
    request = cluster.write("n1", batch(3))
    cluster.run(0.1)
    coordinator = cluster.nodes["n1"].coordinator
    assert not is_answered(cluster, request)
    assert coordinator.gauges()["writes_waiting"] == coordinator.delayed == 1
    assert coordinator.pending == 1
    make_room(cluster, evictors)
    cluster.run(0.5)
    make_room(cluster, evictors)
    assert isinstance(cluster.reply(request), WriteReply)
    assert coordinator.gauges()["writes_waiting"] == coordinator.pending == 0
    assert all(node.table.held_bytes <= LIMIT for node in cluster.nodes.values())


@pytest.mark.slow
def test_a_request_that_needs_no_more_memory_does_not_wait():
    cluster, _ = full_cluster()
    waits = cluster.write("n1", batch(3))
    requests = [
        cluster.write("n1", {b"key 5": bytes(80)}),
        cluster.delete("n1", [b"key 6"]),
        cluster.read("n1", [b"key 7"]),
    ]
    cluster.run(0.1)
    assert all(is_answered(cluster, each) for each in requests)
    assert not is_answered(cluster, waits)


def test_a_write_that_gets_no_memory_is_refused_before_its_deadline():
    cluster, _ = full_cluster()
    request = cluster.write("n1", batch(3), timeout_s=1.0)
    cluster.run(0.99)
    reply = cluster.reply(request)
    assert isinstance(reply, Refused)
    assert reply.code is FailureCode.FULL
    assert "nothing was done" in reply.message
    assert f"{LIMIT:,}" in reply.message
    cluster.run(3)
    assert set(cluster.held(b"large 1").values()) == {None}
    assert cluster.nodes["n1"].coordinator.pending == 0


@pytest.mark.slow
def test_small_writes_do_not_overtake_a_large_one_for_ever():
    cluster, evictors = full_cluster()
    large = cluster.write("n1", batch(15))
    later = [cluster.write("n1", {b"later %d" % number: b"v"}) for number in range(5)]
    cluster.run(0.05)
    assert not any(is_answered(cluster, each) for each in (large, *later))
    for _ in range(5):
        make_room(cluster, evictors)
        cluster.run(0.1)
    assert all(isinstance(cluster.reply(each), WriteReply) for each in (large, *later))


@pytest.mark.slow
def test_a_client_with_many_waiting_writes_does_not_delay_another():
    cluster, evictors = full_cluster()
    greedy = [cluster.write("n1", {b"many %d" % number: bytes(900)}) for number in range(20)]
    node = cluster.nodes["n1"]
    modest = Write(902, Level.QUORUM, cluster.now + 2, [b"one"], [b"\x01" + bytes(900)], 0)
    node.coordinator.submit(CLIENT + 1, [modest])
    cluster.pump(node)
    assert node.coordinator.gauges()["writes_waiting"] > 15
    with patch.object(node.coordinator, "_begin", wraps=node.coordinator._begin) as begin:
        make_room(cluster, evictors)
    begun = [call.args[1].request_id for call in begin.call_args_list]
    assert begun[:4] == [greedy[0], modest.request_id, greedy[1], greedy[2]]


def test_a_write_that_would_fill_the_node_is_refused_at_once():
    cluster, _ = full_cluster()
    request = cluster.write("n1", batch(50))
    reply = cluster.reply(request)
    assert isinstance(reply, Refused)
    assert reply.code is FailureCode.FULL


@pytest.mark.slow
@pytest.mark.parametrize("kind", [AtomicKind.ADD, AtomicKind.INCREMENT])
def test_atomic_operations_wait_too(kind):
    cluster, evictors = full_cluster()
    cluster.write("n1", batch(3))
    body = body_of_integer(5) if kind is AtomicKind.INCREMENT else b"\x01v"
    request = Atomic(901, Level.LINEARIZABLE, cluster.now + 2, [b"new"], kind, [body], [b""], 0)
    node = cluster.nodes["n1"]
    node.coordinator.submit(CLIENT, [request])
    node.coordinator.flush()
    cluster.pump(node)
    cluster.run(0.05)
    assert not is_answered(cluster, 901)
    make_room(cluster, evictors)
    cluster.run(0.5)
    assert not isinstance(cluster.reply(901), Refused)


def atomic(cluster, number, kind, key, body):
    request = Atomic(number, Level.LINEARIZABLE, cluster.now + 2, [key], kind, [body], [b""], 0)
    cluster.submit("n1", request)
    cluster.run(0.05)


def test_writes_at_other_levels_pass_by_those_of_registers():
    """Writes of registers may have to wait for minutes until the markers of others are purged."""
    cluster, _ = full_cluster()
    waits = [901, 902, 903]
    for number in waits:
        atomic(cluster, number, AtomicKind.ADD, b"new %d" % number, b"\x01" + bytes(900))
    assert not any(is_answered(cluster, number) for number in waits)
    request = cluster.write("n1", {b"small": b"v"})
    cluster.run(0.1)
    assert isinstance(cluster.reply(request), WriteReply)
    assert cluster.nodes["n1"].coordinator.gauges()["writes_waiting"] == len(waits)


def test_a_value_of_the_same_length_does_not_wait():
    cluster, _ = full_cluster()
    cluster.write("n1", batch(3))
    same = cluster.write("n1", {b"key 5": bytes(100)})
    cluster.run(0.1)
    assert isinstance(cluster.reply(same), WriteReply)
