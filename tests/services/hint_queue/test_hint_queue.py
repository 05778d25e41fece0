"""The hint queue, step by step: its requests to other actors, and its reports of dropped hints."""

import pytest

from actors.testing import Harness
from cluster.core.hint_queue.store import HintLedger, HintLimits
from cluster.core.messages.operations import FailureCode, Origin
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import RingMember
from cluster.core.types import partition_of, partition_shift
from cluster.environment import BuggifySites, SimulatedEnvironment
from cluster.services.hint_queue.hint_queue import (
    BUGGIFIED_LATE_S,
    BUGGIFIED_WINDOW,
    SLICE_KEYS,
    HintQueue,
    weigh,
)
from cluster.services.messages.anti_entropy import MarkDirty
from cluster.services.messages.hint_queue import GetHints, HintsHeld, HintStatus, WaitDrained
from cluster.services.messages.peers import PeerDown, PeersReset, PeerUp
from cluster.services.messages.replicator import Deliver, Delivered, Missed
from cluster.services.messages.republish import Republish
from cluster.services.messages.ring_keeper import RingChanged
from tests.services.context import context_of

PARTITIONS = 256
RECORD = bytes(16) + b"\x01v"


def partition(key):
    return partition_of(key, partition_shift(PARTITIONS))


class World:
    def __init__(self, *, ledger=None, limits=None, sites=(), compares=True):
        self.log, self.held = [], {}
        self.ledger = ledger or HintLedger()
        buggify_sites = BuggifySites(1, sites)
        buggify_sites.happens = lambda site, _rate: site in sites
        environment = SimulatedEnvironment(1, None, self, 0, buggify_sites=buggify_sites)
        absent = () if compares else ("anti_entropy",)
        context = context_of(self.ref, environment, log=self.log, absent=absent)
        self.registry = context.registry
        self.harness = Harness(
            HintQueue(
                context,
                self.ledger,
                partitions=PARTITIONS,
                limits=limits or HintLimits(),
            ),
            path="/n1/hint_queue",
        )
        self.harness.start()
        self.start = self.told()
        members = tuple(RingMember(f"n{i}", f"h{i}:1") for i in range(1, 4))
        self.deliver(RingChanged(RingView(1, members, PARTITIONS, 3)))

    def current_time(self):
        return 0.0

    def ref(self, name):
        return self.harness.world.ref(f"/n1/{name}")

    def told(self):
        """Take the sent messages as (receiver, message), but put each `HintsHeld` in `held`."""
        told, self.harness.world.told[:] = list(self.harness.world.told), []
        pairs = [(each.path.removeprefix("/n1/"), each.message) for each in told]
        self.held.update(pair for pair in pairs if isinstance(pair[1], HintsHeld))
        return [pair for pair in pairs if not isinstance(pair[1], HintsHeld)]

    def deliver(self, message):
        self.harness.deliver(message)
        self.harness.settle()
        return self.told()

    def back(self, node="n3", after=0.2):
        """Let a peer come up; returns the messages of the next `after` seconds."""
        self.deliver(PeerUp(node, 7, self.ref("link")))
        self.harness.advance(after)
        self.harness.settle()
        return self.told()

    def metric(self, name, *labels):
        family = next(
            each for each in self.registry.families() if each.name == f"hypercache_dist_{name}"
        )
        return family.series[labels].value


def missed(*keys, node="n3", partitions=()):
    return Missed(node, list(keys), [RECORD] * len(keys), partitions)


def test_it_asks_for_what_was_published_before():
    world = World()
    own = world.start[0][1].to
    assert world.start == [("peers", Republish(own)), ("ring_keeper", Republish(own))]


def test_hints_are_delivered_by_the_replicator_once_the_peer_is_back():
    world = World()
    assert world.deliver(missed(b"a", b"b")) == []
    assert world.metric("hints", "n3") == 2
    hint_bytes = 160 + len(b"a") + 20  # the overhead, the key, and the hint itself
    reply = world.harness.request(GetHints())
    assert reply.value == HintStatus(
        total=2, bytes=2 * hint_bytes, oldest_age_s=0.0, targets={"n3": 2}
    )
    ((to, delivery),) = world.back()
    assert to == "replicator"
    assert isinstance(delivery, Deliver)
    assert (delivery.node_id, delivery.keys, delivery.records) == ("n3", [b"a", b"b"], None)
    assert (delivery.origin, delivery.timeout_s) == (Origin.HINT, 2.0)
    assert (
        world.deliver(Delivered(delivery.token, ok=True, took_s=0.01, keys=2, bytes=100, reason=""))
        == []
    )
    assert world.metric("hints_replayed_total", "n3") == 2
    assert world.metric("hints", "n3") == 0
    assert world.harness.request(GetHints()).value == HintStatus(
        total=0, bytes=0, oldest_age_s=0.0, targets={}
    )


def test_a_peer_that_is_away_again_gets_nothing():
    world = World()
    world.deliver(missed(b"a"))
    world.deliver(PeerUp("n3", 7, world.ref("link")))
    world.deliver(PeerDown("n3", 7, "gone"))
    assert world.back("n2", after=5.0) == []
    world.deliver(PeerUp("n3", 7, world.ref("link")))
    world.deliver(PeersReset())
    assert world.back("n2", after=5.0) == []


def test_hints_over_the_limit_are_reported_to_anti_entropy():
    world = World(limits=HintLimits(count_max=1))
    told = world.deliver(missed(b"a", b"b", partitions=(3,)))
    assert told == [("anti_entropy", MarkDirty("n3", (3, partition(b"b"))))]
    assert world.metric("hints_dropped_total", "count") == 1
    assert world.metric("hint_partitions_marked_total") == 2
    world.deliver(missed(b"c"))
    assert len(set(world.log)) == 1, "the same line for each reason, which is said once"
    assert "(count)" in world.log[0][1]


def test_it_works_where_nobody_compares():
    world = World(limits=HintLimits(count_max=0), compares=False)
    assert world.deliver(missed(b"a")) == []
    assert world.metric("hint_partitions_marked_total") == 1


def test_hints_that_the_peer_refuses_for_good_are_reported_to_anti_entropy():
    world = World()
    world.deliver(missed(b"a"))
    ((_, delivery),) = world.back()
    end = Delivered(
        delivery.token,
        ok=False,
        took_s=0.01,
        keys=1,
        bytes=50,
        reason="too old",
        code=FailureCode.TOO_OLD,
    )
    assert world.deliver(end) == [("anti_entropy", MarkDirty("n3", (partition(b"a"),)))]


def test_hints_lost_in_a_crash_are_reported_to_anti_entropy():
    ledger = HintLedger()
    before = World(ledger=ledger)
    before.deliver(missed(b"a"))
    with pytest.raises(TypeError):
        before.deliver(Missed("n2", [b"k"], [None]))  # a planted crash: no record
    after = World(ledger=ledger)
    every = tuple(range(PARTITIONS))
    assert [each for each in after.start if each[0] == "anti_entropy"] == [
        ("anti_entropy", MarkDirty("n3", every)),
        ("anti_entropy", MarkDirty("n2", every)),
    ]
    assert after.metric("hints_dropped_total", "crashed") == 1


def test_wait_drained_is_answered_when_no_hints_are_left():
    world = World()
    assert world.harness.request(WaitDrained()).answered
    world.deliver(missed(b"a"))
    for_n3, for_all = (world.harness.request(WaitDrained(each)) for each in ("n3", None))
    assert world.harness.request(WaitDrained("n2")).answered
    world.deliver(missed(b"a", node="n2"))
    ((_, delivery),) = world.back()
    world.deliver(Delivered(delivery.token, ok=True, took_s=0.01, keys=1, bytes=50, reason=""))
    assert for_n3.answered
    assert not for_all.answered
    ((_, delivery),) = world.back("n2")
    world.deliver(Delivered(delivery.token, ok=True, took_s=0.01, keys=1, bytes=50, reason=""))
    assert for_all.answered


def test_a_large_notice_is_taken_in_slices():
    world = World()
    keys = [b"key-%d" % number for number in range(SLICE_KEYS + 1)]
    ((to, rest), _mark) = world.deliver(missed(*keys, partitions=(1,)))
    assert to == "hint_queue"
    assert rest == missed(keys[-1])
    assert world.harness.request(GetHints()).value.total == SLICE_KEYS
    world.deliver(rest)
    assert world.harness.request(GetHints()).value.total == SLICE_KEYS + 1


def test_the_rest_of_a_large_notice_that_finds_no_room_is_left_to_comparison():
    world = World()
    world.ref("hint_queue").accepts = False
    keys = [b"key-%d" % number for number in range(SLICE_KEYS + 2)]
    left = tuple(map(partition, keys[-2:]))
    assert world.deliver(missed(*keys)) == [("anti_entropy", MarkDirty("n3", left))]
    assert world.metric("hints_dropped_total", "mailbox") == 2


def test_a_replicator_that_is_full_is_asked_again_later():
    world = World()
    world.deliver(missed(b"a"))
    world.ref("replicator").accepts = False
    assert world.back() == []
    world.ref("replicator").accepts = True
    world.harness.advance(0.5)
    world.harness.settle()
    assert [each[0] for each in world.told()] == ["replicator"]


def test_it_can_misbehave_within_its_promises():
    world = World(sites=("hint_queue_small_batches", "hint_queue_replays_late"))
    world.deliver(missed(b"a", b"b", b"c"))
    world.deliver(PeerUp("n3", 7, world.ref("link")))
    due, _ = world.harness.world.timers["_Tick"]
    assert due == pytest.approx(0.2 + BUGGIFIED_LATE_S)
    world.harness.advance(due)
    world.harness.settle()
    ((_, delivery),) = world.told()
    assert len(delivery.keys) == BUGGIFIED_WINDOW


def test_a_notice_weighs_what_it_holds():
    assert weigh(missed(b"key", b"k")) == len(b"key") + len(b"k") + 2 * len(RECORD)
    assert weigh(GetHints()) == 0


def test_it_publishes_for_which_peers_it_has_hints():
    world = World()
    world.deliver(missed(b"a"))
    held = {"anti_entropy": HintsHeld(frozenset({"n3"}))}
    assert world.held == held
    world.held.clear()
    world.deliver(missed(b"a"))
    assert not world.held, "nothing has changed"
    world.deliver(Republish(world.ref("anti_entropy")))
    assert world.held == held
    assert World(ledger=world.ledger).held == {"anti_entropy": HintsHeld()}, "after a crash"
