"""Replicas that are being recovered take writes but do not vote, and a restart voids earlier
votes.
"""

import attrs

from cluster.core.messages.operations import FailureCode, Refused, ReplicaWriteReply
from cluster.core.owners.voting_replicas import VotingReplicas
from cluster.core.types import COUNTER_BITS, Level
from tests.core.replicator.replication.coordination import Cluster

ALL_PARTITIONS = (1 << 256) - 1
NO_PARTITIONS = 0


def recovering(cluster, *nodes):
    """Let these nodes recover everything, without the others knowing."""
    for node in nodes:
        voting = VotingReplicas(node, 256)
        voting.enter_ring(cluster.view, 1, {})
        cluster.nodes[node].replica._voting = voting


def recovered(cluster, *nodes):
    for node in nodes:
        cluster.nodes[node].replica._voting = None


def set_recovering(cluster, node, about, bits):
    """Set which replicas of a node are recovering, as another node or that node itself sees it."""
    told = cluster.nodes[node]
    told.coordinator.set_recovering(about, bits)
    cluster.pump(told)


def failure_of(reply):
    """Return the failure code of a request that was refused as a whole."""
    assert isinstance(reply, Refused), reply
    return reply.code


def test_an_ack_of_a_recovering_owner_is_none_and_the_record_is_there_all_the_same():
    cluster = Cluster()
    recovering(cluster, "n2", "n3")
    write = cluster.write("n1", {b"k": b"v"}, timeout_s=1.0)
    cluster.run(0.9)
    assert cluster.reply(write) is None
    assert None not in cluster.held(b"k").values()
    cluster.run(0.2)
    assert failure_of(cluster.reply(write)) is FailureCode.TIMEOUT
    assert cluster.nodes["n1"].coordinator.pending == 0
    assert cluster.nodes["n1"].coordinator.gauges()["rounds_write"] == 0


def test_a_write_that_everybody_has_is_done_when_enough_of_them_may_vote():
    cluster = Cluster()
    recovering(cluster, "n2", "n3")
    write = cluster.write("n1", {b"k": b"v"}, timeout_s=5.0)
    cluster.run(0.5)
    assert cluster.reply(write) is None
    recovered(cluster, "n2")
    set_recovering(cluster, "n1", "n2", NO_PARTITIONS)
    cluster.run(0.1)
    assert cluster.reply(write).failures == []


def test_an_owner_whose_ack_is_overtaken_by_the_news_that_it_is_warm_is_asked_again():
    cluster = Cluster()
    cluster.cut = {("n1", "n3")}
    recovering(cluster, "n2")
    cluster.lag_s = {"n2": 0.05}
    write = cluster.write("n1", {b"k": b"v"}, timeout_s=2.0)
    cluster.run(0.02)
    recovered(cluster, "n2")
    set_recovering(cluster, "n1", "n2", NO_PARTITIONS)
    cluster.run(1.0)
    assert cluster.reply(write).failures == []


def test_a_write_is_unavailable_at_once_if_a_majority_is_recovering():
    cluster = Cluster()
    set_recovering(cluster, "n1", "n2", ALL_PARTITIONS)
    set_recovering(cluster, "n1", "n3", ALL_PARTITIONS)
    write = cluster.write("n1", {b"k": b"v"})
    failure = cluster.reply(write)
    assert failure.code is FailureCode.UNAVAILABLE
    assert all(each in failure.message for each in ("1 of 3", "recovering: n2, n3"))
    assert cluster.sent == []


def test_a_read_asks_another_owner_at_once_and_fails_at_once_if_there_is_none():
    cluster = Cluster()
    cluster.write("n1", {b"k": b"v"}, Level.ALL)
    cluster.run(0.1)
    recovering(cluster, "n2")
    for _ in range(4):
        read = cluster.read("n1", [b"k"])
        cluster.run(0.01)
        assert cluster.reply(read).records[0].endswith(b"v")
    recovering(cluster, "n3")
    read = cluster.read("n1", [b"k"])
    cluster.run(0.01)
    assert failure_of(cluster.reply(read)) is FailureCode.UNAVAILABLE


def test_the_own_replica_of_a_coordinator_that_recovers_is_no_answer_and_no_ack():
    cluster = Cluster()
    cluster.write("n2", {b"k": b"v"}, Level.ALL)
    cluster.run(0.1)
    cluster.cut = {("n2", "n1"), ("n1", "n2")}
    set_recovering(cluster, "n1", "n1", ALL_PARTITIONS)
    read = cluster.read("n1", [b"k"], timeout_s=1.0)
    write = cluster.write("n1", {b"k": b"w"}, timeout_s=1.0)
    cluster.run(2.0)
    assert failure_of(cluster.reply(read)) is FailureCode.TIMEOUT
    assert failure_of(cluster.reply(write)) is FailureCode.TIMEOUT


def test_keys_whose_owners_recover_travel_apart_from_others():
    cluster = Cluster()
    keys = [b"k%d" % number for number in range(20)]
    first = cluster.view.partition_of(keys[0])
    set_recovering(cluster, "n1", "n2", 1 << first)
    set_recovering(cluster, "n1", "n3", 1 << first)
    write = cluster.write("n1", dict.fromkeys(keys, b"v"))
    cluster.run(0.1)
    same = {at for at, key in enumerate(keys) if cluster.view.partition_of(key) == first}
    assert {failure.index for failure in cluster.reply(write).failures} == same
    assert 0 < len(same) < len(keys)


def test_an_answer_that_tells_of_a_restart_voids_what_the_older_life_has_acked():
    """One owner acks and restarts. The later ack of a second owner names that new boot."""
    cluster = Cluster(5, replication_factor=3)
    key = next(
        key for key in (b"k%d" % n for n in range(100)) if "n1" not in cluster.view.owners_of(key)
    )
    restarted, witness, silent = cluster.view.owners_of(key)
    cluster.cut = {("n1", witness), ("n1", silent)}
    write = cluster.write("n1", {key: b"v"}, timeout_s=3.0)
    cluster.run(0.1)
    assert cluster.reply(write) is None
    (message,) = {id(m): m for s, t, m in cluster.sent if t == witness}.values()
    node, coordinator = cluster.nodes["n1"], cluster.nodes["n1"].coordinator
    ack = ReplicaWriteReply(message.round_id, cluster.nodes[witness].boot, [])
    later = attrs.evolve(ack, boots=[(restarted, cluster.nodes[restarted].boot + 100)])
    coordinator.on_reply(witness, later)
    cluster.pump(node)
    assert cluster.reply(write) is None, "only one owner is known to hold it"
    assert coordinator.counters.answers_void == 1


def test_an_answer_that_names_a_boot_far_ahead_counts_nowhere_and_voids_nothing():
    """Otherwise one peer that is wrong about an owner's boot could void that owner's votes
    forever.
    """
    cluster = Cluster()
    cluster.cut = {("n1", "n2"), ("n1", "n3")}
    write = cluster.write("n1", {b"k": b"v"}, timeout_s=3.0)
    cluster.run(0.1)
    node, coordinator = cluster.nodes["n1"], cluster.nodes["n1"].coordinator
    (round_id,) = {m.round_id for _, _, m in cluster.sent}
    wall_ms = cluster.wall_ms(node)
    year_ahead = (wall_ms + 365 * 86_400_000) << COUNTER_BITS
    ack = ReplicaWriteReply(round_id, cluster.nodes["n2"].boot, [], boots=[("n3", year_ahead)])
    coordinator.on_reply("n2", ack)
    cluster.pump(node)
    assert cluster.reply(write) is None, "what else it knows of restarts is not known here"
    assert coordinator.counters.boots_refused == 1
    coordinator.on_reply("n3", ReplicaWriteReply(round_id, cluster.nodes["n3"].boot, []))
    cluster.pump(node)
    assert cluster.reply(write).failures == [], "n3 counts as before"
    assert coordinator.counters.answers_void == 0


def test_a_node_that_restarted_is_believed_to_recover_until_it_tells():
    cluster = Cluster()
    routes = cluster.nodes["n1"].coordinator.routes
    assert routes.recovering_of("n2") == 0
    cluster.nodes["n1"].coordinator.learn_boot("n2", 9999)
    assert routes.recovering_of("n2") == ALL_PARTITIONS
    assert routes.route(routes.groups[0]).reachable == 2
    set_recovering(cluster, "n1", "n2", NO_PARTITIONS)
    assert routes.route(routes.groups[0]).reachable == 3
    assert routes.groups is cluster.view.table.groups
