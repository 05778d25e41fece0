"""The replicator's background deliveries, and its reports of partitions to repair."""

import attrs

from actors import TraceLog
from cluster.core.messages.operations import FailureCode, Origin
from cluster.core.replicator.common.output import Effects, UnackedWrites
from cluster.core.replicator.common.request import DELIVER, PendingRequest, RequestStage
from cluster.core.types import partition_of, partition_shift
from cluster.services.messages.replicator import Deliver, Delivered, Missed, UncertainWrites
from cluster.services.replicator.pushes import Pushes

PARTITIONS = 256


class FakePusher:
    def __init__(self):
        self.asked = []

    def deliver(self, *arguments):
        self.asked.append(arguments)


@attrs.define
class RepairActor:
    path: str
    takes: bool = True
    told: list = attrs.field(factory=list)

    def tell(self, message):
        if self.takes:
            self.told.append(message)
        return self.takes

    def tell_control(self, message):
        self.told.append(message)


class World:
    def __init__(self):
        self.pusher, self.repair_actors = FakePusher(), [RepairActor("/a"), RepairActor("/b")]
        trace = TraceLog("n1", prefix=0)
        trace.new_id = iter(range(100, 200)).__next__
        self.pushes = Pushes(
            self.pusher,
            trace,
            partitions=PARTITIONS,
            hint_queue=self.repair_actors[0],
            anti_entropy=self.repair_actors[1],
        )


class FakeContext:
    def now(self):
        return 10.0


def output(**fields):
    empty = {"sends": {}, "finished": [], "delivered": [], "missed": {}}
    return Effects(**{**empty, "doubtful": [], **fields})


def done(delivery_id, keys=(b"k",), failed=""):
    """Return a finished delivery. If `failed` is given, it timed out with that message."""
    pending = PendingRequest(
        op=DELIVER,
        session_id=0,
        request_id=delivery_id,
        level=1,
        deadline=12.0,
        started=10.0,
        keys=list(keys),
        stage=RequestStage.DELIVERING,
        size_bytes=64,
    )
    pending.took_s = 0.5
    if failed:
        pending.fail(range(len(keys)), FailureCode.TIMEOUT, failed)
    return pending


def test_the_end_of_a_delivery_is_told_to_who_asked_for_it():
    world, asker = World(), RepairActor("/asker")
    for token in (7, 8):
        delivery = Deliver(asker, token, "n2", [b"k"], None, Origin.HINT, 2.0)
        world.pushes.deliver(FakeContext(), delivery)
    assert [delivery_id for delivery_id, *_ in world.pusher.asked] == [100, 101]
    deadline, ring = world.pusher.asked[0][5:]
    assert (deadline, ring) == (12.0, None)
    world.pushes.tell(output(delivered=[done(101, failed="n2 is slow"), done(100)]))
    assert asker.told == [
        Delivered(
            token=8,
            ok=False,
            took_s=0.5,
            keys=1,
            bytes=64,
            reason="n2 is slow",
            code=FailureCode.TIMEOUT,
        ),
        Delivered(token=7, ok=True, took_s=0.5, keys=1, bytes=64, reason=""),
    ]


def test_menders_are_told_what_was_missed_and_what_is_in_doubt():
    world = World()
    missed = {"n3": UnackedWrites([b"k"], [b"record"])}
    world.pushes.tell(output(missed=missed, doubtful=[b"k", b"k", b"l"]))
    partitions = [partition_of(key, partition_shift(PARTITIONS)) for key in (b"k", b"l")]
    hint_queue, anti_entropy = world.repair_actors
    told = Missed("n3", [b"k"], [b"record"])
    assert hint_queue.told == [told]
    assert anti_entropy.told == [told, UncertainWrites(tuple(partitions))]


def test_missed_writes_that_a_full_actor_refused_are_reported_later_by_partition():
    world = World()
    full, other = world.repair_actors
    full.takes = False
    world.pushes.tell(output(missed={"n3": UnackedWrites([b"k"], [b"r"])}))
    world.pushes.tell(output(missed={"n3": UnackedWrites([b"l", b"k"], [b"r", b"s"])}))
    full.takes = True
    world.pushes.tell(output(missed={"n3": UnackedWrites([b"m"], [b"t"])}))
    shift = partition_shift(PARTITIONS)
    behind = (partition_of(b"k", shift), partition_of(b"l", shift))
    assert full.told == [Missed("n3", [b"m"], [b"t"], behind)]
    assert [each.partitions for each in other.told] == [(), (), ()]


def test_missed_writes_that_a_full_actor_refused_are_reported_with_any_output():
    world = World()
    full, other = world.repair_actors
    full.takes = False
    world.pushes.tell(output(missed={"n3": UnackedWrites([b"k"], [b"r"])}))
    world.pushes.tell(output())
    full.takes = True
    world.pushes.tell(output())
    world.pushes.tell(output())
    behind = (partition_of(b"k", partition_shift(PARTITIONS)),)
    assert full.told == [Missed("n3", [], [], behind)]
    assert other.told == [Missed("n3", [b"k"], [b"r"])]
