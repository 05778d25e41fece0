"""The anti-entropy actor, step by step: its questions, messages, conclusions and refusals."""

import attrs
import pytest

from actors import AskTimeout
from cluster.core.anti_entropy.differences import PurgeAges
from cluster.core.anti_entropy.digest_queries import OtherRingError
from cluster.core.anti_entropy.repair_session import SESSION_S
from cluster.core.messages.digests import Compared, DigestReply, DigestRequest
from cluster.core.ring.decisions import begin
from cluster.core.ring.ring import RingView
from cluster.core.ring.ring_spec import RingMember
from cluster.core.storage.record import InvalidRecordError
from cluster.environment import SimulatedEnvironment
from cluster.services.anti_entropy.anti_entropy import AntiEntropy, AntiEntropyOptions
from cluster.services.messages.anti_entropy import DigestHeard, MarkDirty, SyncNow
from cluster.services.messages.link import Outgoing
from cluster.services.messages.peers import PeerDown, PeersReset, PeerUp
from cluster.services.messages.replicator import (
    ComparedEqual,
    Deliver,
    Delivered,
    DigestQuestion,
    MergeRecords,
    Missed,
    UncertainWrites,
)
from cluster.services.messages.republish import Republish
from cluster.services.messages.ring_keeper import RingChanged
from tests.core.anti_entropy.two_owners import Owner, leaf_of
from tests.services.context import SettlingHarness, context_of

WALL_MS = 1_700_000_000_000
INTERVAL_S = 16.0
RECORD = (WALL_MS << 16).to_bytes(8, "big") + bytes(8) + b"\x01x"
"""The value `x`, with a stamp of the time `WALL_MS`."""
MEMBERS = tuple(RingMember(f"n{number}", f"h{number}:1") for number in (1, 2, 3))


class World:
    """The actor at n1, with a replicator of its own, and the peer n2."""

    def __init__(self, *, marks_missed=True):
        self.here, self.there = Owner("n1", 11), Owner("n2", 22)
        self.merge = self.merged
        context = context_of(self.ref, SimulatedEnvironment(1, None, self, WALL_MS))
        self.registry = context.registry
        options = AntiEntropyOptions(
            interval_s=INTERVAL_S,
            ages=PurgeAges(1_000_000, 500),
            marks_missed=marks_missed,
        )
        self.harness = SettlingHarness(AntiEntropy(context, options), path="/n1/anti_entropy")
        self.harness.on_ask("replicator", self.answer)
        self.harness.start()

    def ref(self, name):
        return self.harness.ref(name)

    def current_time(self):
        return self.harness.now

    def answer(self, request):
        if isinstance(request, MergeRecords):
            return self.merge(request)
        return self.here.answer(request.request)

    def merged(self, request):
        for key, record in zip(request.keys, request.records, strict=True):
            self.here.put(key, record)
        return len(request.keys)

    def up(self, node="n2", boot=22):
        self.harness.deliver(PeerUp(node, boot, self.harness.ref(f"link-{node}")))

    def ring(self):
        self.harness.deliver(RingChanged(RingView(1, MEMBERS, 256, 3)))

    def sent(self, node="n2"):
        """Return the messages to a peer since the last call."""
        told, rest = self.harness.take_told(), []
        found = []
        for each in told:
            if each.path.endswith(f"link-{node}"):
                assert isinstance(each.message, Outgoing)
                found += each.message.messages
            else:
                rest.append(each)
        self.harness.world.told[:0] = rest
        return found

    def told(self, kind):
        return [each.message for each in self.harness.told if isinstance(each.message, kind)]

    def hear(self, message, boot=22):
        self.harness.deliver(DigestHeard("n2", boot, message))

    def play(self, rounds=200):
        """Let n2 answer, and the replicator deliver, until no message is left."""
        for _ in range(rounds):
            sent = self.sent()
            pushes = self.told(Deliver)
            if pushes:
                self.harness.take_told()
            for push in pushes:
                for key in push.keys:
                    self.there.put(key, self.here.table[key])
                size = sum(map(len, push.keys))
                done = Delivered(
                    token=push.token,
                    ok=True,
                    took_s=0.01,
                    keys=len(push.keys),
                    bytes=size,
                    reason="",
                )
                self.harness.deliver(done)
            questions = [each for each in sent if not isinstance(each, Compared)]
            self.reports = [each for each in sent if isinstance(each, Compared)] or self.reports
            if not questions and not pushes:
                return
            for question in questions:
                self.hear(self.there.answer(question))

    reports: list = []  # noqa: RUF012 - replaced, never changed

    def metric(self, name, *labels):
        family = next(
            each for each in self.registry.families() if each.name.endswith(f"repair_{name}")
        )
        series = family.series.get(labels)
        return 0 if series is None else series.value


@pytest.fixture
def world():
    made = World()
    made.ring()
    made.up()
    return made


def test_it_asks_for_what_was_published_before():
    made = World()
    paths = [each.path for each in made.harness.told if isinstance(each.message, Republish)]
    assert paths == ["/n1/peers", "/n1/ring_keeper"]


def test_equal_replicas_are_proof_for_both(world):
    world.harness.advance(1.0)
    world.play()
    assert world.metric("clean_total") == 1
    (equal,) = world.told(ComparedEqual)
    assert equal == ComparedEqual(
        "n2",
        at_ms=WALL_MS + 1000,
        partitions=list(range(256)),
        except_leaves=[],
        boot=22,
        lacking_leaves=[],
    )
    assert world.reports == [
        Compared(equal.at_ms, partitions=equal.partitions, except_leaves=[], lacking_leaves=[])
    ]


def test_divergent_keys_are_repaired_both_ways_after_a_second_comparison(world):
    world.here.put(b"mine", RECORD)
    world.there.put(b"theirs", RECORD)
    world.harness.advance(1.0)
    world.play()
    assert world.here.table.keys() == {b"mine"}
    world.harness.advance(1.0)
    world.play()
    assert world.here.table == world.there.table
    assert world.metric("divergent_keys_total") == 2
    assert world.metric("keys_total", "in") == world.metric("keys_total", "out") == 1
    assert world.metric("sessions_total", "repaired") == 1
    (report,) = world.reports
    assert report.except_leaves == sorted([leaf_of(b"mine"), leaf_of(b"theirs")])
    world.harness.advance(1.0)
    world.play()
    assert world.metric("clean_total") == 1, "it looks again soon"


def test_without_a_ring_nothing_is_compared():
    made = World()
    made.up()
    made.harness.advance(100.0)
    assert made.sent() == []


def test_a_peer_that_goes_ends_the_session_and_is_compared_when_it_is_back(world):
    world.harness.advance(1.0)
    (question,) = world.sent()
    world.harness.deliver(PeerDown("n2", 22, "gone"))
    assert world.metric("sessions_total", "lost") == 1
    world.hear(world.there.answer(question))
    world.harness.advance(100.0)
    assert world.sent() == []
    world.up(boot=23)
    world.there.boot = 23
    world.harness.advance(1.0)
    (question,) = world.sent()
    world.hear(world.there.answer(question), boot=23)
    assert world.metric("clean_total") == 1
    world.harness.deliver(PeersReset())
    assert world.metric("gap_seconds") == 0.0


def test_a_peer_that_says_nothing_is_asked_again_until_the_deadline(world):
    world.harness.advance(1.0)
    world.harness.advance(SESSION_S)
    asked = world.sent()
    assert len(asked) >= SESSION_S - 1
    assert len({each.exchange_id for each in asked[:20]}) == 1
    assert world.metric("sessions_total", "timeout") == 1


@pytest.mark.parametrize(
    "change",
    [
        lambda reply: attrs.evolve(reply, sums=b"x"),
        lambda reply: attrs.evolve(reply, warming=bytes(1000)),
        lambda reply: attrs.evolve(reply, level=3),
    ],
)
def test_an_answer_that_does_not_fit_is_refused_and_counted(world, change):
    world.here.put(b"mine", RECORD)
    world.harness.advance(1.0)
    (question,) = world.sent()
    world.hear(change(world.there.answer(question)))
    assert world.metric("refused_total") == 1
    assert world.metric("sessions_total", "invalid") == 1
    assert world.told(ComparedEqual) == []


def test_records_that_are_none_are_refused_and_counted(world):
    world.there.put(b"theirs", RECORD)
    world.merge = lambda request: InvalidRecordError(f"not {request.keys}")
    world.harness.advance(1.0)
    world.play()
    world.harness.advance(1.0)
    world.play()
    assert world.here.table == {}
    assert world.metric("refused_total") == 1
    assert world.metric("sessions_total", "invalid") == 1


def test_an_own_replicator_without_time_ends_the_session(world):
    world.answer = lambda _: AskTimeout("/n1/replicator", 2.0)
    world.harness.on_ask("replicator", world.answer)
    world.harness.advance(1.0)
    assert world.metric("sessions_total", "refused") == 1


def test_unsolicited_messages_change_nothing(world):
    world.hear(DigestReply(77, 22, 0, [], b"", [], [], b"", []))
    world.harness.deliver(Delivered(token=9, ok=True, took_s=0.1, keys=1, bytes=1, reason=""))
    world.harness.deliver(DigestHeard("n9", 5, Compared(1, partitions=[1], except_leaves=[])))
    assert world.told(ComparedEqual) == []
    assert world.metric("refused_total") == 1, "n9 owns nothing"


@pytest.mark.parametrize(
    "report",
    [
        Compared(WALL_MS + 10_000, partitions=[1], except_leaves=[]),
        Compared(WALL_MS, partitions=[256], except_leaves=[]),
        Compared(WALL_MS, partitions=[1], except_leaves=[256 * 256]),
        Compared(WALL_MS, partitions=[-1], except_leaves=[]),
        Compared(WALL_MS, partitions=[1], except_leaves=[], lacking_leaves=[256 * 256]),
    ],
)
def test_a_report_that_makes_no_sense_is_refused(world, report):
    """Its time is far ahead, or it names a partition or a leaf that does not exist."""
    world.hear(report)
    assert world.told(ComparedEqual) == []
    assert world.metric("refused_total") == 1


def test_a_report_is_proof_and_no_later_than_now(world):
    """A peer's report of equal partitions is passed on, with its time capped at this node's."""
    world.hear(
        Compared(WALL_MS + 400, partitions=[1, 2], except_leaves=[300], lacking_leaves=[600])
    )
    world.hear(Compared(WALL_MS, partitions=[1, 2], except_leaves=[300]))
    assert world.told(ComparedEqual) == [
        ComparedEqual(
            "n2",
            at_ms=WALL_MS,
            partitions=[1, 2],
            except_leaves=[300],
            boot=22,
            lacking_leaves=[600],
            told_ms=WALL_MS + 400,
        ),
        ComparedEqual(
            "n2",
            at_ms=WALL_MS,
            partitions=[1, 2],
            except_leaves=[300],
            boot=22,
            lacking_leaves=[],
            told_ms=WALL_MS,
        ),
    ]


def test_marks_bring_the_next_comparison_forward(world):
    for _ in range(6):
        world.harness.advance(INTERVAL_S)
        world.play()
    clean = world.metric("clean_total")
    world.harness.deliver(MarkDirty("n2", (4, 5, 999)))
    world.harness.deliver(UncertainWrites((5, 6)))
    world.harness.deliver(Missed("n2", [b"key"], [RECORD], (7,)))
    world.harness.deliver(Missed("n9", [b"key"], [RECORD]))
    # The partitions are marked for n3 as well, which is unreachable.
    assert world.metric("marked_total") == 7
    world.harness.advance(1.0)
    world.play()
    assert world.metric("clean_total") == clean + 1


def test_where_hints_are_kept_a_missed_write_is_no_mark():
    made = World(marks_missed=False)
    made.ring()
    made.up()
    made.harness.deliver(Missed("n2", [b"key"], [RECORD], (7,)))
    assert made.metric("marked_total") == 0


def test_another_ring_ends_what_is_under_way(world):
    world.harness.advance(1.0)
    world.ring()
    assert world.metric("sessions_total", "stopped") == 0, "it is the same ring"
    ring = RingView(1, MEMBERS, 256, 3)
    world.harness.deliver(RingChanged(RingView.of(begin(ring, MEMBERS[:2]))))
    assert world.metric("sessions_total", "stopped") == 1


def test_a_merge_refused_after_a_ring_change_stops_the_session(world):
    world.there.put(b"theirs", RECORD)
    world.merge = lambda _: OtherRingError("the ring has changed")
    world.harness.advance(1.0)
    world.play()
    world.harness.advance(1.0)
    world.play()
    assert world.metric("sessions_total", "stopped") == 1
    assert world.metric("refused_total") == 0


def test_owners_that_are_yet_to_take_over_are_compared_like_the_others():
    made = World()
    made.up()
    alone = RingView(1, MEMBERS[:1], 256, 3)
    made.harness.deliver(RingChanged(alone))
    made.harness.advance(INTERVAL_S)
    assert made.sent() == []
    made.harness.deliver(RingChanged(RingView.of(begin(alone, MEMBERS[:2]))))
    made.harness.advance(INTERVAL_S)
    made.play()
    (equal,) = made.told(ComparedEqual)
    assert (equal.node_id, equal.partitions) == ("n2", list(range(256)))


def test_sync_now_waits_for_a_comparison_that_began_after_the_request(world):
    world.harness.advance(1.0)
    first = world.sent()
    reply = world.harness.request(SyncNow(9.0))
    world.hear(world.there.answer(first[0]))
    assert reply.open
    world.harness.advance(0.1)
    world.play()
    outcomes = {each.node: each.outcome for each in reply.value}
    assert outcomes == {"n2": "clean", "n3": "unreachable"}


def test_sync_now_replies_at_its_timeout_with_unfinished_comparisons(world):
    reply = world.harness.request(SyncNow(2.0))
    world.harness.advance(2.0)
    assert {each.node: each.outcome for each in reply.value}["n2"] == "under way"


def test_a_question_names_the_ring_and_the_peer(world):
    asked = []
    world.harness.on_ask(
        "replicator", lambda request: asked.append(request) or world.answer(request)
    )
    world.harness.advance(1.0)
    (outgoing,) = world.told(Outgoing)
    ring = RingView(1, MEMBERS, 256, 3)
    assert outgoing.header.digest == ring.digest
    assert not outgoing.urgent
    assert asked == [
        DigestQuestion("n2", DigestRequest(exchange_id=2, level=0, items=[]), ring.digest)
    ]
