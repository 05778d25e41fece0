"""Seeds, dialling, the ring, and what the client knows about nodes.

The clock of a `World` starts at 1000 s. The outcome of a successful write is its stamp, of type
`bytes`; that of reading an absent key is None.
"""

from itertools import pairwise

import attrs
import pytest

from cluster.client.machine import routing
from cluster.client.machine.health import CLOSE_AFTER_S, MEMORY_MAX_S, SILENT_AFTER_S
from cluster.client.machine.heartbeat import HEARTBEAT_S
from cluster.client.machine.links import DIAL_BACKOFF_MAX_S
from cluster.core.messages.operations import Read, ReadReply, Write
from cluster.core.ring.decisions import begin, finish
from cluster.core.ring.ring import RingView
from cluster.core.types import COUNTER_BITS, VIRTUAL_NODES_MIN
from cluster.errors import Timeout, Unavailable
from cluster.wire.client_messages import FrameHeader, ProtocolFailure, RingState
from tests.client.kit.fakes import WALL_MS, FakeNode, address_of, ring_of
from tests.client.kit.world import World, cluster, key_of


def up(world):
    return {link.node_id for link in world.core.statistics().links if link.state == "up"}


def test_finds_every_node_from_any_seed():
    world = World(cluster("n1", "n2", "n3"), [address_of("n2")])
    assert up(world) == {"n1", "n2", "n3"}
    assert world.core.view.epoch == 1


def test_a_seed_under_another_name_gets_no_second_connection():
    nodes = cluster("n1", "n2", "n3")
    world = World([], ["alias:1"])
    world.nodes = {"alias:1": nodes[0], **{address_of(n.node_id): n for n in nodes}}
    world.advance(DIAL_BACKOFF_MAX_S)
    assert up(world) == {"n1", "n2", "n3"}
    assert world.connected == {"alias:1", address_of("n2"), address_of("n3")}


def test_two_seeds_of_one_node_end_with_one_connection():
    node = FakeNode("n1", 101, ring_of("n1"))
    world = World([], ["a:1", "b:1"])
    world.nodes = {"a:1": node, "b:1": node}
    world.advance(DIAL_BACKOFF_MAX_S)
    assert len(world.connected) == 1
    assert world.get(b"k").outcomes == [None]


@pytest.mark.slow
def test_seeds_are_dialled_for_ever_with_backoff():
    world = World([], ["a:1", "b:1"])
    world.advance(600.0)
    for address in ("a:1", "b:1"):
        times = [at for at, dialled in world.dialled if dialled == address]
        gaps = [later - earlier for earlier, later in pairwise(times)]
        assert 600 / DIAL_BACKOFF_MAX_S < len(times) < 3 * 600 / DIAL_BACKOFF_MAX_S
        assert max(gaps) <= DIAL_BACKOFF_MAX_S + 0.001


def test_seeds_are_dialled_again_when_all_nodes_are_lost():
    nodes = cluster("n1", "n2", "n3")
    world = World(nodes, [address_of("n1")])
    moved = FakeNode("m1", 201, ring_of("m1"))
    for node in nodes:
        world.cut(address_of(node.node_id))
    world.nodes = {address_of("n1"): moved}
    world.nodes[address_of("m1")] = moved
    world.mend(address_of("n1"))
    assert up(world) == {"m1"}
    assert world.core.view.member("m1") is not None, "the ring of another cluster is taken over"


def test_known_members_are_redialled_but_seeds_not_while_a_node_is_connected():
    world = World(cluster("n1", "n2"), ["gone:1", address_of("n1")])
    assert up(world) == {"n1", "n2"}
    world.dialled.clear()
    world.cut(address_of("n2"))
    world.advance(60.0)
    assert {address for _, address in world.dialled} == {address_of("n2")}


def test_a_changing_ring_is_followed_by_what_nodes_say_with_their_answers(monkeypatch):
    monkeypatch.setattr(routing, "BEHIND_S", 0.0)
    nodes = cluster("n1", "n2")
    world = World(nodes, [address_of("n1")])
    joining = RingView.of(begin(nodes[0].ring, ring_of("n2", "n3").members))
    joined = attrs.evolve(nodes[0], node_id="n3", boot=103)
    world.nodes[address_of("n3")] = joined
    for ring, connected in (
        (joining, {"n1", "n2", "n3"}),
        (RingView.of(finish(joining)), {"n2", "n3"}),
    ):
        for node in (*nodes, joined):
            node.ring = ring
        world.get(b"k")
        assert (world.core.view.epoch, up(world)) == (ring.epoch, connected)
        world.get(b"k")
        headers = {(each.epoch, each.digest) for node in nodes for each in node.headers[-1:]}
        assert (ring.epoch, ring.digest) in headers


CHANGED = ring_of("n1", epoch=5, founded=7)


@pytest.mark.parametrize(
    ("ring", "conflicts"),
    [
        (ring_of("n1", "x", epoch=5, founded=7), 1),
        (ring_of("n1", "n2", epoch=4, founded=7), 0),
        (ring_of("n1", "n2", epoch=6, founded=8), 1),
        (ring_of("n1"), 1),
    ],
    ids=["same epoch", "older", "bootstrapped separately", "founded apart and never changed"],
)
def test_another_or_an_older_ring_is_not_taken_over(ring, conflicts):
    node = FakeNode("n1", 101, CHANGED)
    world = World([node], [address_of("n1")])
    known = world.core.view
    state = RingState(list(ring.as_wire()))
    world.core.received(address_of("n1"), node.header(), [state], world.now)
    world.settle()
    assert world.core.view is known
    assert world.core.statistics().ring_conflicts == conflicts


def test_a_node_of_another_cluster_at_the_address_of_a_member_is_not_used():
    nodes = cluster("n1", "n2", "n3")
    world = World(nodes, [address_of("n1")])
    world.cut(address_of("n2"))
    other = FakeNode("n2", 300, ring_of("n1", "n2"))
    world.nodes[address_of("n2")] = other
    world.mend(address_of("n2"))
    world.advance(60.0)
    for number in range(50):
        assert type(world.set(b"key%d" % number).outcomes[0]) is bytes
    assert other.requests == []
    assert "n2 belongs to another cluster" in world.closed[-1][1]
    assert len(world.dialled) < 20, "it is looked at now and then"


@pytest.mark.parametrize("seeds", [("n1",), ("n3",), ("n1", "n2", "n3")])
def test_a_forked_client_stays_with_its_cluster_although_a_stranger_answers_first(seeds):
    nodes = cluster("n1", "n2", "n3")
    for node in nodes:
        node.roots = (1,)
    addresses = [address_of(each) for each in seeds]
    parent = World(nodes, addresses).core
    stranger = FakeNode("n1", 300, nodes[0].ring, roots=(2,))
    child = World([stranger, *nodes[1:]], addresses, members=parent.members, home=parent.home)
    assert child.dialled[0][1] == address_of("n1")
    assert child.connected == {address_of("n2"), address_of("n3")}


@pytest.mark.parametrize("seeds", [("n1",), ("n3",), ("n1", "n2", "n3")])
def test_a_forked_client_finds_a_new_cluster_at_its_seeds_without_a_pause(seeds):
    nodes = cluster("n1", "n2", "n3")
    for node in nodes:
        node.roots = (1,)
    addresses = [address_of(each) for each in seeds]
    parent = World(nodes, addresses).core
    for node in nodes:
        node.roots = (2,)
    child = World(nodes, addresses, members=parent.members, home=parent.home)
    assert child.connected >= set(addresses)
    assert child.core.home.cluster_ids == (2,)


def test_a_malformed_ring_ends_the_connection_and_nothing_else():
    nodes = cluster("n1", "n2")
    world = World(nodes, [address_of("n1")])
    known = world.core.view
    world.core.received(address_of("n1"), nodes[0].header(), [RingState([1, 2])], world.now)
    world.settle()
    assert "bad ring" in world.closed[0][1]
    assert world.core.view is known
    assert world.get(b"k").outcomes == [None]


def test_a_node_that_reports_a_protocol_failure_is_left():
    nodes = cluster("n1", "n2")
    world = World(nodes, [address_of("n1")])
    message = ProtocolFailure("that was no frame")
    world.core.received(address_of("n1"), nodes[0].header(), [message], world.now)
    world.settle()
    assert world.closed == [(address_of("n1"), "node n1 says: that was no frame")]


def test_an_answer_that_does_not_fit_ends_the_connection():
    nodes = cluster("n1", "n2")
    nodes[0].script = lambda m: ReadReply(m.request_id, [None, None], [], 1, 1)
    world = World(nodes, [address_of("n1")])
    operations = [world.get(b"key%d" % number) for number in range(20)]
    assert all(operation.outcomes == [None] for operation in operations), "n2 answers"
    assert any("does not fit" in reason for _, reason in world.closed)


def test_works_before_the_cluster_has_a_ring():
    world = World([FakeNode("n1", 101)], [address_of("n1")])
    assert world.get(b"k").outcomes == [None]
    assert world.nodes[address_of("n1")].headers[0] == FrameHeader(0, 0, 0)


def test_the_highest_clock_goes_along():
    node = cluster("n1")[0]
    world = World([node], [address_of("n1")])
    world.set(b"k")
    seen = world.core.session.clock
    assert seen > 0
    world.core.received(address_of("n1"), FrameHeader(seen - 5, 0, 0), [], world.now)
    world.get(b"k")
    assert node.headers[-1].clock == seen


def test_before_the_first_node_has_answered_an_operation_waits_until_its_deadline():
    world = World([], ["a:1", "b:1"], unanswered={"a:1"})
    operation = world.set(b"k", timeout=2.0)
    world.advance(1.99)
    assert not operation.done
    world.advance(0.02)
    error = operation.outcomes[0]
    assert isinstance(error, Unavailable)
    assert "a:1: no answer yet" in str(error)
    assert "b:1: connection refused" in str(error)


def test_operations_wait_for_the_first_node():
    world = World([], [address_of("n1")], unanswered={address_of("n1")})
    operations = [world.set(b"k", timeout=20.0), world.get(b"k", timeout=20.0)]
    node = cluster("n1")[0]
    world.nodes = {address_of("n1"): node}
    world.unanswered = set()
    world.dial(address_of("n1"))
    assert all(operation.done for operation in operations)
    assert type(operations[0].outcomes[0]) is bytes


@pytest.mark.slow
def test_when_every_node_refuses_operations_fail_at_once_and_work_again_soon_after():
    nodes = cluster("n1", "n2", "n3")
    world = World(nodes, [address_of("n1"), "seed:1"])
    world.set(b"k")
    world.hold_writes = {address_of(node.node_id) for node in nodes}
    waiting = [world.get(b"k", timeout=60.0), world.set(b"k", timeout=60.0)]
    for node in nodes:
        world.cut(address_of(node.node_id))
    world.advance(2 * DIAL_BACKOFF_MAX_S, until=lambda: waiting[1].done)
    assert world.now < 1001, "once every address was tried"
    for operation in [*waiting, world.get(b"k", timeout=60.0), world.delete(b"k", timeout=60.0)]:
        error = operation.outcomes[0]
        assert isinstance(error, Unavailable)
        for address in (*map(address_of, ("n1", "n2", "n3")), "seed:1"):
            assert f"{address}: connection refused" in str(error)
    world.advance(3600)
    world.hold_writes = set()
    world.refused.remove(address_of("n2"))
    world.advance(DIAL_BACKOFF_MAX_S)
    assert world.get(b"k").outcomes[0] is not None


@pytest.mark.slow
def test_an_error_of_a_large_cluster_has_a_bounded_text():
    world = World([], [f"seed-{number}:1" for number in range(256)])
    text = str(world.get(b"k").outcomes[0])
    assert "seed-0:1: connection refused" in text
    assert text.endswith("; and 240 more")


def test_a_connection_that_breaks_is_dialled_before_anything_fails():
    world = World(cluster("n1"), [address_of("n1")])
    world.cut(address_of("n1"), refuse=False)
    operation = world.set(b"k")
    assert not operation.done
    world.advance(1.0)
    assert type(operation.outcomes[0]) is bytes


def test_a_silent_node_is_asked_last_and_its_reads_are_asked_of_others():
    nodes = cluster("n1", "n2", "n3")
    world = World(nodes, [address_of("n1")])
    world.hold_replies = {address_of("n1")}
    reads = [world.get(b"key%d" % number) for number in range(90)]
    write = next(op for number in range(30) if not (op := world.set(b"key%d" % number)).done)
    waiting = [operation for operation in reads if not operation.done]
    assert waiting
    world.advance(SILENT_AFTER_S)
    answered = [operation for operation in waiting if operation.done]
    assert 10 <= len(answered) <= 20, "as many as the retry budget allows"
    assert len(waiting) > len(answered)
    assert not write.done
    before = len(nodes[0].requests)
    for number in range(30):
        assert world.get(b"key%d" % number).done
    assert len(nodes[0].requests) == before
    world.release()
    assert write.done
    late = world.core.statistics().late_replies
    assert late == len(answered)
    world.advance(MEMORY_MAX_S)
    for number in range(30):
        world.get(b"key%d" % number)
    assert len(nodes[0].requests) > before, "it has spoken: it is asked again"


def test_writes_not_yet_sent_to_a_silent_node_go_to_other_nodes():
    nodes = cluster("n1", "n2", "n3")
    world = World(nodes, [address_of("n1")])
    key = key_of(world.core.view, "n1")
    world.hold_replies = {address_of("n1")}
    sent = world.set(key)
    world.hold_writes = {address_of("n1")}
    unsent = [world.set(key) for _ in range(30)]
    world.advance(SILENT_AFTER_S)
    assert all(write.done for write in unsent)
    assert not sent.done
    assert world.core.statistics().retries_refused == 0


def test_a_connection_that_stays_silent_is_closed_and_dialled_anew():
    nodes = cluster("n1", "n2", "n3")
    world = World(nodes, [address_of("n1")])
    world.hold_replies = {address_of("n1")}
    operations = [world.set(b"key%d" % number, timeout=1.5) for number in range(30)]
    world.dialled.clear()
    world.advance(CLOSE_AFTER_S + 1.0)
    assert [address for address, _ in world.closed] == [address_of("n1")]
    assert [address for _, address in world.dialled] == [address_of("n1")]
    lost = [op.outcomes[0] for op in operations if type(op.outcomes[0]) is not bytes]
    assert lost
    assert all(isinstance(error, Timeout) for error in lost)


def test_an_idle_client_needs_no_timer_but_that_of_its_heartbeat():
    world = World(cluster("n1", "n2", "n3"), [address_of("n1")])
    world.get(b"k")
    world.advance(10.0)
    assert world.core.actions.wake_at == 1000.0 + HEARTBEAT_S


def test_a_node_outside_the_ring_is_left_once_a_member_is_connected():
    members = cluster("n1", "n2")
    outsider = attrs.evolve(members[0], node_id="x", boot=300)
    world = World([*members, outsider], [address_of("x")])
    assert up(world) == {"n1", "n2"}
    assert world.closed == [(address_of("x"), "node x is not a member of the ring")]


def test_the_fake_cluster_is_what_the_tests_believe():
    nodes = cluster("n1", "n2", "n3")
    world = World(nodes, [address_of("n1")])
    assert len(world.core.view.table.rows) == VIRTUAL_NODES_MIN
    world.set(b"k")
    world.get(b"k")
    assert sum(map(len, world.asked(Write).values())) == 1
    assert sum(map(len, world.asked(Read).values())) == 1


def test_stamps_of_fake_nodes_rise_whoever_gives_them():
    """As with real nodes: a client sends each node the highest clock reading that it has seen."""
    world = World(cluster("n1", "n2", "n3"), [address_of("n1")])
    world.core.session.observe((WALL_MS + 5_000) << COUNTER_BITS)
    key = key_of(world.core.view, "n1")
    stamps = [world.set(key).outcomes[0] for _ in range(10)]
    world.cut(address_of("n1"))
    stamps += world.set(key).outcomes
    assert stamps == sorted(stamps)
