"""Hinted handoff: every missed write gets a hint or a mark, and the replay leaves time for
clients.
"""

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule

from cluster.core.hint_queue.handoff import (
    DELIVERY_S,
    EXPIRED_MAX,
    PEERS_AT_ONCE,
    RESUME_S,
    UNANSWERED_S,
    HintedHandoff,
)
from cluster.core.hint_queue.store import HintLedger, HintLimits
from cluster.core.messages.operations import FailureCode
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import RingMember
from cluster.core.types import partition_of, partition_shift

PARTITIONS = 256
SHIFT = partition_shift(PARTITIONS)
TTL_S = 100.0


def view(*ids, replicas=3, epoch=1):
    members = tuple(RingMember(each, f"{each}:1") for each in ids)
    return RingView(epoch, members, PARTITIONS, replicas)


def record(number, size=10):
    """Return a record with this number as its stamp, and a value of `size` bytes."""
    return number.to_bytes(16, "big") + b"\x01" + b"v" * size


def partition(key):
    return partition_of(key, SHIFT)


def key_without(ring, node, other):
    """Return a key that the other node owns and this one does not."""
    for number in range(1000):
        key = b"key-%d" % number
        owners = ring.owners_of(key)
        if node not in owners and other in owners:
            return key
    raise AssertionError("there is none")


class World:
    """The hinted handoff of n1, with a clock that the test advances."""

    def __init__(self, ring=None, *, limits=None, ledger=None, window=500):
        self.now = 0.0
        self.ledger = ledger or HintLedger()
        limits = limits or HintLimits(ttl_s=TTL_S)
        self.hints = HintedHandoff("n1", PARTITIONS, limits, self.ledger, window_max=window)
        self.hints.start()
        self.hints.set_view(ring or view("n1", "n2", "n3"))

    def miss(self, node, *keys, at=1, partitions=()):
        """Report that a peer has missed writes of these keys, with the stamp `at`."""
        self.hints.on_missed(node, keys, [record(at)] * len(keys), partitions, self.now)

    def up(self, node):
        """Let a peer come back, and wait until its replay may begin."""
        self.hints.peer_up(node, self.now)
        self.advance(RESUME_S)

    def advance(self, seconds):
        self.now += seconds
        self.hints.tick(self.now)

    def end(self, sent, *, failure=0, keys=None, took_s=0.001):
        """End a delivery. `failure` 0: success. `keys`: how many were delivered; None: all."""
        count = len(sent.keys) if keys is None else keys
        self.hints.on_delivered(
            sent.token, failure=failure, took_s=took_s, keys=count, now=self.now
        )

    def output(self):
        return self.hints.take_output()


def test_hints_are_replayed_when_the_peer_is_back():
    world = World()
    world.miss("n3", b"a", b"b")
    world.miss("n3", b"a", at=2)
    assert world.output().counts.queued == {"n3": 2}
    assert world.hints.wake_at == TTL_S
    world.hints.peer_up("n3", world.now)
    world.advance(RESUME_S / 2)
    assert world.output().deliveries == []
    world.advance(RESUME_S / 2)
    (sent,) = world.output().deliveries
    assert (sent.node, sorted(sent.keys)) == ("n3", [b"a", b"b"])
    assert not world.hints.is_drained("n3")
    world.end(sent)
    output = world.output()
    assert output.drained
    assert output.counts.replayed == {"n3": 2}
    assert world.hints.is_drained("n3")
    assert world.hints.is_drained(None)
    assert world.hints.wake_at is None


def test_a_non_owner_hands_hints_over_to_a_reachable_owner():
    ring = view("n1", "n2", "n3", "n4", "n5")
    key = key_without(ring, "n1", "n3")
    keepers = [node for node in ring.owners_of(key) if node != "n3"]
    world = World(ring)
    world.miss("n3", key)
    assert world.output().counts.dropped == {"no_owner": 1}, "none of them can be reached"
    world.hints.peer_up(keepers[0], world.now)
    world.hints.peer_up("n3", world.now)
    world.miss("n3", key)
    output = world.output()
    # Each entry has the nodes that keep the hints, the node that missed them, and the keys.
    assert output.handed_over == [((keepers[0],), "n3", [key])]
    assert (world.hints.count, output.counts.dropped) == (0, {})
    world.hints.peer_down(keepers[0])
    world.miss("n3", key)
    assert world.output().handed_over == []


def test_one_batch_at_a_time_and_clients_in_between():
    world = World(window=2)
    world.miss("n3", *(b"%d" % number for number in range(5)))
    world.up("n3")
    (sent,) = world.output().deliveries
    assert len(sent.keys) == 2
    world.advance(0.1)
    assert world.output().deliveries == []
    world.end(sent, took_s=0.03)
    world.advance(0.05)
    assert world.output().deliveries == []
    assert world.hints.wake_at == pytest.approx(world.now + 0.15)
    world.advance(0.16)
    assert len(world.output().deliveries) == 1


def test_only_so_many_peers_at_once():
    ids = [f"n{number}" for number in range(1, 9)]
    ring = view(*ids, replicas=8)
    world = World(ring)
    for node in ids[1:]:
        world.hints.peer_up(node, world.now)
        world.miss(node, b"key")
    world.advance(RESUME_S)
    sent = world.output().deliveries
    assert [each.node for each in sent] == ids[1 : PEERS_AT_ONCE + 1]
    assert world.hints.wake_at == pytest.approx(world.now + DELIVERY_S + UNANSWERED_S)
    for each in sent:
        world.end(each)
    world.advance(0.0)
    assert [each.node for each in world.output().deliveries] == ids[PEERS_AT_ONCE + 1 :]


def test_trouble_stops_the_replay_and_keeps_the_hints():
    world = World()
    world.miss("n3", b"a")
    world.up("n3")
    (sent,) = world.output().deliveries
    world.end(sent, failure=FailureCode.TIMEOUT)
    assert world.output().counts.failed == {"n3": 1}
    world.advance(0.4)
    assert world.output().deliveries == []
    world.advance(0.1)
    (again,) = world.output().deliveries
    assert (again.keys, again.token) == ([b"a"], sent.token + 1)
    world.hints.peer_down("n3")
    world.end(again, failure=FailureCode.UNAVAILABLE)
    world.advance(50.0)
    assert world.output().deliveries == []
    world.up("n3")
    assert len(world.output().deliveries) == 1


def test_an_end_that_is_never_told_is_a_failure():
    world = World()
    world.miss("n3", b"a")
    world.up("n3")
    (sent,) = world.output().deliveries
    world.advance(DELIVERY_S + UNANSWERED_S)
    assert world.output().counts.failed == {"n3": 1}
    world.end(sent)  # too late: it is sent again
    assert not world.hints.is_drained("n3")
    world.advance(0.5)
    assert len(world.output().deliveries) == 1


def test_a_delivery_that_could_not_be_asked_for_is_tried_again():
    world = World()
    world.miss("n3", b"a")
    world.up("n3")
    world.hints.not_begun(world.output().deliveries[0].token, world.now)
    world.advance(0.5)
    assert len(world.output().deliveries) == 1


@pytest.mark.parametrize("code", [FailureCode.TOO_OLD, FailureCode.INVALID])
def test_hints_refused_for_good_are_dropped_and_their_partitions_marked(code):
    world = World()
    world.miss("n3", b"a", b"b")
    world.up("n3")
    world.end(world.output().deliveries[0], failure=code)
    output = world.output()
    assert output.marks == {"n3": dict.fromkeys(map(partition, (b"a", b"b")))}
    assert output.counts.dropped == {"refused": 2}
    assert output.drained


def test_a_hint_whose_key_is_gone_is_dropped_and_its_batch_marked():
    world = World()
    world.miss("n3", b"a", b"b")
    world.up("n3")
    world.end(world.output().deliveries[0], keys=1)
    output = world.output()
    assert set(output.marks["n3"]) == {partition(b"a"), partition(b"b")}
    assert (output.counts.dropped, output.counts.replayed) == ({"gone": 1}, {"n3": 1})


def test_expired_hints_are_dropped_and_marked_partition_by_partition():
    world = World()
    world.miss("n3", b"a")
    world.now = 10.0
    world.miss("n3", b"b")
    world.advance(TTL_S - 10.0)
    output = world.output()
    assert output.marks == {"n3": {partition(b"a"): None}}
    assert output.counts.dropped == {"expired": 1}
    assert world.hints.wake_at == TTL_S + 10.0
    assert world.hints.oldest_age_s(world.now) == TTL_S - 10.0
    world.advance(10.0)
    assert world.output().counts.dropped == {"expired": 1}
    assert world.hints.count == 0


def test_hints_that_expire_together_are_let_go_of_in_steps():
    world = World()
    keys = [b"key-%d" % number for number in range(5_000)]
    world.miss("n3", *keys)
    world.advance(TTL_S)
    first = world.output().counts.dropped["expired"]
    assert EXPIRED_MAX <= first <= EXPIRED_MAX + 100
    assert world.hints.wake_at <= world.now
    world.advance(0.0)
    world.advance(0.0)
    assert world.output().counts.dropped["expired"] == len(keys) - first


def test_hints_beyond_the_limit_become_marks_and_stored_hints_stay():
    world = World(limits=HintLimits(node_count_max=1, ttl_s=TTL_S))
    world.miss("n3", b"a", b"b", b"c")
    output = world.output()
    assert output.marks == {"n3": dict.fromkeys(map(partition, (b"b", b"c")))}
    assert output.counts.dropped == {"node_count": 2}
    assert output.counts.marked == 2
    assert world.hints.counts() == {"n3": 1}


def test_missed_partitions_and_hints_refused_by_the_mailbox_are_marked():
    world = World()
    world.miss("n3", b"a", partitions=(7, 9))
    assert world.output().marks == {"n3": {7: None, 9: None}}
    world.hints.refuse("n3", [b"b"])
    output = world.output()
    assert output.marks == {"n3": {partition(b"b"): None}}
    assert output.counts.dropped == {"mailbox": 1}


def test_after_a_crash_all_that_peers_may_have_missed_is_marked():
    ledger = HintLedger()
    before = World(ledger=ledger)
    before.miss("n3", b"a", b"b")
    before.up("n3")
    token = before.output().deliveries[0].token
    ledger.in_hand = "n2"  # it crashed while it took something for n2
    after = World(ledger=ledger)
    output = after.output()
    assert output.marks == {node: dict.fromkeys(range(PARTITIONS)) for node in ("n3", "n2")}
    assert output.counts.dropped == {"crashed": 2}
    after.miss("n3", b"c")
    after.up("n3")
    (sent,) = after.output().deliveries
    assert sent.token > token
    after.hints.on_delivered(token, failure=0, took_s=0.1, keys=2, now=after.now)
    assert not after.hints.is_drained("n3")


def test_hints_for_who_owns_the_partition_no_more_are_dropped():
    world = World(view("n1", "n2", "n3"))
    world.miss("n3", b"a")
    world.hints.set_view(view("n1", "n2", epoch=2))
    world.up("n3")
    output = world.output()
    assert output.deliveries == []
    assert (output.marks, output.counts.dropped) == ({}, {"moved": 1})
    assert output.drained


def test_hints_whose_records_this_node_gave_away_are_marked():
    five = view("n1", "n2", "n3", "n4", "n5", epoch=2)
    key = key_without(five, "n1", "n3")
    world = World(view("n1", "n2", "n3"))
    world.miss("n3", key)
    world.hints.set_view(five)
    world.up("n3")
    output = world.output()
    assert (output.deliveries, output.marks) == ([], {"n3": {partition(key): None}})


def test_hints_are_kept_before_a_ring_is_known():
    hints = HintedHandoff("n1", PARTITIONS, HintLimits(), HintLedger())
    hints.on_missed("n3", [b"a"], [record(1)], (), 0.0)
    hints.peer_up("n3", 0.0)
    hints.tick(RESUME_S)
    (sent,) = hints.take_output().deliveries
    assert sent.keys == [b"a"]


def test_hints_are_not_delivered_after_the_peer_is_lost_again():
    world = World()
    world.miss("n3", b"a")
    world.hints.peer_up("n3", world.now)
    world.hints.peer_down("n3")
    world.advance(1.0)
    assert world.output().deliveries == []
    assert world.hints.eta_s() == 0.0


class NothingIsLost(RuleBasedStateMachine):
    """After any events, every write that a peer lacks has a hint or a mark, and all counts are
    exact.
    """

    @initialize(count=st.integers(1, 6), size=st.integers(200, 2_000))
    def begin(self, count, size):
        limits = HintLimits(count, size, max(1, count - 1), TTL_S)
        self.world = World(limits=limits, window=2)
        self.sent = []
        self.lacks = {}
        """By peer and key: the stamp of the last missed write."""
        self.sent_stamps = {}
        """By delivery token and key: the stamp that the peer lacked when the delivery began."""
        self.marks = {"n2": set(), "n3": set()}
        self.queued = self.ended = self.stamp = 0

    def collect(self):
        output = self.world.output()
        self.sent += output.deliveries
        for node, partitions in output.marks.items():
            self.marks[node].update(partitions)
        counts = output.counts
        self.queued += sum(counts.queued.values())
        limits = ("count", "node_count", "bytes", "node_bytes")
        dropped = {each: n for each, n in counts.dropped.items() if each not in limits}
        self.ended += sum(counts.replayed.values()) + sum(dropped.values())

    @rule(
        node=st.sampled_from(["n2", "n3"]), keys=st.lists(st.sampled_from([b"a", b"b", b"c", b"d"]))
    )
    def miss(self, node, keys):
        self.stamp += 1
        for key in keys:
            self.lacks[node, key] = self.stamp
        self.world.miss(node, *keys, at=self.stamp)
        self.collect()

    @rule(node=st.sampled_from(["n2", "n3"]), up=st.booleans())
    def turn(self, node, up):
        if up:
            self.world.hints.peer_up(node, self.world.now)
        else:
            self.world.hints.peer_down(node)

    @rule(seconds=st.sampled_from([0.0, 0.1, 0.3, 1.0, 4.0, 60.0]))
    def wait(self, seconds):
        self.world.advance(seconds)
        self.collect()

    @rule(data=st.data(), failure=st.sampled_from([0, 0, 0, FailureCode.TIMEOUT, 10]))
    def end(self, data, failure):
        if self.sent:
            sent = self.sent.pop(data.draw(st.integers(0, len(self.sent) - 1)))
            if not failure:  # the peer now has each key that was not written again meanwhile
                for key in sent.keys:
                    if self.sent_stamps.get((sent.token, key)) == self.lacks.get((sent.node, key)):
                        self.lacks.pop((sent.node, key), None)
            self.world.end(sent, failure=failure)
            self.collect()

    @invariant()
    def nothing_is_lost(self):
        if not hasattr(self, "world"):
            return
        for sent in self.sent:
            for key in sent.keys:
                self.sent_stamps.setdefault((sent.token, key), self.lacks.get((sent.node, key)))
        hints = self.world.hints
        held = hints._store._targets
        for node, key in self.lacks:
            target = held.get(node)
            bucket = target and target.buckets.get(partition(key))
            assert (bucket and key in bucket.hints) or partition(key) in self.marks[node]
        assert self.queued - self.ended == hints.count


TestNothingIsLost = NothingIsLost.TestCase
TestNothingIsLost = pytest.mark.slow(TestNothingIsLost)
TestNothingIsLost.settings = settings(max_examples=150, stateful_step_count=40, deadline=None)
