"""When a write guesses its stamp, when it asks first, and how an undecided guess ends.

A guess is a stamp that was made without asking the owners. A final stamp was made after asking.
"""

import pytest

from cluster.core.messages.operations import (
    Expire,
    FailureCode,
    ReplicaReadReply,
    ReplicaWrite,
    ReplicaWriteReply,
    WriteReply,
)
from cluster.core.owners.recent_refusals import HEALTHY_AFTER_S
from cluster.core.storage import record as rec
from cluster.core.storage.clock import boot_of, is_final, stamp
from cluster.core.types import COUNTER_BITS, Level
from tests.core.replicator.replication.coordination import Cluster

KEY = b"k"


def hold_newer(cluster, *names, value=b"newer"):
    """Let owners hold a record from a clock that is ahead."""
    reading = cluster.wall_ms(cluster.nodes["n1"]) + 100 << COUNTER_BITS
    record = rec.make(stamp(reading, 9), b"\x01" + value)
    for name in names:
        cluster.nodes[name].table.apply(KEY, record)
    return record


def silence(cluster, *names):
    cluster.cut = {(other, name) for other in cluster.nodes for name in names}


def written(cluster, node="n1", level=Level.QUORUM):
    request = cluster.write(node, {KEY: b"v"}, level)
    cluster.run(0.05)
    return cluster.reply(request)


def test_a_calm_write_takes_one_round_trip():
    cluster = Cluster(3)
    assert not is_final(written(cluster).stamp)
    assert [type(each) for source, _, each in cluster.sent if source == "n1"] == [ReplicaWrite] * 2


@pytest.mark.parametrize("trouble", ["away", "recovering"])
def test_a_write_asks_first_and_gets_no_values(trouble):
    cluster = Cluster(3)
    newer, n1 = hold_newer(cluster, "n2", "n3", value=bytes(900)), cluster.nodes["n1"]
    if trouble == "away":
        n1.coordinator.peer_down("n3")
    else:
        n1.coordinator.set_recovering("n3", (1 << 256) - 1)
    found = written(cluster).stamp
    assert (found > newer, is_final(found), boot_of(found)) == (True, True, n1.boot)
    assert (n1.coordinator.counters.writes_asked_first, n1.coordinator.counters.restamps) == (1, 0)
    [answer] = [each for _, _, each in cluster.sent if isinstance(each, ReplicaReadReply)]
    assert list(map(len, answer.records)) == [rec.HEADER_BYTES]


def test_a_write_at_one_asks_only_its_own_replica():
    cluster = Cluster(3)
    for other in ("n2", "n3"):
        cluster.nodes["n1"].coordinator.peer_down(other)
    assert is_final(written(cluster, level=Level.ONE).stamp)


def test_writes_ask_first_for_a_while_after_a_refusal(monkeypatch):
    cluster = Cluster(3)
    monkeypatch.setattr(cluster.nodes["n3"].replica, "no_room", lambda *_: FailureCode.FULL)
    assert not is_final(written(cluster).stamp)
    monkeypatch.undo()
    assert is_final(written(cluster).stamp)
    cluster.run(HEALTHY_AFTER_S)
    assert not is_final(written(cluster).stamp)


def test_a_hung_owner_that_is_not_yet_suspected_leaves_no_write_undecided():
    cluster = Cluster(3)
    silence(cluster, "n3")
    assert not is_final(written(cluster).stamp)
    cluster.run(1.0)
    newer = hold_newer(cluster, "n2")  # n1 would hold a guess, n2 refuse it, and n3 never decide
    assert written(cluster).stamp > newer
    silence(cluster)
    written(cluster)
    assert not is_final(written(cluster).stamp)


def test_silent_owners_fail_only_their_keys_of_a_batch_that_asks_first():
    cluster, keys = Cluster(7), [b"k%d" % number for number in range(60)]
    cluster.nodes["n1"].coordinator.peer_down("n2")
    silence(cluster, "n2", "n3")
    request = cluster.write("n1", dict.fromkeys(keys, b"v"))
    cluster.run()
    reply = cluster.reply(request)
    doomed = {at for at, key in enumerate(keys) if {"n2", "n3"} <= {*cluster.view.owners_of(key)}}
    assert {each.index for each in reply.failures} == doomed != set()
    for at in set(range(len(keys))) - doomed:
        record = dict(reply.restamped).get(at, reply.stamp) + b"\x01v"
        assert list(cluster.held(keys[at]).values()).count(record) >= 2


def undecided():
    """Begin a guess that n1 holds, n2 refuses and n3 never answers."""
    cluster = Cluster(3)
    newer = hold_newer(cluster, "n2")
    silence(cluster, "n3")
    request = cluster.write("n1", {KEY: b"guess"})
    cluster.run(0.3)
    assert cluster.reply(request) is None
    return cluster, request, newer


def test_an_undecided_guess_is_done_once_a_later_write_has_overtaken_it():
    cluster, request, newer = undecided()
    later = written(cluster, "n2")
    cluster.run(0.5)
    reply = cluster.reply(request)
    assert isinstance(reply, WriteReply)
    assert newer < reply.stamp < later.stamp
    assert rec.value_of(cluster.held(KEY)["n1"]) == b"v"


@pytest.mark.parametrize("level", [Level.ONE, Level.QUORUM])
def test_a_guess_that_owners_are_unsure_of_is_overtaken_at_either_level(level):
    cluster = Cluster(4)
    first, second, silent = cluster.view.owners_of(KEY)
    (coordinator,) = cluster.nodes.keys() - {first, second, silent}
    newer = hold_newer(cluster, first, second)
    cluster.nodes[second].table.overwritten.horizon = rec.stamp_of(newer)
    silence(cluster, silent)
    request = cluster.write(coordinator, {KEY: b"guess"}, level)
    cluster.run(0.3)
    assert cluster.reply(request) is None
    later = written(cluster, first)
    cluster.run(0.5)
    assert newer < cluster.reply(request).stamp < later.stamp


def test_guesses_that_one_write_overtakes_report_different_stamps():
    cluster = Cluster(3)
    hold_newer(cluster, "n2")
    silence(cluster, "n3")
    requests = [cluster.write("n1", {KEY: value}) for value in (b"a", b"b")]
    cluster.run(0.3)
    written(cluster, "n2")
    cluster.run(0.5)
    assert len({cluster.reply(each).stamp for each in requests}) == 2


def test_a_new_expiry_of_the_refusing_record_overtakes_nothing():
    cluster, request, _ = undecided()
    cluster.submit("n2", Expire(99, Level.QUORUM, cluster.now + 1, [KEY], 60_000))
    cluster.run()
    assert cluster.reply(request).code is FailureCode.TIMEOUT
    assert "n3 did not answer" in cluster.reply(request).message


@pytest.mark.slow
@pytest.mark.parametrize("level", [Level.ONE, Level.QUORUM])
@pytest.mark.parametrize("writers", [("n1", "n2", "n3"), ("n1", "n2")])
def test_readers_do_not_starve_while_owners_write_faster_than_messages_travel(writers, level):
    """Every record then meets a newer one at all other owners."""
    cluster = Cluster(3, 1)
    cluster.delay_s = (0.004, 0.006)
    if "n3" not in writers:
        for name in writers:
            cluster.nodes[name].coordinator.peer_down("n3")
    reads = []
    for step in range(400):
        for name in writers:
            cluster.write(name, {KEY: b"v"}, level)
        if 30 < step < 70:
            reads.append(cluster.read(writers[step % 2], [KEY], timeout_s=0.3))
        cluster.run(0.001)
    assert all(getattr(cluster.reply(each), "records", None) for each in reads)


def test_a_read_that_begins_again_asks_the_slow_owner_with_the_newer_record(monkeypatch):
    cluster = Cluster(3)
    cluster.lag_s["n2"] = 0.03
    for _ in range(50):
        cluster.read("n1", [b"other"])
        cluster.run(0.05)
    cluster.nodes["n1"].table.apply(KEY, rec.make(stamp(1, 1), b"\x01old"))
    newer = hold_newer(cluster, "n2")
    monkeypatch.setattr(cluster.nodes["n3"].replica, "no_room", lambda *_: FailureCode.FULL)
    read = cluster.read("n1", [KEY])
    cluster.run()
    assert cluster.reply(read).records == [newer]
    assert cluster.nodes["n1"].coordinator.counters.rereads == 1


def test_a_clock_that_was_far_ahead_once_leaves_its_owner_sure():
    cluster = Cluster(3)
    n3 = cluster.nodes["n3"]
    n3.clock.tick(cluster.wall_ms(n3) + 3_600_000)
    for _ in range(3):
        cluster.run(6)
        cluster.pump(n3)
    newer = hold_newer(cluster, "n2", "n3")
    assert written(cluster).stamp > newer


def test_an_answer_with_a_malformed_stamp_is_ignored():
    cluster = Cluster(3)
    cluster.write("n1", {KEY: b"v"})
    _, _, write = cluster.sent[0]
    reply = ReplicaWriteReply(write.round_id, cluster.nodes["n2"].boot, [(0, b"")])
    cluster.nodes["n1"].coordinator.on_reply("n2", reply)
    assert cluster.nodes["n1"].coordinator.counters.answers_invalid == 1
