"""Owners that writes have left out: for how long they are reported, and what readers do then."""

import pytest

from cluster.core.owners.skipped_owners import LEFT_OUT_MS, YOUNG_MS, LeftOutOwners
from cluster.core.replication.quorum import ReadRound
from cluster.core.storage import record as rec
from cluster.core.storage.clock import stamp
from cluster.core.values import COUNTER_BITS
from tests.core.replication.coordination import Cluster

NOW_MS = 1_700_000_000_000


def test_an_owner_is_reported_for_a_while_and_never_for_longer():
    owners = LeftOutOwners()
    assert owners.told(1.0) == []
    owners.note([("n3", 10 * LEFT_OUT_MS)], 1.0)
    owners.note([("n3", 5)], 1.1)
    [(node, left_ms)] = owners.told(1.2)
    assert node == "n3"
    assert left_ms == pytest.approx(LEFT_OUT_MS - 200, abs=2)
    assert owners.told(1.0 + LEFT_OUT_MS / 1000) == []


@pytest.mark.parametrize(("age_ms", "is_written_back"), [(10, True), (YOUNG_MS + 10, False)])
def test_the_copy_of_such_an_owner_does_not_count_for_young_records(age_ms, is_written_back):
    record = rec.make(stamp((NOW_MS - age_ms) << COUNTER_BITS, 1), b"\x01v")
    round_ = ReadRound(1, ("n1", "n2", "n3"), 2, 2, "n1", keys=[b"k"], copies=[record])
    round_.note_left_out([("n3", 390)], NOW_MS)
    round_.note_left_out([("n3", 10)], NOW_MS)
    assert round_.left_out == {"n3": 390}
    round_.answer("n3", 1, 1, [], [])
    outcome = round_.resolve()
    assert outcome.records == [record]
    assert outcome.write_back == ({("n1",): [0]} if is_written_back else {})


def test_steady_reads_do_not_keep_an_owner_left_out():
    """Each write-back passed the report on, and renewed it by its own time under way."""
    cluster = Cluster(3, 1)
    cluster.delay_s = (0.002, 0.005)
    nodes, keys = cluster.nodes, [b"k%d" % number for number in range(20)]
    nodes["n1"].coordinator.peer_down("n3")
    cluster.write("n1", dict.fromkeys(keys, b"v"))
    nodes["n1"].coordinator.peer_up("n3", nodes["n3"].boot)
    cluster.pump(nodes["n1"])
    until = cluster.now + 2 * LEFT_OUT_MS / 1000
    while cluster.now < until:
        cluster.read(cluster.rng.choice(list(nodes)), [cluster.rng.choice(keys)])
        cluster.run(0.001)
    assert any(node.coordinator.counters.write_backs for node in nodes.values())
    assert not any(node.coordinator.context.left_out.told(cluster.now) for node in nodes.values())


def test_a_write_back_asks_an_owner_again_as_soon_as_it_is_no_longer_left_out():
    cluster = Cluster(3, 1)
    n1, _, n3 = cluster.nodes.values()
    n1.coordinator.peer_down("n3")
    cluster.write("n1", {b"k": b"v"})
    cluster.run(LEFT_OUT_MS / 1000 - 0.01)
    n1.coordinator.peer_up("n3", n3.boot)
    n1.coordinator.peer_down("n2")
    cluster.cut = {("n1", "n2"), ("n2", "n1")}
    read = cluster.read("n1", [b"k"])
    cluster.run(0.03)
    assert rec.value_of(cluster.reply(read).records[0]) == b"v"
