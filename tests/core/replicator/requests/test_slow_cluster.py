"""Resends add little load to a cluster that already has too much to do."""

import pytest

from cluster.core.messages.operations import ReplicaRead, ReplicaWrite
from tests.core.replicator.replication.coordination import Cluster

REQUESTS = 400
WARM_UP = 100


def play(cluster):
    """Send a write and a read 50 times a second; return how many messages to owners each pair
    takes.
    """
    requests, sent = [], 0
    for number in range(REQUESTS):
        if number == WARM_UP:
            sent = len(cluster.sent)
        key = b"%d" % number
        write = cluster.write("n1", {key: b"v"}, timeout_s=20.0)
        requests += [write, cluster.read("n1", [b"%d" % (number // 2)], timeout_s=20.0)]
        cluster.run(0.02)
    asked = [
        each for _, _, each in cluster.sent[sent:] if isinstance(each, (ReplicaWrite, ReplicaRead))
    ]
    cluster.run(20.0)
    for each in requests:
        assert not cluster.reply(each).failures
    return len(asked) / (REQUESTS - WARM_UP)


@pytest.mark.slow
@pytest.mark.parametrize("slow", [("n1", "n2", "n3"), ("n3",)])
def test_slow_replicas_cause_few_resends(slow):
    quick, busy = Cluster(3), Cluster(3)
    busy.lag_s = dict.fromkeys(slow, 0.5)
    assert play(busy) < 1.35 * play(quick)


@pytest.mark.slow
def test_a_lost_message_is_still_resent_soon():
    cluster = Cluster(3, seed=3)
    cluster.drop = 0.1
    took_s = []
    for number in range(1_000):
        began = cluster.now
        write = cluster.write("n1", {b"%d" % number: b"v"})
        while not any(reply.request_id == write for _, reply in cluster.replies[-3:]):
            cluster.run(0.005)
        took_s.append(cluster.now - began)
    late = sorted(took_s)[-10:]
    assert late[0] < 0.25, "one of a hundred is repeated once, and hardly any more often"
