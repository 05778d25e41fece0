"""Writes of many keys that need no prepare share one round, until an owner refuses one of them."""

import pytest

from cluster.core.messages.operations import FailureCode, Refused, WriteReply
from cluster.core.messages.paxos import RegisterAccept, RegisterPrepare
from cluster.core.replicator.paxos.acceptor import STRIDE
from cluster.core.replicator.paxos.key_queues import PROPOSALS_MAX
from cluster.core.storage import record as rec
from cluster.core.storage.clock import hlc_of, step_stamp
from cluster.core.storage.memory.limit import make_memory_limit
from cluster.core.types import Level
from tests.core.replicator.paxos.world import RegisterCluster

ROUND_TRIP_S = 0.0021
"""Just enough for a message and its answer, which take 1 ms each."""
KEYS = [b"%d" % number for number in range(10)]


def write(cluster, value, node="n1", keys=KEYS, **options):
    return cluster.write(node, dict.fromkeys(keys, value), Level.LINEARIZABLE, **options)


def written(**options):
    """Return a cluster in which n1 was the last to write all keys."""
    cluster = RegisterCluster(**options)
    write(cluster, b"0")
    cluster.run(0.5)
    cluster.sent.clear()
    return cluster


def sent(cluster, kind):
    return [(to, message) for _, to, (_, message) in cluster.sent if isinstance(message, kind)]


def values(cluster, node="n2"):
    read = cluster.read(node, KEYS, Level.LINEARIZABLE)
    cluster.run(0.5)
    return [rec.value_of(each) if each else None for each in cluster.reply(read).records]


def stamps(reply):
    told = dict(reply.restamped)
    return [told.get(at, reply.stamp) for at in range(len(KEYS))]


def busy_keys_and_rounds(cluster, node="n1"):
    gauges = cluster.nodes[node].coordinator.gauges()
    return gauges["registers_busy"], gauges["rounds_register"]


def test_many_keys_take_one_message_to_each_owner():
    cluster = written()
    before = [hlc_of(cluster.held(key)["n1"]) for key in KEYS]
    request = write(cluster, b"1")
    assert busy_keys_and_rounds(cluster) == (len(KEYS), 1)
    cluster.run(ROUND_TRIP_S)
    reply = cluster.reply(request)
    assert [to for to, _ in sent(cluster, RegisterAccept)] == ["n2", "n3"]
    assert [hlc_of(step_stamp(x)) for x in stamps(reply)] == [each + STRIDE for each in before]
    assert (reply.asked, reply.answered) == (3, 2)
    cluster.run(0.001)
    assert busy_keys_and_rounds(cluster) == (0, 0), "all have answered"
    for key, stamp in zip(KEYS, stamps(reply), strict=True):
        record = rec.rewritten_as(stamp + b"\x011", step_stamp(stamp))
        assert cluster.held(key) == dict.fromkeys(cluster.nodes, record)


@pytest.mark.parametrize("ttl_ms", [0, 60_000])
def test_a_value_may_have_an_end_and_may_be_deleted(ttl_ms):
    cluster = written()
    write(cluster, b"1", ttl_ms=ttl_ms)
    end = cluster.wall_ms(cluster.nodes["n1"]) + ttl_ms if ttl_ms else 0
    cluster.run(0.1)
    assert {rec.expiry_of(cluster.held(key)["n3"]) for key in KEYS} == {end}
    assert values(cluster) == [b"1"] * len(KEYS)
    cluster.delete("n1", KEYS, Level.LINEARIZABLE)
    cluster.run(0.1)
    assert all(rec.is_tombstone(cluster.held(key)["n3"]) for key in KEYS)


def test_later_operations_on_a_key_wait_for_the_shared_round():
    cluster = written()
    write(cluster, b"1")
    read = cluster.read("n1", KEYS[:1], Level.LINEARIZABLE)
    again = write(cluster, b"2")
    cluster.run(ROUND_TRIP_S)
    assert cluster.reply(read) is None
    cluster.run(0.1)
    assert rec.body_of(cluster.reply(read).records[0]) == b"\x011"
    assert isinstance(cluster.reply(again), WriteReply)
    assert values(cluster) == [b"2"] * len(KEYS)


def test_only_keys_that_need_a_prepare_get_one():
    cluster = written()
    write(cluster, b"other", "n2", KEYS[:1])
    cluster.run(0.5)
    cluster.sent.clear()
    request = write(cluster, b"1")
    cluster.run(0.1)
    assert {tuple(message.keys) for _, message in sent(cluster, RegisterPrepare)} == {(KEYS[0],)}
    assert len(set(stamps(cluster.reply(request)))) == len(KEYS)
    assert values(cluster) == [b"1"] * len(KEYS)


def test_if_an_owner_disagrees_each_key_goes_on_by_itself():
    """Another coordinator has written one of the keys, which n1 has not heard yet."""
    cluster = written()
    cluster.cut = {("n2", "n1")}
    other = write(cluster, b"other", "n2", KEYS[:1])
    cluster.run(0.0045)  # two round trips: prepare and accept
    assert isinstance(cluster.reply(other), WriteReply)
    cluster.cut = set()
    request = write(cluster, b"1")
    cluster.run(0.1)
    assert isinstance(cluster.reply(request), WriteReply)
    assert {tuple(message.keys) for _, message in sent(cluster, RegisterPrepare)} == {(KEYS[0],)}
    assert values(cluster) == [b"1"] * len(KEYS)
    assert busy_keys_and_rounds(cluster) == (0, 0)


def test_nothing_is_done_where_too_few_owners_can_be_reached():
    cluster = written()
    for node in ("n2", "n3"):
        cluster.nodes["n1"].coordinator.peer_down(node)
    reply = cluster.reply(write(cluster, b"1"))
    assert reply.code == FailureCode.UNAVAILABLE
    assert {rec.body_of(cluster.held(key)["n1"]) for key in KEYS} == {b"\x010"}


def full(cluster, node):
    table = cluster.nodes[node].table
    memory_limit = make_memory_limit(table, table.held_bytes + 1, evicts=False)
    cluster.nodes[node].coordinator.replicas.memory_limit = memory_limit


def test_an_owner_without_room_leaves_it_to_the_others():
    cluster = written()
    full(cluster, "n2")
    request = write(cluster, b"v" * 900)
    cluster.run(0.5)
    assert isinstance(cluster.reply(request), WriteReply)
    assert values(cluster, "n3") == [b"v" * 900] * len(KEYS)


def test_a_lost_message_is_repeated():
    cluster = written()
    cluster.cut = {("n1", "n2"), ("n1", "n3")}
    request = write(cluster, b"1")
    cluster.run(0.1)
    cluster.cut = {("n1", "n3")}
    cluster.run(0.3)
    assert isinstance(cluster.reply(request), WriteReply)
    cluster.run(3.0)
    assert [(node, sorted(keys)) for node, keys, _ in cluster.missed] == [("n3", sorted(KEYS))]
    assert busy_keys_and_rounds(cluster) == (0, 0)


def test_an_unanswered_round_times_out_and_frees_its_keys():
    cluster = written()
    cluster.cut = {("n1", "n2"), ("n1", "n3")}
    request = write(cluster, b"1", timeout_s=0.1)
    cluster.run(0.15)
    reply = cluster.reply(request)
    assert isinstance(reply, Refused)
    assert reply.code == FailureCode.TIMEOUT
    assert busy_keys_and_rounds(cluster) == (0, 0)
    cluster.cut = set()
    request = write(cluster, b"2")
    cluster.run(0.5)
    assert isinstance(cluster.reply(request), WriteReply)
    assert values(cluster) == [b"2"] * len(KEYS)


def test_keys_beyond_the_limit_of_proposals_wait():
    cluster = written()
    queues = cluster.nodes["n1"].coordinator._parts.key_queues
    queues._under_way = PROPOSALS_MAX - len(KEYS) + 1
    write(cluster, b"1")
    assert len(queues.ready) == 1
