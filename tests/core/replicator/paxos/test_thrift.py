"""Thrifty rounds: a write without a prepare goes to a majority; the other owners get it later."""

import pytest

from cluster.core.messages.operations import ReplicaRead, ReplicaWrite, WriteReply
from cluster.core.messages.paxos import RegisterAccept, RegisterPrepare
from cluster.core.replicator.paxos import late_accepts
from cluster.core.replicator.paxos.late_accepts import GATHER_S
from cluster.core.replicator.paxos.rounds import SILENCE_MAX_S, SPARED_BYTES_MAX, SPARED_KEYS_MAX
from cluster.core.replicator.replication.hedging import DELAY_FIRST_S, GRID_S
from cluster.core.storage import record as rec
from cluster.core.types import Level
from tests.core.replicator.paxos.world import RegisterCluster

ROUND_TRIP_S = 0.002
SLACK_S = 0.0005
KEYS = [b"a", b"b", b"c"]


def write(cluster, value, node="n1", keys=KEYS):
    return cluster.write(node, dict.fromkeys(keys, value), Level.LINEARIZABLE)


def written(keys=KEYS, **settings):
    """Return a cluster in which the next write of these keys by n1 needs no prepare."""
    kind = type("Set", (RegisterCluster,), {"settings": settings})
    cluster = kind()
    write(cluster, b"0", keys=keys)
    cluster.run(0.1)
    cluster.sent.clear()
    return cluster


def sent(cluster, kind):
    return [(source, to, m) for source, to, (_, m) in cluster.sent if isinstance(m, kind)]


def last_reply_at(cluster):
    at, _ = cluster.replies[-1]
    return at


def asked_to_accept(cluster):
    return [to for _, to, _ in sent(cluster, RegisterAccept)]


def read_from(cluster):
    return {to for kind in (ReplicaRead, RegisterPrepare) for _, to, _ in sent(cluster, kind)}


def values(cluster, key=KEYS[0]):
    return {node: rec.value_of(held) for node, held in cluster.held(key).items()}


@pytest.mark.parametrize(("node", "asked"), [("n1", "n2"), ("n2", "n3"), ("n3", "n1")])
def test_the_next_node_is_asked_and_the_third_gets_many_writes_at_once(node, asked):
    cluster = RegisterCluster()
    write(cluster, b"0", node)
    cluster.run(0.1)
    cluster.sent.clear()
    for value in (b"1", b"2", b"3"):
        write(cluster, value, node)
        cluster.run(0.004)
    assert asked_to_accept(cluster) == [asked] * 3
    third = ({"n1", "n2", "n3"} - {node, asked}).pop()
    assert values(cluster) == {node: b"3", asked: b"3", third: b"0"}
    cluster.run(GATHER_S)
    assert values(cluster) == dict.fromkeys(cluster.nodes, b"3")
    ((_, to, batch),) = sent(cluster, ReplicaWrite)
    assert (to, sorted(batch.keys)) == (third, KEYS), "each key once"


def test_the_first_write_asks_all_since_each_has_promised():
    cluster = RegisterCluster()
    write(cluster, b"0")
    cluster.run(0.01)
    assert sorted(asked_to_accept(cluster)) == ["n2", "n3"]
    assert all(not node.coordinator.acceptor.promises for node in cluster.nodes.values())


def test_a_large_record_goes_to_all():
    cluster = written(value_max=2 * SPARED_BYTES_MAX)
    write(cluster, bytes(SPARED_BYTES_MAX))
    cluster.run(0.01)
    assert sorted(asked_to_accept(cluster)) == ["n2", "n3"]


def test_many_at_once_go_to_all():
    keys = [b"%d" % number for number in range(SPARED_KEYS_MAX + 1)]
    cluster = written(keys=keys)
    write(cluster, b"1", keys=keys[1:])
    cluster.run(0.01)
    assert asked_to_accept(cluster) == ["n2"]
    cluster.run(0.1)
    cluster.sent.clear()
    write(cluster, b"2", keys=keys)
    cluster.run(0.01)
    assert sorted(asked_to_accept(cluster)) == ["n2", "n3"]
    cluster.run(0.1)
    assert not sent(cluster, ReplicaWrite), "nobody lacks anything"


@pytest.mark.slow
def test_another_owner_is_asked_when_one_is_silent_and_first_from_then_on():
    cluster, took = written(), []
    cluster.cut = {("n1", "n2")}
    for _ in range(6):
        began = cluster.now
        request = write(cluster, b"1")
        cluster.run(0.3)
        assert isinstance(cluster.reply(request), WriteReply)
        took.append(last_reply_at(cluster) - began)
    assert DELAY_FIRST_S / 2 < took[0] < DELAY_FIRST_S + GRID_S + 0.01
    assert took[-1] < 0.01
    cluster.cut.clear()
    cluster.run(3)
    assert values(cluster) == dict.fromkeys(cluster.nodes, b"1")
    for _ in range(12):
        write(cluster, b"2")
        cluster.run(0.3)
    cluster.sent.clear()
    write(cluster, b"3")
    cluster.run(0.1)
    assert asked_to_accept(cluster) == ["n2"], "it is quick again"


@pytest.mark.slow
def test_a_refusal_makes_the_coordinator_ask_the_next_owner_at_once():
    """The owner that is asked has promised a higher ballot to another coordinator."""
    cluster = written()
    cluster.cut = {("n3", "n1"), ("n2", "n3")}
    write(cluster, b"other", "n3")
    cluster.run(ROUND_TRIP_S / 2 + SLACK_S)
    cluster.cut = {("n2", "n3")}
    began = cluster.now
    request = write(cluster, b"1")
    cluster.run(0.3)
    assert isinstance(cluster.reply(request), WriteReply)
    assert asked_to_accept(cluster)[:2] == ["n2", "n3"]
    assert last_reply_at(cluster) - began < SILENCE_MAX_S / 2


def test_writes_held_for_a_peer_that_goes_down_are_reported_as_missed():
    cluster = written()
    write(cluster, b"1")
    cluster.run(0.005)
    cluster.nodes["n1"].coordinator.peer_down("n3")
    cluster.run(GATHER_S)
    ((node, keys, records),) = cluster.missed
    assert (node, sorted(keys)) == ("n3", KEYS)
    assert {rec.value_of(each) for each in records} == {b"1"}


def test_a_late_accept_that_does_not_arrive_is_reported_as_missed():
    cluster = written()
    cluster.cut = {("n1", "n3")}
    write(cluster, b"1")
    cluster.run(5)
    assert [(node, sorted(keys)) for node, keys, _ in cluster.missed] == [("n3", KEYS)]


def test_an_owner_far_behind_is_asked_at_once_and_the_excess_is_reported(monkeypatch):
    monkeypatch.setattr(late_accepts, "WAITING_KEYS_MAX", 6)
    cluster = written()
    cluster.cut = {("n1", "n3")}
    write(cluster, b"1")
    cluster.run(2 * GATHER_S)  # on its way, in vain
    for value, asked in ((b"2", ["n2"]), (b"3", ["n2", "n3"])):
        cluster.sent.clear()
        write(cluster, value)
        cluster.run(0.005)
        assert sorted(asked_to_accept(cluster)) == asked
    cluster.run(0.3)
    assert not cluster.missed, "there is room for two of them"
    write(cluster, b"4")
    cluster.run(0.3)
    assert [node for node, _, _ in cluster.missed] == ["n3"]
    cluster.cut.clear()
    cluster.run(5)
    write(cluster, b"5")
    cluster.run(0.1)
    assert values(cluster) == dict.fromkeys(cluster.nodes, b"5")


@pytest.mark.slow
def test_a_node_that_stops_keeps_nothing_back():
    cluster = written()
    write(cluster, b"1")
    cluster.run(ROUND_TRIP_S + SLACK_S)
    node = cluster.nodes["n1"]
    node.coordinator.send_background_work()
    cluster.pump(node)
    cluster.run(ROUND_TRIP_S / 2 + SLACK_S)
    assert values(cluster) == dict.fromkeys(cluster.nodes, b"1")


@pytest.mark.slow
def test_a_read_by_who_lacks_the_latest_write_finds_it():
    """Every node finds the write within three round trips, even n3, which has not got it yet."""
    for level in (Level.QUORUM, Level.LINEARIZABLE, Level.ALL):
        cluster = written()
        write(cluster, b"1")
        cluster.run(0.003)
        for node in cluster.nodes:
            began = cluster.now
            read = cluster.read(node, KEYS, level)
            cluster.run(0.01)
            assert {rec.value_of(each) for each in cluster.reply(read).records} == {b"1"}
            assert last_reply_at(cluster) - began < 3 * ROUND_TRIP_S + SLACK_S


@pytest.mark.parametrize("level", [Level.QUORUM, Level.LINEARIZABLE])
def test_a_coordinator_reads_its_own_write_in_one_round(level):
    """It asks n2, which has the write. Once n3 has caught up, reads take turns again."""
    cluster = written()
    for _ in range(4):
        write(cluster, b"1")
        cluster.run(0.003)
        cluster.sent.clear()
        began = cluster.now
        read = cluster.read("n1", KEYS, level)
        cluster.run(0.01)
        assert cluster.reply(read)
        assert last_reply_at(cluster) - began < ROUND_TRIP_S + SLACK_S
        assert read_from(cluster) == {"n2"}
    cluster.run(1.0)
    node = cluster.nodes["n1"].coordinator
    assert node.wake_at is None, "nobody lacks anything"
    cluster.sent.clear()
    for _ in range(2):
        cluster.read("n1", KEYS)
        cluster.run(0.01)
    assert read_from(cluster) == {"n2", "n3"}, "in turn again"


def test_a_changed_ring_leaves_nothing_to_wait_for():
    cluster = written()
    write(cluster, b"1")
    cluster.run(0.005)
    node = cluster.nodes["n1"].coordinator
    node._parts.late_accepts.ring_changed()
    ((told, missed),) = node.output.effects.missed.items()
    assert (told, sorted(missed.keys)) == ("n3", KEYS)
    assert not node._parts.late_accepts.behind
    cluster.run(1.0)
    assert node.wake_at is None


def test_keys_the_coordinator_lacks_become_doubtful_when_the_ring_changes():
    cluster = written()
    node = cluster.nodes["n1"].coordinator
    records = [cluster.held(key)["n2"] for key in KEYS]
    node._parts.late_accepts.note("n1", KEYS, records)
    node._parts.late_accepts.ring_changed()
    assert not node.output.effects.missed, "a node keeps no hints for itself"
    assert sorted(node.output.effects.doubtful) == KEYS


def test_the_next_batch_waits_for_every_round_of_a_split_batch():
    cluster = written(round_bytes_max=1000)
    n1 = cluster.nodes["n1"]
    late = n1.coordinator._parts.late_accepts
    record = rec.make(rec.stamp_of(n1.table.get(b"a")), b"\x01" + bytes(800), 0)
    send = cluster.send

    def lose_the_first_round(source, target, message):
        if not (isinstance(message, ReplicaWrite) and b"first" in message.keys):
            send(source, target, message)

    cluster.send = lose_the_first_round
    for keys in ([b"first", b"second"], [b"next"]):
        late.note("n3", keys, [record] * len(keys))
        cluster.pump(n1)
        cluster.run(4 * GATHER_S)
    table = cluster.nodes["n3"].table
    assert (table.get(b"second"), table.get(b"next")) == (record, None)
    cluster.run(late_accepts.DELIVERY_S)
    assert table.get(b"next") == record
