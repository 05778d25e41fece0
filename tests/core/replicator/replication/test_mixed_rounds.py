"""Keys with different owners share a round: one message for each node, one outcome for each key."""

from collections import Counter

import pytest

from cluster.core.messages.operations import (
    AtomicKind,
    FailureCode,
    Read,
    Refused,
    ReplicaRead,
    ReplicaWrite,
    Write,
)
from cluster.core.messages.paxos import RegisterAccept, RegisterPrepare
from cluster.core.storage import record as rec
from cluster.core.storage.clock import is_ballot
from cluster.core.storage.integers import body_of_integer
from cluster.core.types import Level
from tests.core.replicator.replication.coordination import Cluster, change_settings

KEYS = [b"key%d" % number for number in range(100)]
ITEMS = {key: key + b"!" for key in KEYS}
SILENT = {"n2", "n3"}


def twelve_nodes(*, written=True):
    cluster = Cluster(12)
    if written:
        cluster.write("n1", ITEMS)
        cluster.run()
        cluster.sent.clear()
    return cluster


def sent(cluster, kind):
    return [(target, each) for _, target, each in cluster.sent if isinstance(each, kind)]


def most_sent_to_one_node(cluster, kind):
    return max(Counter(target for target, _ in sent(cluster, kind)).values(), default=0)


def owners(cluster, key):
    return set(cluster.view.owners_of(key))


def values(reply):
    return [record and rec.value_of(record) for record in reply.records]


def silence(cluster, nodes=SILENT):
    """Let nodes hang; return the keys that have no quorum without them."""
    cluster.cut = {("n1", node) for node in nodes}
    stuck = [key for key in KEYS if len(owners(cluster, key) - nodes) < 2]
    assert len(nodes) < 2 or 0 < len(stuck) < 10
    return stuck


@pytest.mark.parametrize("level", [Level.QUORUM, Level.LINEARIZABLE])
def test_resends_for_another_request_do_not_deliver_a_write_after_its_timeout(level):
    cluster = twelve_nodes(written=False)
    foreign = [key for key in KEYS if "n1" not in owners(cluster, key)]
    first = foreign[0]
    candidates = (b"other%d" % number for number in range(10_000))
    second = next(key for key in candidates if owners(cluster, key) == owners(cluster, first))
    cluster.write("n1", {first: b"old", second: b"old"}, level)
    cluster.run()
    cluster.sent.clear()
    impatient = Write(100, level, cluster.now + 1, [first], [b"\x01new"], 0)
    patient = Write(101, level, cluster.now + 10, [second], [b"\x01new"], 0)
    cluster.submit("n1", impatient, patient)
    while not sent(cluster, ReplicaWrite | RegisterAccept):
        cluster.run(0.0001)
    cluster.cut = {("n1", node) for node in cluster.nodes}
    cluster.run(2)
    cluster.cut = set()
    cluster.run(10)
    assert {rec.value_of(each) for each in cluster.held(first).values() if each} == {b"old"}
    assert {rec.value_of(each) for each in cluster.held(second).values() if each} == {b"new"}


def singles(cluster, make):
    """Submit a request for each key in one frame; return their ids by key."""
    ids = {key: next(cluster._requests) for key in KEYS}
    cluster.submit("n1", *(make(ids[key], cluster.now + 2.0, key) for key in KEYS))
    return ids


def write_of(request_id, deadline, key):
    return Write(request_id, Level.QUORUM, deadline, [key], [b"\x01new"])


def read_of(request_id, deadline, key):
    return Read(request_id, Level.QUORUM, deadline, [key])


@pytest.mark.parametrize("level", [Level.ONE, Level.QUORUM, Level.ALL])
def test_a_batch_is_one_message_for_each_node_with_the_keys_that_it_owns(level):
    cluster = twelve_nodes(written=False)
    request = cluster.write("n1", ITEMS, level)
    cluster.run()
    assert (cluster.reply(request).failures, cluster.reply(request).asked) == ([], 3)
    assert most_sent_to_one_node(cluster, ReplicaWrite) == 1
    for key in KEYS:
        assert {node for node, held in cluster.held(key).items() if held} == owners(cluster, key)
    request = cluster.read("n1", [*KEYS, b"absent"], level)
    cluster.run()
    reply = cluster.reply(request)
    assert values(reply) == [*ITEMS.values(), None]
    assert most_sent_to_one_node(cluster, ReplicaRead) == 1
    local = sum("n1" in owners(cluster, key) for key in [*KEYS, b"absent"])
    answers = (len(KEYS) + 1) * level.needed(3)
    assert sum(len(each.keys) for _, each in sent(cluster, ReplicaRead)) == answers - local
    assert (cluster.missed, cluster.doubtful) == ([], [])


@pytest.mark.slow
@pytest.mark.parametrize(("make", "kind"), [(write_of, ReplicaWrite), (read_of, ReplicaRead)])
def test_single_requests_share_the_messages_and_each_node_sees_only_its_chains(make, kind):
    """A chain is the trace id of a request. Its lower 32 bits are the request id."""
    cluster = twelve_nodes()
    ids = singles(cluster, make)
    cluster.run(0.005)
    assert not any(cluster.reply(each).failures for each in ids.values())
    assert most_sent_to_one_node(cluster, kind) == 1
    for _, message in sent(cluster, kind):
        assert [chain & 0xFFFFFFFF for chain in message.chains] == [ids[k] for k in message.keys]


def test_an_atomic_batch_is_one_message_for_each_node_and_phase():
    cluster = twelve_nodes(written=False)
    keys = [key for key in KEYS if "n1" in owners(cluster, key)]
    for total in (1, 2):
        cluster.sent.clear()
        request = cluster.atomic("n1", AtomicKind.INCREMENT, keys, [body_of_integer(1)] * len(keys))
        cluster.run()
        assert {rec.body_of(each) for each in cluster.reply(request).records} == {
            body_of_integer(total)
        }
        assert most_sent_to_one_node(cluster, RegisterPrepare) == (1 if total == 1 else 0)
        assert most_sent_to_one_node(cluster, RegisterAccept) == 1


def test_registers_that_this_node_wrote_last_are_written_in_one_round():
    cluster = twelve_nodes(written=False)
    items = {key: b"1" for key in KEYS if "n1" in owners(cluster, key)}
    for _ in range(2):
        cluster.sent.clear()
        request = cluster.write("n1", items, Level.LINEARIZABLE)
        cluster.run(0.1)
        assert not cluster.reply(request).failures
    assert not sent(cluster, RegisterPrepare)
    assert most_sent_to_one_node(cluster, RegisterAccept) == 1


@pytest.mark.parametrize("make", [write_of, read_of])
def test_two_silent_nodes_delay_only_the_requests_that_need_them(make):
    cluster = twelve_nodes()
    stuck = silence(cluster)
    ids = singles(cluster, make)
    cluster.run(0.1)
    assert [key for key in KEYS if cluster.reply(ids[key]) is None] == stuck
    cluster.run()
    failed = {key: each for key in KEYS if type(each := cluster.reply(ids[key])) is Refused}
    assert list(failed) == stuck
    assert all("1 of 2" in each.message for each in failed.values())


@pytest.mark.parametrize("level", [Level.QUORUM, Level.LINEARIZABLE])
@pytest.mark.parametrize("method", ["write", "read"])
def test_a_batch_fails_only_for_the_keys_without_a_quorum(method, level):
    cluster = twelve_nodes()
    stuck = silence(cluster)
    request = getattr(cluster, method)("n1", ITEMS, level)
    cluster.run()
    assert sorted(KEYS[each.index] for each in cluster.reply(request).failures) == sorted(stuck)


@pytest.mark.slow
def test_silent_owners_get_hints_for_their_keys_and_failed_keys_are_compared():
    cluster = twelve_nodes()
    stuck = silence(cluster)
    cluster.write("n1", ITEMS)
    cluster.run()
    assert cluster.doubtful == stuck
    assert {node: keys for node, keys, _ in cluster.missed} == {
        node: [key for key in KEYS if node in owners(cluster, key) and key not in stuck]
        for node in SILENT
    }


def test_an_unreachable_node_costs_one_more_write_for_the_keys_that_ask_first():
    cluster = twelve_nodes()
    cluster.nodes["n1"].coordinator.peer_down("n2")
    request = cluster.write("n1", ITEMS)
    cluster.run(0.005)
    assert not cluster.reply(request).failures
    assert most_sent_to_one_node(cluster, ReplicaWrite) == 2
    assert [node for node, *_ in cluster.missed] == ["n2"]


def test_a_hedge_asks_other_owners_for_the_keys_of_a_silent_node():
    cluster = twelve_nodes()
    silence(cluster, {"n5"})
    request = cluster.read("n1", KEYS)
    cluster.run(0.1)
    assert values(cluster.reply(request)) == list(ITEMS.values())
    assert cluster.nodes["n1"].coordinator.counters.read_hedges_won == 1


def test_only_a_key_with_a_newer_record_is_written_again():
    cluster = twelve_nodes()
    cluster.nodes["n9"].skew_ms = 200
    key = next(key for key in KEYS[50:] if "n1" not in owners(cluster, key))
    cluster.write("n9", {key: b"ahead"})
    cluster.run(0.01)
    request = cluster.write("n1", ITEMS)
    cluster.run()
    assert [KEYS[index] for index, _ in cluster.reply(request).restamped] == [key]
    assert {rec.value_of(each) for each in cluster.held(key).values() if each} == {ITEMS[key]}


def test_a_register_among_the_keys_stays_one():
    cluster = twelve_nodes()
    cluster.write("n1", {KEYS[70]: b"register"}, Level.LINEARIZABLE)
    cluster.run()
    cluster.write("n1", ITEMS)
    cluster.run()
    request = cluster.read("n1", KEYS)
    cluster.run()
    reply = cluster.reply(request)
    assert values(reply) == list(ITEMS.values())
    assert [at for at, each in enumerate(reply.records) if is_ballot(each)] == [70]


def test_only_keys_whose_replicas_differ_are_read_again():
    cluster = twelve_nodes()
    key = next(key for key in KEYS if "n1" not in owners(cluster, key))
    for number, node in enumerate(sorted(owners(cluster, key))):
        held = cluster.nodes[node].table.get(key)
        # Byte 7 is the lowest of the clock reading, so each owner gets another, newer stamp.
        cluster.nodes[node].table.apply(key, held[:7] + bytes((held[7] + 1 + number,)) + held[8:])
    request = cluster.read("n1", KEYS)
    cluster.run()
    record = cluster.reply(request).records[KEYS.index(key)]
    assert list(cluster.held(key).values()).count(record) >= 2
    assert cluster.nodes["n1"].coordinator.counters.reads_apart == 1


def test_answers_that_do_not_fit_into_one_reply_come_in_pieces():
    cluster = twelve_nodes(written=False)
    items = {key: key * 190 for key in KEYS}
    cluster.write("n1", items)
    cluster.run()
    change_settings(cluster.nodes["n1"].coordinator, client_reply_bytes_max=1 << 20)
    request = cluster.read("n1", KEYS)
    cluster.run(0.02)
    assert values(cluster.reply(request)) == list(items.values())
    assert most_sent_to_one_node(cluster, ReplicaRead) > 1


def test_the_answer_of_a_node_that_has_restarted_since_does_not_count():
    cluster = twelve_nodes()
    cluster.lag_s = {"n5": 0.01}
    request = cluster.read("n1", KEYS)
    cluster.run(0.005)
    keys_asked_of_n6 = next(each.keys for node, each in sent(cluster, ReplicaRead) if node == "n6")
    cluster.nodes["n1"].coordinator.learn_boot("n6", cluster.nodes["n6"].boot + 1)
    cluster.run()
    assert values(cluster.reply(request)) == list(ITEMS.values())
    assert cluster.nodes["n1"].coordinator.counters.reads_apart == len(keys_asked_of_n6)


@pytest.mark.slow
@pytest.mark.parametrize(("level", "silent"), [(Level.QUORUM, SILENT), (Level.ALL, {"n2"})])
def test_a_key_whose_replicas_differ_does_not_wait_for_keys_without_a_quorum(level, silent):
    cluster = twelve_nodes()
    cluster.cut = {("n1", "n5")}
    cluster.write("n1", dict.fromkeys(KEYS, b"new"))
    cluster.run()
    cluster.cut = {("n1", node) for node in silent}
    request = cluster.read("n1", KEYS, level)
    cluster.run()
    stuck = [key for key in KEYS if len(owners(cluster, key) - silent) < level.needed(3)]
    assert sorted(KEYS[each.index] for each in cluster.reply(request).failures) == sorted(stuck)


def owned_by(cluster, *nodes):
    return next(key for key in KEYS if owners(cluster, key) == set(nodes))


@pytest.mark.parametrize("level", [Level.QUORUM, Level.LINEARIZABLE])
def test_a_key_for_which_owners_have_no_room_fails_no_other_keys(level):
    cluster = Cluster(5)
    large, others = owned_by(cluster, "n2", "n3", "n4"), owned_by(cluster, "n1", "n2", "n3")
    for node in SILENT:
        no_room = lambda keys, *_: FailureCode.FULL * (large in keys)  # noqa: E731
        cluster.nodes[node].replica.no_room = no_room
    request = cluster.write("n1", {large: b"v", others: b"v"}, level)
    cluster.run()
    assert [each.index for each in cluster.reply(request).failures] == [0]


def test_a_chosen_register_is_answered_although_the_node_has_paused():
    cluster = Cluster(5)
    stuck, chosen = owned_by(cluster, "n1", "n2", "n3"), owned_by(cluster, "n1", "n4", "n5")
    cluster.write("n1", {stuck: b"0", chosen: b"0"}, Level.LINEARIZABLE)
    cluster.run(0.1)
    cluster.cut = {("n1", node) for node in SILENT}
    cluster.submit(
        "n1",
        Write(901, Level.LINEARIZABLE, cluster.now + 0.15, [stuck], [b"\x01v"]),
        Write(902, Level.LINEARIZABLE, cluster.now + 2.0, [chosen], [b"\x01v"]),
    )
    cluster.run(0.004)
    cluster.now += 0.21
    cluster.tick(cluster.nodes["n1"])
    assert not cluster.reply(902).failures
