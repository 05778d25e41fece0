"""A value that was read and deleted does not come back when its write goes on in another round."""

from unittest.mock import patch

import pytest

from cluster.core.messages.operations import Write
from cluster.core.ring import decisions
from cluster.core.ring.ring import RingView
from cluster.core.storage import record as rec
from cluster.core.storage.clock import client_boot, stamp
from cluster.core.values import COUNTER_BITS, Level
from tests.client.kit.direct_world import DirectWorld
from tests.core.replication.changing_ring import ChangingCluster, member
from tests.core.replication.coordination import CLIENT

KEYS = [b"key%d" % number for number in range(2000)]


class Joining(DirectWorld, ChangingCluster):
    """Five nodes, and n6, which is about to take `key` over from n4."""

    tells_at_once = 1.0

    def __init__(self):
        super().__init__(6, direct=(True,))
        self.delay_s = (0.0005, 0.0005)
        [self.caller] = self.callers.values()
        later = RingView.of(decisions.begin(self.view, map(member, range(1, 7)), removed=()))
        self.key = next(
            key
            for key in KEYS
            if set(later.rows[later.partition_of(key)]) == {"n1", "n2", "n4", "n6"}
            and "n4" not in later.target_table.rows[later.partition_of(key)]
        )

    def ring_of(self, _, replication_factor):
        return RingView(1, map(member, range(1, 6)), 256, replication_factor)

    def owned_by(self, *nodes):
        return next(key for key in KEYS if set(self.view.owners_of(key)) == set(nodes))

    def value_at(self, node):
        request = self.read(node, [self.key])
        self.run(0.005)
        [record] = self.reply(request).records
        return record and rec.value_of(record)

    def read_and_delete(self):
        """Read the value at n1 and n4, and delete it before n2 gets it."""
        cut, self.cut = self.cut, set()
        self.nodes["n4"].coordinator.peer_down("n2")
        assert self.value_at("n4")
        self.nodes["n4"].coordinator.peer_up("n2", self.nodes["n2"].boot)
        self.delete("n4", [self.key])
        self.run(0.005)
        assert not self.value_at("n4")
        self.cut = cut

    def join(self):
        self.begin(1, 2, 3, 4, 5, 6)
        self.catch_up()


def test_a_key_with_its_quorum_is_not_written_again_when_the_ring_changes():
    world = Joining()
    world.cut = {("n1", "n2"), ("n1", "n3")}
    request = world.write("n1", {world.key: b"v", world.owned_by("n1", "n2", "n3"): b"v"})
    world.run(0.005)
    world.read_and_delete()
    world.join()
    world.end(decisions.finish)
    world.catch_up()
    world.cut = set()
    world.run()
    assert (world.reply(request).failures, world.reply(request).restamped) == ([], [])
    assert not world.value_at("n1")


def test_a_client_does_not_hand_over_a_key_with_its_quorum_when_the_ring_changes():
    world = Joining()
    caller = world.caller
    world.cut_off(caller, "n2")
    world.cut_off(caller, "n3")
    with patch.object(caller, "settle"):
        written = caller.set(world.key)
        caller.set(world.owned_by("n1", "n2", "n3"))
    caller.settle()
    world.run(0.002)
    world.read_and_delete()
    caller.direct.restart()
    assert type(written.outcomes[0]) is bytes


@pytest.mark.parametrize("is_finished", [False, True])
def test_the_refusals_of_later_owners_do_not_make_a_write_begin_again(is_finished):
    world = Joining()
    world.cut = {("n1", "n2"), ("n4", "n1")}  # n4 stores the value, but n1 does not hear of it
    request = world.write("n1", {world.key: b"v"})
    world.run(0.005)
    world.read_and_delete()
    world.join()
    if is_finished:
        world.end(decisions.finish)
        world.catch_up()
    world.cut = set()
    world.run()
    assert not getattr(world.reply(request), "restamped", ())
    assert not world.value_at("n1")


def test_a_write_that_a_client_began_waits_for_an_unreachable_owner_beside_a_register():
    world = Joining()
    register, n1 = world.owned_by("n1", "n3", "n5"), world.nodes["n1"]
    world.write("n1", {register: b"r"}, Level.LINEARIZABLE)
    world.run(1.0)
    tried = stamp(world.wall_ms(n1) << COUNTER_BITS, client_boot(CLIENT))
    for node in ("n1", "n4"):
        world.nodes[node].table.apply(world.key, tried + b"\x01v")
    world.read_and_delete()
    world.run(1.0)
    n1.coordinator.peer_down("n4")
    world.submit(
        "n1",
        Write(901, Level.QUORUM, world.now + 2, [world.key], [b"\x01v"], tried=tried),
        Write(902, Level.QUORUM, world.now + 2, [register], [b"\x01w"]),
    )
    world.run(0.1)
    n1.coordinator.peer_up("n4", world.nodes["n4"].boot)
    world.pump(n1)
    world.run(1.0)
    assert world.reply(901).restamped == []
    assert not world.value_at("n1")
