"""What the client cannot know on the direct path, it leaves to a coordinator."""

import pytest

from cluster.core.messages.operations import DirectWrite, Write
from cluster.core.storage.clock import stamp
from cluster.core.storage.record import value_of
from cluster.core.values import COUNTER_BITS
from tests.client.kit.direct_world import Caller, DirectWorld

KEY, OTHER = b"a", b"b"


class SlowSecondAttempt(DirectWorld):
    """While `held_back` is a list, it takes every write of the first caller but its first."""

    held_back = None
    first_id = None

    def receive(self, caller, address, number, node, flush):
        ids = [each.request_id for each in flush.messages if isinstance(each, DirectWrite | Write)]
        if ids and self.held_back is not None and caller is next(iter(self.callers.values())):
            self.first_id = self.first_id or ids[0]
            if ids[0] != self.first_id:
                self.held_back.append((caller, address, number, node, flush))
                return
        super().receive(caller, address, number, node, flush)


class RecoversOtherKey:
    """The copies of a node that votes for `KEY`, and not yet for `OTHER`."""

    non_voting_bits, refusing_bits = 1, 0

    def non_voting_in(self, keys):
        return int(OTHER in keys)

    def answers(self, keys):
        return OTHER not in keys


@pytest.mark.parametrize("cause", ["recovery", "skew"])
def test_a_write_is_not_stamped_again_while_an_owner_may_hold_it_with_a_vote(cause):
    world = SlowSecondAttempt(3, direct=(True, False))
    world.delay_s = (0.0005, 0.0005)
    writer, other = world.callers.values()
    n1, n2, n3 = world.nodes.values()
    if cause == "recovery":
        n3.replica._voting = RecoversOtherKey()
    else:
        n1.skew_ms, n2.skew_ms, n3.skew_ms = 150, 150, -150
        writer.get(OTHER)
        world.run(0.5)
    world.lag_s["n2"] = 0.02  # so n3 prefers n1 for its reads
    for _ in range(20):
        world.read("n3", [KEY])
        world.run(0.03)
    world.lag_s["n2"] = 0.0003
    world.run(0.03)
    n2.table.apply(KEY, stamp((world.wall_ms(n2) + 2) << COUNTER_BITS, n2.boot) + b"\x01rival")

    world.held_back = []
    write = writer.set(KEY, OTHER) if cause == "recovery" else writer.set(KEY)
    world.run(0.003)
    read = world.read("n3", [KEY])
    world.run(0.005)
    assert value_of(world.reply(read).records[0]) == b"1/0"
    delete = other.delete(KEY)
    world.run(0.013)
    assert (delete.done, write.done) == (True, False)
    held_back, world.held_back = world.held_back, None
    for each in held_back:
        world.receive(*each)
    world.run(0.5)
    last = other.get(KEY)
    world.run(0.1)
    assert isinstance(write.outcomes[0], bytes)
    assert value_of(last.outcomes[0]) == b""


def test_a_value_does_not_expire_early_after_all_clocks_were_set_back():
    world = DirectWorld(3, direct=(False,))
    (writer,) = world.callers.values()
    writer.set(OTHER)
    world.run(0.2)
    for node in world.nodes.values():
        node.skew_ms = -600_000
    world.run(1)
    reader = Caller(world, 7, direct=True)
    world.callers[reader.session_id] = reader
    world.run(0.5)
    reader.get(OTHER)
    writer.set(KEY, ttl_ms=300_000)
    world.run(0.2)
    read = reader.get(KEY)
    world.run(0.2)
    assert value_of(read.outcomes[0]) == b"1/1"
