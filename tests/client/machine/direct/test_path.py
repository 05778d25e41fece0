"""The rules of the direct path, and what happens without each of them.

Each rule has a case that needs it. Without the rule, the same case breaks a guarantee that callers
can see.
"""

from contextlib import contextmanager
from types import SimpleNamespace
from unittest.mock import patch

import pytest

from cluster.client.machine.core import KEYS_BEFORE_DIRECT
from cluster.client.machine.direct import rounds
from cluster.client.machine.direct.cluster_clock import ClusterClock
from cluster.client.machine.direct.path import DirectQuorums
from cluster.client.machine.direct.rounds import DirectWrites
from cluster.client.machine.operation import ReadOperation, WriteOperation
from cluster.core.key_limits import DIRECT_BATCH_KEYS_MAX
from cluster.core.messages.operations import Uncounted
from cluster.core.replication.quorum import ReadRound
from cluster.core.storage.clock import STAMP_BYTES, stamp
from cluster.core.storage.record import stamp_of, tombstone
from cluster.core.values import COUNTER_BITS, Level
from cluster.errors import Timeout, Unavailable
from tests.client.kit.direct_world import KEYS, DirectWorld

KEY = KEYS[0]


@contextmanager
def nothing_is_restamped():
    """Count a write as accepted by an owner that holds a newer record."""
    original = DirectWrites.take

    def take(self, node, reply, *times):
        reply.higher = []
        return original(self, node, reply, *times)

    with patch.object(DirectWrites, "take", take):
        yield


@contextmanager
def acks_count_whatever_the_stamp():
    """Acks for the previous stamp count for the next one, too."""
    original_take, original_begin, acked = DirectWrites.take, DirectWrites.begin, {}

    def take(self, node, reply, *times):
        for operation, _ in self.pieces:
            acked.setdefault(operation, {})[node] = reply.boot
        return original_take(self, node, reply, *times)

    def begin(self, request_id, at):
        original_begin(self, request_id, at)
        self.count.acked.update(acked.get(self.pieces[0][0], {}))

    with patch.object(DirectWrites, "take", take), patch.object(DirectWrites, "begin", begin):
        yield


@contextmanager
def boots_do_not_matter():
    """Answers of a node still count after it has lost its memory."""

    def learn_boot(self, node, _boot):
        self._boots[node] = 0

    with patch.object(DirectQuorums, "learn_boot", learn_boot):
        yield


@contextmanager
def nothing_is_written_back():
    """If owners differ, the newest record is the answer, although only a minority may have it."""

    class Careless(ReadRound):
        def resolve(self):
            outcome = super().resolve()
            outcome.write_back.clear()
            outcome.repair.clear()
            return outcome

    with patch.object(rounds, "ReadRound", Careless):
        yield


def far(world, caller, *names):
    """From now on drop all messages between a client and these nodes."""
    for name in names:
        world.cut_off(caller, name)


def read(world, reader, *names):
    """Read through the direct path from just these two owners, unless they disagree."""
    view = world.view
    owners, _ = view.owner_sets[view.groups[view.partition_of(KEY)]]
    turns = {frozenset((owners[at], owners[(at + 1) % 3])): at for at in range(3)}
    reader.direct._turn = turns[frozenset(names)] - 1
    reader.get(KEY)
    world.run(0.5)


def after_a_faster_clock(*, is_cut_off=False):
    """Let a client write a key after another client, which used a node whose clock is ahead."""
    world = DirectWorld(direct=(True, False, True))
    late, other, reader = world.callers.values()
    world.run(2.0)
    world.nodes["n1"].skew_ms = 200
    far(world, other, "n2", "n3")
    other.set(KEY)
    world.run(0.01)
    world.lag_s["n2"] = 0.005
    write = late.set(KEY)
    while is_cut_off and len(write.tried[0]) < 2 * STAMP_BYTES:
        world.run(0.0001)
    if is_cut_off:
        far(world, late, "n1", "n3")
    world.run(0.03)
    read(world, reader, "n1", "n3")
    return world


def cut_off_as_it_writes_again():
    """As `after_a_faster_clock`, but two owners do not get the restamped record."""
    return after_a_faster_clock(is_cut_off=True)


def while_an_owner_forgets():
    """Let an owner restart after its ack, while another owner is slow and the third one is cut
    off.
    """
    world = DirectWorld(direct=(True, True))
    writer, reader = world.callers.values()
    far(world, writer, "n3")
    world.lag_s["n2"] = 0.02
    writer.set(KEY)
    world.run(0.005)
    world.restart("n1")
    world.lag_s["n2"] = 0.0
    world.run(0.4)
    read(world, reader, "n1", "n3")
    return world


def after_a_death():
    """Let a client die when only one owner has its write; then another client reads it twice."""
    world = DirectWorld(direct=(True, True))
    writer, reader = world.callers.values()
    far(world, writer, "n2", "n3")
    writer.set(KEY)
    world.run(0.01)
    writer.die()
    read(world, reader, "n1", "n2")
    read(world, reader, "n2", "n3")
    return world


@pytest.mark.parametrize(
    ("case", "bug"),
    [
        (after_a_faster_clock, nothing_is_restamped),
        (cut_off_as_it_writes_again, acks_count_whatever_the_stamp),
        (while_an_owner_forgets, boots_do_not_matter),
        (after_a_death, nothing_is_written_back),
    ],
)
def test_a_rule_that_is_needed(case, bug):
    assert case().check() > 2
    with bug(), pytest.raises(AssertionError, match="is older than"):
        case().check()


def recover(world, names, uncounted):
    """Set what these nodes report about their copies: whether they vote, or are recovering."""
    voting = SimpleNamespace(
        refusing_bits=0,
        non_voting_bits=uncounted,
        any_of=lambda *_: False,
        non_voting_in=lambda _: uncounted,
        answers=lambda _: not uncounted,
    )
    partitions = (1 << world.view.virtual_nodes) - 1
    for name in names:
        world.nodes[name].replica._voting = voting
        for node in world.nodes.values():
            node.coordinator.context.routes.set_warming(name, partitions if uncounted else 0)


@pytest.mark.parametrize(("level", "names"), [(Level.ALL, ["n3"]), (Level.QUORUM, ["n2", "n3"])])
def test_a_write_waits_for_owners_that_recover_their_copies(level, names):
    world = DirectWorld(direct=(True,))
    (writer,) = world.callers.values()
    recover(world, names, Uncounted.CURRENT)
    write = writer.set(KEY, level=level)
    world.run(0.3)
    assert not write.done
    recover(world, names, 0)
    world.run(1.5)
    assert write.outcomes == [write.tried[0]]


def test_a_write_to_all_that_was_deleted_before_the_last_owner_had_it_stays_deleted():
    world = DirectWorld(direct=(True,))
    (writer,) = world.callers.values()
    world.run(2.0)
    last = world.nodes["n3"]
    deleted = tombstone(stamp((world.wall_ms(last) + 10) << COUNTER_BITS, 99))
    last.table.apply(KEY, deleted)
    world.lag_s["n3"] = 0.01
    write = writer.set(KEY, level=Level.ALL)
    world.run(0.04)
    assert write.outcomes == [write.tried[0]]
    assert last.table.get(KEY) == deleted


def test_a_traced_read_goes_to_a_coordinator():
    world = DirectWorld(direct=(True,))
    (caller,) = world.callers.values()
    begun = caller.direct.begun
    read = ReadOperation(Level.QUORUM, world.now + 1, [KEY])
    read.trace = b"a span"
    caller.submit(read)
    assert caller.direct.begun == begun


def test_a_read_that_owners_had_when_its_time_was_over_says_so():
    world = DirectWorld(direct=(True,))
    (caller,) = world.callers.values()
    for name in world.nodes:
        world.lag_s[name] = 0.1
    read = caller.get(KEY, timeout=0.01)
    world.run(0.05)
    [error] = read.outcomes
    assert isinstance(error, Timeout), error


def test_a_write_that_a_replica_missed_is_reported_despite_a_ring_change():
    world = DirectWorld(direct=(True,))
    (writer,) = world.callers.values()
    far(world, writer, "n3")
    write = writer.set(KEY)
    world.run(0.05)
    assert write.done
    writer.direct.restart()
    writer.settle()
    world.run(0.1)
    assert [(node, keys) for node, keys, _ in world.missed] == [("n3", [KEY])]


def test_owners_that_have_yet_to_be_sent_a_write_are_waited_for():
    world = DirectWorld(direct=(True,))
    (writer,) = world.callers.values()
    late = [writer.core._links.up[name] for name in ("n2", "n3")]
    for link in late:
        link.writing = True  # something large is on its way to them
    write = writer.set(KEY)
    world.run(0.02)
    for link in late:
        writer.flush(link.address)
    world.run(0.02)
    assert write.outcomes == [write.tried[0]]
    assert writer.direct.handed_over == 0


def test_a_batch_asks_the_owners_in_one_round_for_each_thousand_keys():
    world = DirectWorld(direct=(True,))
    (caller,) = world.callers.values()
    keys = [b"%d" % number for number in range(DIRECT_BATCH_KEYS_MAX + 1)]
    before = {name: node.coordinator.counters.requests for name, node in world.nodes.items()}
    write = caller.set(*keys)
    world.run(0.1)
    assert len(set(write.outcomes)) == 2, "a stamp for each round"
    read = caller.get(*keys[-50:])
    world.run(0.1)
    delete = caller.delete(*keys[:3])
    world.run(0.1)
    assert list(map(stamp_of, read.outcomes)) == write.outcomes[-50:]
    assert delete.done
    for name, node in world.nodes.items():
        assert node.coordinator.counters.requests == before[name]
        assert node.coordinator.counters.direct_writes == 3


def test_owners_are_asked_once_a_program_has_asked_for_many_keys():
    world = DirectWorld(direct=(None,))
    (caller,) = world.callers.values()
    for keys in [[KEY]] * (KEYS_BEFORE_DIRECT - 2) + [KEYS]:  # one was read before
        caller.set(*keys)
        world.run(0.1)
        assert caller.direct is None
    caller.set(KEY)
    world.run(0.1)
    assert caller.direct.begun == 0
    caller.set(KEY)
    world.run(0.1)
    assert caller.direct.begun == 1


def test_a_program_that_writes_batches_soon_asks_owners():
    world = DirectWorld(direct=(None,))
    (caller,) = world.callers.values()
    keys = [b"%d" % number for number in range(KEYS_BEFORE_DIRECT)]
    for _ in range(3):
        caller.set(*keys)
        world.run(0.1)
    assert caller.direct.begun == 1


def test_only_the_keys_of_a_batch_are_written_again_that_met_something_newer():
    world = DirectWorld(direct=(True, False))
    writer, other = world.callers.values()
    for node in world.nodes.values():
        node.skew_ms = 200
    other.set(KEY)
    world.run(0.1)
    for node in world.nodes.values():
        node.skew_ms = 0
    writer.direct.clock = clock = ClusterClock()
    clock.hear(world.wall_ms(world.nodes["n1"]) << COUNTER_BITS, world.now)
    write = writer.set(*KEYS)
    world.run(0.1)
    assert writer.direct.handed_over == 0
    again, *others = write.outcomes
    assert len(write.tried[0]) == 2 * STAMP_BYTES
    assert set(others) == {write.tried[0][:STAMP_BYTES]}
    assert again == write.tried[0][STAMP_BYTES:]
    assert world.check() > len(KEYS)


def test_a_coordinator_goes_on_with_a_batch_under_the_stamp_that_owners_know():
    world = DirectWorld(direct=(True,))
    (writer,) = world.callers.values()
    far(world, writer, "n2", "n3")
    write = writer.set(*KEYS, timeout=5.0)
    world.run(0.02)
    writer.lose(world.address_of("n2"))
    writer.lose(world.address_of("n3"))
    writer.settle()
    world.run(1.0)
    assert writer.direct.handed_over == 1
    assert write.outcomes == [write.tried[0]] * len(KEYS)


def test_of_a_batch_that_is_given_up_only_those_keys_are_unsent_that_no_owner_was_asked_for():
    world = DirectWorld(direct=(False,))
    (writer,) = world.callers.values()
    write = WriteOperation(Level.QUORUM, world.now + 0.1, KEYS[:3], [b"\x01"] * 3, 0)
    write.try_with(b"s" * STAMP_BYTES, (1,))
    for name in world.nodes:
        world.apart.add((writer.number, name))
        writer.lose(world.address_of(name))
    writer.submit(write)
    world.run(0.2)
    assert [type(outcome) for outcome in write.outcomes] == [Unavailable, Timeout, Unavailable]


def test_a_frame_that_was_held_up_does_not_set_the_clock_back():
    clock = ClusterClock()
    clock.hear(1_700_000_010_000 << 16, 10.0)
    assert clock.wall_ms(10.0) == 1_700_000_010_000
    clock.hear(1_700_000_010_020 << 16, 10.52)  # on its way for half a second
    assert clock.wall_ms(10.52) in range(1_700_000_010_514, 1_700_000_010_521)
    for second in range(11, 400):  # if all nodes agree on a time, it is right
        clock.hear((1_700_000_000_000 + second * 1000 - 3000) << 16, second)
    assert clock.wall_ms(399) == 1_700_000_396_000


def test_the_cluster_clock_never_goes_back_when_node_clocks_differ():
    clock, shown = ClusterClock(), []
    for number in range(200):
        now = 1.0 + number / 100
        clock.hear(int(now * 1000 + (50 if number % 2 else 0)) << COUNTER_BITS, now)
        shown.append(clock.wall_ms(now))
    assert shown == sorted(shown)


def test_connections_to_nodes_that_have_moved_are_forgotten():
    world = DirectWorld(direct=(True,))
    [caller] = world.callers.values()
    caller.set(KEY)
    world.run(1.0)
    caller.direct.set_links([], world.now)
    found = caller.direct._needed, caller.direct._ways
    assert found == ({}, {})
