"""Level LINEARIZABLE in the client core: receivers, retries and remembered outcomes.

`world.decide` starts an atomic operation. Its outcome for a key is an error or `(stamp, record)`;
the stamp is empty if the condition has failed.
"""

import pytest

from cluster.client.machine.health import Rank
from cluster.core.messages.operations import (
    Atomic,
    AtomicKind,
    AtomicReply,
    Failure,
    FailureCode,
    Read,
    ReadReply,
    Refused,
    Write,
)
from cluster.core.storage import record as rec
from cluster.core.storage.clock import ballot
from cluster.core.types import COUNTER_BITS, Level
from cluster.errors import InternalError, Timeout, WrongValue
from tests.client.kit.fakes import WALL_MS, address_of, ring_of, stamp_at
from tests.client.kit.world import World, cluster, key_of
from tests.client.machine.test_routing import router_of

NAMES = ("n1", "n2", "n3", "n4", "n5")
BODY = b"\x01v"
BY_ONE = b"\x03\x01"
"""The body of an increment: the number 1 in msgpack."""


def five():
    return World(cluster(*NAMES), [address_of("n1")])


def test_all_that_is_done_to_a_key_meets_at_its_first_owner():
    view = ring_of(*NAMES)
    router, links = router_of(view, NAMES)
    for link in links:
        link.gathering = True
    keys = [b"key%d" % number for number in range(50)]
    router.coordinators.share(keys)  # as atomic operations do
    for key in keys:
        assert router.one(key, Level.LINEARIZABLE).node_id == view.owners_of(key)[0]
    plan = router.plan(keys, range(50), [], 10**6, (), Level.LINEARIZABLE)
    assert sorted(index for batch in plan for index in batch.indices) == list(range(50))
    for batch in plan:
        assert {view.owners_of(keys[index])[0] for index in batch.indices} == {batch.link.node_id}


def test_without_the_first_owner_the_next_one_is_asked():
    view = ring_of(*NAMES)
    key = key_of(view, "n2")
    _, second, _ = view.owners_of(key)
    router, links = router_of(view, NAMES, healthy=[name for name in NAMES if name != "n2"])
    router.coordinators.share([key])
    assert router.one(key, Level.LINEARIZABLE).node_id == second
    boot = next(link.boot for link in links if link.node_id == second)
    (batch,) = router.plan([key], [0], [], 10**6, (boot,), Level.LINEARIZABLE)
    assert batch.link.node_id == view.owners_of(key)[2]
    router, _ = router_of(None, ["x", "y"])
    assert len(router.plan([b"a", b"b"], [0, 1], [], 10**6, (), Level.LINEARIZABLE)) <= 2


def test_a_late_node_goes_on_coordinating():
    """A second coordinator would block it."""
    world = five()
    node, key = address_of("n2"), key_of(world.core.view, "n2")
    world.hold_replies = {node}
    first = world.decide(AtomicKind.INCREMENT, key, body=BY_ONE)
    world.hold_writes = {node}
    unsent = world.decide(AtomicKind.INCREMENT, key, body=BY_ONE)
    world.advance(0.25)
    link = world.core._links.up["n2"]
    assert link.is_late
    assert (link.rank, link.is_fit) == (Rank.LATE, True)
    world.hold_replies = world.hold_writes = set()
    world.release()
    third = world.decide(AtomicKind.INCREMENT, key, body=BY_ONE)
    assert [rec.value_of(each.outcomes[0][1]) for each in (first, unsent, third)] == [
        b"\x01", b"\x02", b"\x03",
    ]  # fmt: skip
    assert [name for name, sent in world.asked(Atomic).items() if sent] == ["n2"]


def test_a_node_that_lags_does_not_coordinate_for_ten_seconds_although_it_answers():
    world = five()
    key = key_of(world.core.view, "n2")
    world.hold_replies = {address_of("n2")}
    world.decide(AtomicKind.INCREMENT, key, body=BY_ONE)
    world.advance(0.5)
    world.hold_replies = set()
    world.release()
    for wait_s, asked in ((9.0, 1), (1.5, 2)):
        world.advance(wait_s)
        assert world.decide(AtomicKind.INCREMENT, key, body=BY_ONE).done
        assert len(world.asked(Atomic)["n2"]) == asked


def test_a_silent_node_does_not_coordinate():
    world = five()
    node, key = address_of("n2"), key_of(world.core.view, "n2")
    world.hold_replies = {node}
    operation = world.decide(AtomicKind.INCREMENT, key, body=BY_ONE)
    world.hold_writes = {node}
    unsent = world.decide(AtomicKind.INCREMENT, key, body=BY_ONE)
    world.advance(1.1)
    assert not operation.done, "the node has it"
    assert unsent.done
    assert world.decide(AtomicKind.INCREMENT, key, body=BY_ONE).done


def test_outcomes_by_key():
    world = five()
    keys = [b"key%d" % number for number in range(20)]
    world.decide(AtomicKind.ADD, *keys[:10], body=BODY)
    outcomes = world.decide(AtomicKind.ADD, *keys, body=b"\x01w").outcomes
    for position, (stamp, record) in enumerate(outcomes):
        if position < 10:
            assert (stamp, rec.body_of(record)) == (b"", BODY)
        else:
            assert len(stamp) == 16
            assert record is None


def test_a_key_that_fails_does_not_fail_the_others():
    world = five()
    world.set(b"text")
    text, number = world.decide(AtomicKind.INCREMENT, b"text", b"number", body=BY_ONE).outcomes
    assert isinstance(text, WrongValue)
    assert rec.value_of(number[1])[-1] == 1


def test_a_refused_atomic_operation_is_retried_on_the_next_replica():
    world = five()
    key = key_of(world.core.view, "n2")

    def refuse(message):
        return Refused(message.request_id, FailureCode.UNAVAILABLE, "1 of 3 owners")

    world.nodes[address_of("n2")].script = refuse
    (outcome,) = world.decide(AtomicKind.ADD, key, body=BODY).outcomes
    assert outcome[0]
    second = world.core.view.owners_of(key)[1]
    assert [name for name, sent in world.asked(Atomic).items() if sent] == sorted(["n2", second])


def test_an_unanswered_operation_is_retried_on_the_same_node_with_the_same_id():
    world = five()
    node = address_of("n2")
    key = key_of(world.core.view, "n2")
    world.hold_replies = {node}
    operation = world.decide(AtomicKind.INCREMENT, key, body=BY_ONE, timeout=20.0)
    world.cut(node)
    assert not operation.done
    world.hold_replies = set()
    world.mend(node)
    assert operation.done
    asked = world.asked(Atomic)
    assert len({message.request_id for message in asked.pop("n2")}) == 1
    assert not any(asked.values())


def test_a_node_that_gives_no_answer_leaves_it_unknown():
    world = five()
    world.hold_replies = set(map(address_of, NAMES))
    operation = world.decide(AtomicKind.REPLACE, b"k", body=BODY)
    world.advance(2.0)
    with pytest.raises(Timeout, match=r"replace at LINEARIZABLE.*unknown"):
        raise operation.outcomes[0]


@pytest.mark.parametrize(
    ("stamps", "records"),
    [([], []), ([b"short"], [None]), ([b""], [b"short"]), ([b"", b""], [None, None])],
)
def test_an_answer_that_does_not_fit_ends_the_connection(stamps, records):
    world = five()
    for node in world.nodes.values():
        node.script = lambda message: (
            AtomicReply(message.request_id, stamps, records, [], 3, 2)
            if isinstance(message, Atomic)
            else NotImplemented
        )
    (outcome,) = world.decide(AtomicKind.ADD, b"k", body=BODY).outcomes
    assert isinstance(outcome, InternalError)
    assert len(world.closed) == 1


def test_a_failure_of_a_key_that_was_not_asked_for():
    world = five()
    failure = Failure(1, FailureCode.TIMEOUT, "late")
    for node in world.nodes.values():
        node.script = lambda message: (
            AtomicReply(message.request_id, [b""], [None], [failure], 3, 2)
            if isinstance(message, Atomic)
            else NotImplemented
        )
    assert isinstance(world.decide(AtomicKind.ADD, b"k", body=BODY).outcomes[0], InternalError)


# ------------------------------------------------------------------------------ the session


def stale_at_one():
    """Return a world in which reads at ONE return an old record."""
    world = five()

    def script(message):
        if not isinstance(message, Read) or message.level != Level.ONE:
            return NotImplemented
        old = rec.make(stamp_at(1), BODY)
        return ReadReply(message.request_id, [old] * len(message.keys), [], 1, 1)

    for node in world.nodes.values():
        node.script = script
    return world


@pytest.mark.parametrize("kind", [AtomicKind.ADD, AtomicKind.INCREMENT])
def test_a_read_at_one_sees_the_sessions_atomic_write(kind):
    world = stale_at_one()
    ((stamp, _),) = world.decide(kind, b"k", body=BY_ONE).outcomes
    assert rec.stamp_of(world.get(b"k", level=Level.ONE).outcomes[0]) == stamp
    assert [m.level for sent in world.asked(Read).values() for m in sent].count(Level.QUORUM) == 1


def test_a_read_at_one_sees_the_record_that_failed_a_condition():
    world = stale_at_one()
    held = rec.make(ballot((WALL_MS << COUNTER_BITS) + 5, 7), BODY)
    for node in world.nodes.values():
        node.table[b"k"] = held
    assert world.decide(AtomicKind.ADD, b"k", body=BODY).outcomes == [(b"", held)]
    assert world.get(b"k", level=Level.ONE).outcomes == [held]


def test_a_key_that_left_the_level_can_be_read_at_one_again():
    world = stale_at_one()
    world.decide(AtomicKind.ADD, b"k", body=BODY)
    later = rec.make(
        stamp_at((WALL_MS + 5000) << COUNTER_BITS), BODY
    )  # deleted, purged, written again
    for node in world.nodes.values():
        node.table[b"k"] = later
        node.script = None
    assert world.get(b"k", level=Level.ONE).outcomes == [later]
    for node in world.nodes.values():
        node.requests.clear()
    assert world.get(b"k", level=Level.ONE).outcomes == [later]
    assert [m.level for sent in world.asked(Read).values() for m in sent] == [Level.ONE]


def test_an_ordinary_write_is_remembered_in_place_of_a_forgotten_register():
    world = five()
    world.decide(AtomicKind.ADD, b"k", body=BODY)
    world.set(b"k")
    assert world.core.session.mark_of(b"k")[0] < 0x80, "only ballots have the highest bit"
    assert sum(map(len, world.asked(Write).values())) == 1
    written = world.nodes[address_of("n1")].table[b"k"]
    assert world.core.session.mark_of(b"k").startswith(rec.stamp_of(written))


# ------------------------------------------------------------------------------ a new client


def newcomer():
    """Return a client that has connected to n1, and whose other dials hang, and a key of n2."""
    nodes = cluster(*NAMES)
    world = World([], [address_of("n1")])
    world.unanswered = {address_of(name) for name in NAMES[1:]}
    world.nodes = {address_of(node.node_id): node for node in nodes}
    world.advance(6.0, until=lambda: bool(world.connected))
    return world, key_of(world.core.view, "n2")


def test_a_new_client_waits_for_the_first_owner():
    world, key = newcomer()
    one = world.decide(AtomicKind.ADD, key, body=BODY)
    many = world.decide(AtomicKind.ADD, key + b"?", *(b"%d" % n for n in range(50)), body=BODY)
    assert world.get(key).done, "other levels do not"
    assert not one.done
    assert not many.done
    world.core.connected(
        address_of("n2"), world.nodes[address_of("n2")].accept_handshake(), world.now
    )
    world.connected.add(address_of("n2"))
    world.settle()
    assert one.done
    assert [name for name, sent in world.asked(Atomic).items() if sent] == ["n2"]
    world.advance(0.25)
    assert many.done


def test_a_new_client_does_not_wait_for_long():
    world, key = newcomer()
    operation = world.decide(AtomicKind.ADD, key, body=BODY)
    world.advance(0.24)
    assert not operation.done
    world.advance(0.02)
    assert operation.done
    assert world.decide(AtomicKind.ADD, key, body=BODY).done


def test_a_new_client_does_not_wait_for_a_node_that_is_down():
    world, key = newcomer()
    operation = world.decide(AtomicKind.ADD, key, body=BODY)
    world.core.disconnected(address_of("n2"), "connection refused", world.now)
    world.settle()
    assert operation.done
