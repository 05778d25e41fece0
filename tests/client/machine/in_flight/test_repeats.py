"""A refused retry proves nothing about the first copy: the write is never sent to another node."""

import pytest

from cluster.client.machine.heartbeat import HEARTBEAT_S
from cluster.client.machine.in_flight.resends import RESEND_WITHIN_S
from cluster.core.messages.operations import FailureCode, Refused, Write
from cluster.errors import Timeout, Unavailable
from tests.client.kit.fakes import FakeNode, address_of
from tests.client.kit.world import World, cluster, key_of

NODE = address_of("n2")
PASSING = [
    FailureCode.OVERLOADED,
    FailureCode.UNAVAILABLE,
    FailureCode.NOT_OWNER,
    FailureCode.CLOCK_SKEW,
]


def refuse(code, *, times=10**9, retry_after_ms=0):
    left = [times]

    def script(message):
        if not isinstance(message, Write) or not left[0]:
            return NotImplemented
        left[0] -= 1
        return Refused(message.request_id, code, f"no: {code.name}", retry_after_ms)

    return script


def stranded(script, *, timeout=20.0, callers=1, nodes=("n1", "n2", "n3"), asleep_s=0.0):
    """Return writes that n2 has executed without an answer; then n2 is back and answers by
    `script`.
    """
    world = World(cluster(*nodes), [address_of(nodes[0])])
    world.hold_replies = world.hold_writes = {NODE}
    key = key_of(world.core.view, "n2")
    keys = [key, *(b"%s-%d" % (key, number) for number in range(1, callers))]
    writes = [world.set(name, timeout=timeout) for name in keys]
    world.hold_writes = set()
    world.settle()
    assert not any(write.done for write in writes)
    world.now += asleep_s
    world.cut(NODE)
    world.hold_replies = set()
    world.nodes[NODE].script = script
    world.mend(NODE)
    return world, writes


def ids(world):
    """Return the request ids of the writes that each node has got, in order."""
    return {name: [m.request_id for m in sent] for name, sent in world.asked(Write).items()}


@pytest.mark.parametrize("callers", [1, 3])
@pytest.mark.parametrize("code", PASSING)
def test_a_refused_repeat_is_repeated_to_the_same_node_under_the_same_id(code, callers):
    world, writes = stranded(refuse(code, times=3, retry_after_ms=50), callers=callers)
    world.advance(6.0)
    assert all(type(write.outcomes[0]) is bytes for write in writes)
    asked = ids(world)
    assert (asked["n1"], asked["n3"]) == ([], [])
    assert len(asked["n2"]) == 5, "the first copy, three refused repeats, and the accepted one"
    assert len(set(asked["n2"])) == 1
    assert world.core.statistics().retried_keys == 0
    assert world.core.actions.wake_at == 1000.0 + HEARTBEAT_S, "nothing else is to come"


def test_writes_that_were_sent_alone_are_repeated_alone_so_that_the_node_recognises_them():
    """Seed 961755 of the swarm with outages: both were repeated as one request with a new id."""
    world = World(cluster("n1", "n2", "n3"), [address_of("n1")])
    world.hold_replies = world.hold_writes = {NODE}
    key = key_of(world.core.view, "n2")
    writes = []
    for name in (key, key + b"-1"):
        world.hold_writes = set()
        writes.append(world.set(name, timeout=20.0))
        world.settle()
    world.cut(NODE)
    world.hold_replies = set()
    world.mend(NODE)
    assert all(type(write.outcomes[0]) is bytes for write in writes)
    asked = ids(world)["n2"]
    assert len(asked) == 4
    assert asked[:2] == asked[2:]


@pytest.mark.parametrize("callers", [1, 3])
def test_a_repeat_refused_by_a_node_that_drains_is_unknown_at_once(callers):
    world, writes = stranded(refuse(FailureCode.DRAINING), callers=callers)
    for write in writes:
        error = write.outcomes[0]
        assert isinstance(error, Timeout)
        assert "n2 gave no answer and refused the retry (no: DRAINING)" in str(error)
        assert "unknown" in str(error)
    asked = ids(world)
    assert [len(asked[name]) for name in ("n1", "n2", "n3")] == [0, 2, 0]
    assert len(world.core._requests.bundles) == 0
    world.nodes[NODE].script = refuse(FailureCode.OVERLOADED)
    assert world.set(writes[0].keys[0]).done
    assert len(ids(world)["n2"]) == 2, "it is asked last"


@pytest.mark.parametrize("callers", [1, 3])
def test_a_repeat_that_the_client_may_not_ask_for_any_more_is_unknown_and_not_done_anew(callers):
    """The client has lost the right to write since the first try."""
    world, writes = stranded(refuse(FailureCode.FORBIDDEN, times=1), callers=callers)
    for write in writes:
        error = write.outcomes[0]
        assert isinstance(error, Timeout)
        assert "refused the retry (no: FORBIDDEN); whether it took effect is unknown" in str(error)
    asked = ids(world)
    assert [len(asked[name]) for name in ("n1", "n2", "n3")] == [0, 2, 0]


def test_a_wait_beyond_the_deadline_is_not_begun():
    script = refuse(FailureCode.OVERLOADED, retry_after_ms=30_000)
    _, (write,) = stranded(script, timeout=10.0)
    assert isinstance(write.outcomes[0], Timeout)


def test_repeats_end_while_the_node_still_recognises_them():
    script = refuse(FailureCode.OVERLOADED, retry_after_ms=3_000)
    world, (write,) = stranded(script, timeout=100.0)
    world.advance(RESEND_WITHIN_S)
    assert isinstance(write.outcomes[0], Timeout)
    assert 5 <= len(ids(world)["n2"]) <= 12


@pytest.mark.parametrize(("asleep_s", "copies"), [(50.0, 2), (70.0, 1)])
def test_a_paused_client_retries_only_while_the_node_remembers_the_request(asleep_s, copies):
    """The connection may have ended long before the client noticed."""
    world, (write,) = stranded(None, timeout=100.0, asleep_s=asleep_s)
    assert len(ids(world)["n2"]) == copies
    assert isinstance(write.outcomes[0], bytes if copies == 2 else Timeout)


def test_an_answer_to_the_first_copy_ends_the_repeats():
    script = refuse(FailureCode.OVERLOADED, retry_after_ms=500)
    world, writes = stranded(script, callers=2)
    node = world.nodes[NODE]
    reply = node.answer(node.requests[-1])
    world.core.received(NODE, node.header(), [reply], world.now)
    assert all(type(write.outcomes[0]) is bytes for write in writes)
    world.advance(5.0)
    assert len(ids(world)["n2"]) == 2
    assert [link.outstanding for link in world.core.statistics().links] == [0, 0, 0]


def test_a_connection_that_breaks_while_a_repeat_is_put_off_is_no_harm():
    script = refuse(FailureCode.OVERLOADED, times=1, retry_after_ms=5_000)
    world, writes = stranded(script, callers=2)
    world.cut(NODE)
    world.mend(NODE)
    assert all(type(write.outcomes[0]) is bytes for write in writes)
    world.advance(10.0)
    assert len(ids(world)["n2"]) == 3
    assert len(set(ids(world)["n2"])) == 1


def test_a_caller_who_leaves_is_not_repeated_for():
    script = refuse(FailureCode.OVERLOADED, retry_after_ms=500)
    world, writes = stranded(script, callers=2)
    for write in writes:
        world.core.forget(write)
    world.advance(5.0)
    assert len(ids(world)["n2"]) == 2
    assert len(world.core._requests.bundles) == 0


def test_a_first_copy_that_is_refused_was_certainly_not_done():
    world = World(cluster("n1", "n2", "n3"), [address_of("n1")])
    for node in world.nodes.values():
        node.script = refuse(FailureCode.UNAVAILABLE)
    assert isinstance(world.set(b"k").outcomes[0], Unavailable)


def test_a_deferred_retry_is_not_sent_to_another_node_at_the_same_address():
    script = refuse(FailureCode.OVERLOADED, retry_after_ms=4_000)
    world, (write,) = stranded(script, nodes=("n2",))
    world.cut(NODE)
    world.nodes[NODE] = other = FakeNode("n9", 900, world.core.view)
    world.mend(NODE)
    world.advance(10.0)
    for _ in range(2):  # also when the connection of the other node breaks
        assert not write.done
        assert [m for m in other.requests if isinstance(m, Write)] == []
        world.cut(NODE)
        world.mend(NODE)
    world.advance(20.0)
    assert "sent to node n2, which gave no answer" in str(write.outcomes[0])
