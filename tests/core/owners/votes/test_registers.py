"""An answer counts as what its owner was when it gave it, whichever rounds follow."""

import pytest

from cluster.core.messages.operations import AtomicKind, FailureCode, Origin, ReplicaWrite, Write
from cluster.core.messages.paxos import RegisterAccept, RegisterAccepted
from cluster.core.replication import context
from cluster.core.storage.integers import body_of_integer, integer_of_body
from cluster.core.storage.record import body_of, value_of
from cluster.core.values import Level
from tests.core.replication.changing_ring import ChangingCluster
from tests.core.replication.coordination import Cluster
from tests.core.replication.recovering import RecoveringOwner

LEVEL = Level.LINEARIZABLE
LARGE = [b"large-%d" % number for number in range(15)]
"""With 900 bytes for each, these keys need two answers."""


def changing():
    cluster = ChangingCluster(4)
    cluster.begin(1, 2, 4)
    cluster.catch_up()
    return cluster


def apart(*others):
    return {pair for other in others for pair in (("n1", other), (other, "n1"))}


def test_a_refusal_gives_no_vote_to_what_an_owner_accepted_while_it_recovered():
    cluster = changing()
    cluster.write("n1", {b"k": b"0"}, LEVEL)
    cluster.run(0.2)
    cluster.cut = apart("n3", "n4")
    cluster.write("n3", {b"k": b"first"}, LEVEL)
    cluster.run(0.2)
    owner = RecoveringOwner(cluster, "n2")
    second = cluster.write("n1", {b"k": b"second"}, LEVEL)
    cluster.run(0.02)
    owner.recover()
    cluster.run(0.5)
    cluster.cut = set()
    cluster.run(3)
    read = cluster.read("n3", [b"k"], LEVEL)
    cluster.run(1)
    assert not cluster.reply(second).failures
    assert value_of(cluster.reply(read).records[0]) == b"second"


@pytest.mark.parametrize("away", [("n3", "n4"), ("n3",)])
def test_a_partial_answer_gives_no_vote_to_what_an_owner_told_while_it_recovered(away):
    cluster = changing()
    cluster.cut = apart("n2", "n3", "n4")
    cluster.write("n3", dict.fromkeys(LARGE, b"x" * 900) | {b"k": b"new"}, LEVEL)
    cluster.run(0.3)
    cluster.cut = apart(*away)
    cluster.lag_s["n4"] = 0.03
    owner = RecoveringOwner(cluster, "n2")
    read = cluster.read("n1", [*LARGE, b"k"], LEVEL)
    cluster.run(0.02)
    owner.recover()
    owner.announce()
    cluster.run(3)
    assert cluster.reply(read).records[-1] is not None


def test_the_vote_of_an_earlier_boot_is_dropped_between_two_rounds():
    class Losing(Cluster):
        deaf = ("n3", "n4", "n5")

        def deliver(self, sender, target, message, **options):
            if not (isinstance(message, RegisterAccept) and target in self.deaf):
                super().deliver(sender, target, message, **options)

    cluster = Losing(5)
    by_owners = {frozenset(cluster.view.owners_of(b"k%d" % at)): b"k%d" % at for at in range(200)}
    keys = [by_owners[frozenset(("n3", "n4", third))] for third in ("n2", "n5")]
    write = cluster.write("n1", dict.fromkeys(keys, b"v"), LEVEL)
    cluster.run(0.06)
    cluster.start("n2", 9000)
    cluster.deaf, cluster.cut = ("n4",), {("n1", "n2")}
    node = cluster.nodes["n1"]
    cluster._now = node.coordinator.wake_at
    cluster.tell_time(node)
    node.coordinator.tick()
    node.coordinator.on_reply("n2", RegisterAccepted(10**6, 9000, []))
    cluster.pump(node)
    cluster.run(3)
    failures = cluster.reply(write).failures
    assert [(each.index, each.code) for each in failures] == [(0, FailureCode.TIMEOUT)]


def test_a_second_prepare_does_not_accept_a_lock_above_the_ceiling(monkeypatch):
    monkeypatch.setattr(context, "is_lease", lambda record: record.endswith(b"lock"))
    cluster = Cluster(3)
    node = cluster.nodes["n1"]
    cluster.write("n2", dict.fromkeys(LARGE, b"x" * 900), LEVEL)
    cluster.run(0.5)
    for key in LARGE:
        node.table.remove(key)
        cluster.nodes["n3"].table.remove(key)
    node.coordinator.context.ceiling = 1
    cluster.cut = {("n1", "n2"), ("n1", "n3")}
    cluster.sent.clear()
    cluster.write("n1", dict.fromkeys(LARGE, b"y") | {b"k": b"lock"}, LEVEL)
    for _, target, message in list(cluster.sent):
        promise = cluster.nodes[target].registers.serve(message, same_ring=True)
        node.coordinator.on_reply(target, promise)
    cluster.pump(node)
    assert node.coordinator._registers.queues[b"k"].proposal.record.endswith(b"lock")
    assert node.table.get(b"k") is None


def test_a_retired_register_is_no_vote_for_an_ordinary_record():
    class SlowWrites(Cluster):
        def send(self, source, target, message):
            if isinstance(message, ReplicaWrite) and source.id == "n2":
                self.at(self.now + 0.04, lambda: self.deliver(source, target, message))
            else:
                super().send(source, target, message)

    cluster = SlowWrites(3)
    cluster.write("n1", {b"k": b"old"}, LEVEL)
    cluster.run(0.2)
    cluster.delete("n1", [b"k"], LEVEL)
    cluster.run(200)
    for node in cluster.nodes.values():
        node.coordinator.context.promises.retire_register(b"k")
    cluster.nodes["n2"].table.retired_registers.forget(b"k")
    cluster.write("n2", {b"k": b"new"})
    found = []
    for name in ("n1", "n3"):
        read = cluster.read(name, [b"k"], LEVEL)
        cluster.run(0.015)
        found.append(bool(cluster.reply(read).records[0]))
    assert found == sorted(found), "the second read has gone back"


def test_a_write_that_is_adopted_and_continued_in_one_proposal_takes_effect_once():
    cluster = Cluster(3)
    node = cluster.nodes["n1"]
    cluster.cut = {("n2", "n1")}
    cluster.atomic("n2", AtomicKind.INCREMENT, [b"k"], [body_of_integer(5)])
    cluster.run(20)
    cluster.cut = set()
    cluster.submit(
        "n1", Write(900, Level.QUORUM, cluster.now + 2, [b"k"], [body_of_integer(100)], 0)
    )
    cluster.run(0.0005)
    cluster.read("n1", [b"k"], LEVEL)
    missed = [cluster.nodes["n2"].table.get(b"k")]
    hint = ReplicaWrite(10**6, cluster.now + 2, [b"k"], missed, [], Origin.HINT)
    node.replica.write(hint, same_ring=True, sender="n2")
    cluster.pump(node)
    increment = cluster.atomic("n1", AtomicKind.INCREMENT, [b"k"], [body_of_integer(1)])
    cluster.run(3)
    read = cluster.read("n3", [b"k"], LEVEL)
    cluster.run(1)
    told = [integer_of_body(body_of(cluster.reply(each).records[0])) for each in (increment, read)]
    assert told in ([6, 100], [101, 101])
