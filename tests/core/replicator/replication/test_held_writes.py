"""In a stream of small writes, the owner that a majority does not need gets several at a time."""

import attrs
import pytest

from cluster.core.messages.operations import ReplicaWrite
from cluster.core.owners.quickest import RACE_S
from cluster.core.replicator.common.output import HELD_S
from cluster.core.replicator.replication.writes import SMALL_KEYS_MAX
from cluster.core.storage.clock import STAMP_BYTES, boot_of, hlc_of, stamp
from cluster.core.types import COUNTER_BITS, Level
from tests.core.replicator.replication.coordination import Cluster

GAP_S = 0.0015


@pytest.fixture
def cluster():
    """Return a cluster in which n3 has answered the last write of n1 before n2."""
    cluster = Cluster()
    cluster.delay_s, cluster.lag_s = (0.0002, 0.0002), {"n2": 0.0005}
    write(cluster, b"first")
    return cluster


def write(cluster, key, level=Level.QUORUM):
    """Write a key and wait a moment; return the reply, or None."""
    request = cluster.write("n1", {key: b"v"}, level)
    cluster.run(GAP_S)
    return cluster.reply(request)


def holders(cluster, key):
    return [node for node, record in cluster.held(key).items() if record]


def test_the_slower_owner_gets_the_writes_later_and_in_their_order(cluster):
    keys = [b"a", b"b", b"c"]
    for key in keys:
        assert not write(cluster, key).failures
        assert holders(cluster, key) == ["n1", "n3"]
    cluster.run(HELD_S)
    got = [each for _, to, each in cluster.sent if to == "n2" and isinstance(each, ReplicaWrite)]
    assert [each.keys for each in got] == [[key] for key in (b"first", *keys)]
    cluster.run()
    assert (cluster.missed, cluster.nodes["n1"].coordinator.counters.resends) == ([], 0)


@pytest.mark.parametrize(
    "act",
    [
        lambda cluster: cluster.read("n1", [b"other"], Level.ALL),
        lambda cluster: cluster.nodes["n1"].coordinator.send_background_work(),
        lambda cluster: cluster.nodes["n1"].coordinator.peer_down("n3"),
    ],
    ids=["another message", "a shutdown", "a lost peer"],
)
def test_held_writes_leave_early(cluster, act):
    write(cluster, b"a")
    act(cluster)
    cluster.pump(cluster.nodes["n1"])
    cluster.run(GAP_S)
    assert holders(cluster, b"a") == ["n1", "n2", "n3"]


def test_other_writes_go_to_all_owners_at_once(cluster):
    for key, level in ((b"one", Level.ONE), (b"all", Level.ALL)):
        write(cluster, key, level)
    cluster.write("n1", {b"%d" % at: b"v" for at in range(SMALL_KEYS_MAX + 1)})
    cluster.run(HELD_S)
    write(cluster, b"after a pause")
    assert cluster.nodes["n1"].coordinator.counters.writes_held == 0


def test_a_silent_owner_delays_writes_briefly_and_loses_the_next_race(cluster):
    cluster.cut.add(("n1", "n3"))
    until = cluster.now + RACE_S
    while cluster.now < until:
        request = cluster.write("n1", {b"a": b"v"})
        cluster.run(GAP_S)
        cluster.write("n1", {b"b": b"v"})
        cluster.run(HELD_S * 0.95)
        assert cluster.reply(request)
    write(cluster, b"race")
    assert write(cluster, b"c")


def test_a_refusal_sends_the_write_to_the_other_owner_at_once(cluster):
    cluster.nodes["n3"].table.apply(b"a", newer(cluster))
    cluster.write("n1", {b"a": b"v"})
    cluster.run(GAP_S)
    assert cluster.held(b"a")["n2"] is not None


def newer(cluster):
    """Return a record that is stamped a little later than the next write."""
    record = cluster.held(b"first")["n1"]
    return stamp(hlc_of(record) + (100 << COUNTER_BITS), boot_of(record)) + record[STAMP_BYTES:]


def test_held_writes_are_not_sent_under_a_later_ring_and_become_hints(cluster):
    write(cluster, b"a")
    node = cluster.nodes["n1"]
    node.coordinator.set_view(attrs.evolve(cluster.view, epoch=2))
    cluster.pump(node)
    cluster.run(2 * HELD_S)
    assert holders(cluster, b"a") == ["n1", "n3"]
    assert [(node, keys) for node, keys, _ in cluster.missed] == [("n2", [b"a"])]
