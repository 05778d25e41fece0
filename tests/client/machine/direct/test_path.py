"""The direct path: when a client asks the owners itself, and when it hands a call over.

`seen(options, steps)` plays steps and returns the outcome of each call. In `set c1 x Q 1`, client
c1 writes 1 to key x at QUORUM (A is ALL). `hold a b` holds back frames from a to b until `free a
b`, and `wait` takes milliseconds.
"""

import pytest

from chaos._selftest.explore.replay import make_world
from cluster.client.machine.core import KEYS_BEFORE_DIRECT
from cluster.client.machine.direct.cluster_clock import ClusterClock
from cluster.client.machine.direct.owners import SHORT_TURNS, STREAM_READS
from cluster.client.machine.operation import ReadOperation, WriteOperation
from cluster.core.key_limits import DIRECT_BATCH_KEYS_MAX
from cluster.core.messages.operations import FailureCode
from cluster.core.storage.clock import STAMP_BYTES, stamp
from cluster.core.storage.record import stamp_of, tombstone
from cluster.core.types import COUNTER_BITS, Level
from cluster.errors import Overloaded, Timeout, Unavailable
from tests.client.kit.real_nodes import Caller
from tests.core.owners.votes.races import seen

KEYS = [b"a", b"b", b"c", b"d"]
KEY = KEYS[0]


@pytest.mark.parametrize("links", ["", "hold c2 n1 1; hold c2 n3 1"])
def test_a_write_after_one_with_a_faster_clock_is_stamped_again(links):
    steps = f"connect c2; set n1 x Q 1; {links}; set c2 x Q 2; wait 700; get n3 x"
    assert seen("skew=200", steps) == ["ok", "ok", 2]


def test_the_ack_of_an_owner_that_has_restarted_does_not_count():
    """Only n2 has the write at the first read, which may miss it only if it is still pending."""
    steps = """hold c1 n2; hold c1 n3; set c1 x Q 1; kill n1; start n1; pull n1; hold c1 n2 1
        wait 400; suspect n3 n2; get n3 x; free c1 n2; free c1 n3; get n3 x"""
    assert seen("", steps) == ["ok", None, 1]


def test_a_write_of_a_dead_client_stays_once_it_was_read():
    steps = "hold c1 n2; hold c1 n3; set c1 x Q 1; pause c1" + "; get c2 x" * 12
    assert seen("", steps)[-6:] == [1] * 6


@pytest.mark.parametrize(("level", "links"), [("A", "hold n3 n1; hold n3 n2"), ("Q", "pause n2")])
def test_a_write_waits_for_owners_that_recover_their_replicas(level, links):
    world = make_world()
    write = world.call(f"{links}; kill n3; start n3; set c1 x {level}; wait 300")
    assert write.outcome == "open"
    world.play("heal; pull n3; wait 1500")
    assert write.outcome == "ok"


def test_a_write_to_all_that_was_deleted_before_the_last_owner_had_it_stays_deleted():
    steps = "hold c1 n3; set c1 x A 1; get n1 x; delete n1 x; free c1 n3; get n3 x"
    assert seen("", steps) == ["ok", 1, "ok", None]


def test_a_value_does_not_expire_early_after_all_clocks_were_set_back():
    back = "; ".join(f"clock n{digit} -600000" for digit in "123")
    steps = f"set n1 y Q 1; {back}; wait 1000; get c1 y; set n1 x Q 2; wait 200; get c1 x"
    assert seen("ttl_ms=300000", steps) == ["ok", 1, "ok", 2]


@pytest.mark.parametrize("paused", ["n1", "n2", "n3"])
def test_an_idle_client_that_learns_of_a_ring_hands_no_write_to_a_silent_owner(paused):
    """Seed 5001027 of the swarm."""
    world = make_world("nodes=4")
    world.play(f"get c1 x; ring n4 1234; ring n4 cancel; pause {paused}; wait 300")
    write = world.call("set c1 x; wait 300")
    assert write.outcome == "ok"


@pytest.mark.slow
def test_a_write_is_handed_over_after_all_clocks_were_set_back():
    """Seed 5100251 of the swarm: two owners refuse the stamp, and the third is late."""
    steps = "set n1 x Q 1; rewind 60000; get c1 x; hold c1 n3; set c1 x Q 2; wait 300; get n2 x"
    assert seen("", steps) == ["ok", 1, "ok", 2]


@pytest.mark.parametrize("away", ["n1", "n2", "n3"])
def test_a_suspected_node_is_not_asked_to_coordinate(away):
    caller = Caller(direct=None)
    caller.cut_off(away)
    read = caller.get(KEY)
    caller.core.follow(frozenset([away]), {}, caller.now)
    write = caller.set(KEY)
    caller.play("wait 20")
    assert isinstance(write.outcomes[0], bytes)
    assert read.done, "another node takes over what it was asked before"


def test_the_connection_to_an_earlier_boot_is_replaced():
    """A machine that loses power and starts again has closed no connection."""
    caller = Caller()
    links = dict(caller.core._links.up)
    boots = {node: link.boot for node, link in links.items()}
    boots["n2"] += 1
    caller.core.follow(frozenset(), boots, caller.now)
    assert caller.core.actions.closes == [(links["n2"].address, "node n2 has restarted")]


@pytest.mark.parametrize(("keys", "owners"), [([KEY], 2), (KEYS, 3)])
def test_a_stream_of_reads_stays_with_its_owners_unless_they_are_batches(keys, owners):
    caller = Caller()
    for _ in range(SHORT_TURNS + STREAM_READS):
        caller.get(*keys)
    caller.sent.clear()
    assert all(caller.get(*keys).done for _ in range(6))
    assert len({node for node, _ in caller.sent}) == owners


def test_a_traced_read_goes_to_a_coordinator():
    caller = Caller()
    begun = caller.direct.begun
    read = ReadOperation(Level.QUORUM, caller.now + 1, [KEY])
    read.trace = b"a span"
    caller.submit(read)
    assert caller.direct.begun == begun


def test_a_read_that_owners_had_when_its_time_was_over_says_so():
    caller = Caller()
    caller.cut_off("n1", "n2", "n3")
    read = caller.get(KEY, timeout=0.01)
    caller.play("wait 50")
    [error] = read.outcomes
    assert isinstance(error, Timeout), error


def test_a_write_that_a_replica_missed_is_reported_despite_a_ring_change():
    caller = Caller()
    caller.cut_off("n3")
    write = caller.set(KEY)
    caller.play("wait 50")
    assert write.done
    caller.direct.restart()
    caller.settle()
    caller.play("wait 100")
    assert caller.missed == [("n3", KEY)]


def test_owners_that_have_yet_to_be_sent_a_write_are_waited_for():
    caller = Caller()
    late = [caller.core._links.up[name] for name in ("n2", "n3")]
    for link in late:
        link.writing = True  # something large is on its way to them
    write = caller.set(KEY)
    caller.play("wait 20")
    for link in late:
        caller.core.actions.flushes.append(link.address)
    caller.core.actions.dirty = True
    caller.settle()
    caller.play("wait 20")
    assert write.outcomes == [write.tried[0]]
    assert caller.direct.handed_over == 0


def test_a_batch_asks_the_owners_in_one_round_for_each_thousand_keys():
    caller = Caller()
    keys = [b"%d" % number for number in range(DIRECT_BATCH_KEYS_MAX + 1)]
    before = {name: node.coordinator.counters.requests for name, node in caller.world.nodes.items()}
    write = caller.set(*keys)
    caller.play("wait 100")
    assert len(set(write.outcomes)) == 2, "a stamp for each round"
    read = caller.get(*keys[-50:])
    caller.play("wait 100")
    delete = caller.delete(*keys[:3])
    caller.play("wait 100")
    assert list(map(stamp_of, read.outcomes)) == write.outcomes[-50:]
    assert delete.done
    for name, node in caller.world.nodes.items():
        assert node.coordinator.counters.requests == before[name]
        assert node.coordinator.counters.direct_writes == 3


def test_owners_are_asked_once_a_program_has_asked_for_many_keys():
    caller = Caller(direct=None)
    for keys in [[KEY]] * (KEYS_BEFORE_DIRECT - 2) + [KEYS]:  # one was read before
        caller.set(*keys)
        caller.play("wait 100")
        assert caller.direct is None
    caller.set(KEY)
    caller.play("wait 100")
    assert caller.direct.begun == 0
    caller.set(KEY)
    caller.play("wait 100")
    assert caller.direct.begun == 1


def test_a_program_that_writes_batches_soon_asks_owners():
    caller = Caller(direct=None)
    keys = [b"%d" % number for number in range(KEYS_BEFORE_DIRECT)]
    for _ in range(3):
        caller.set(*keys)
        caller.play("wait 100")
    assert caller.direct.begun == 1


def test_only_the_keys_of_a_batch_are_written_again_that_met_something_newer():
    """`tried[0]` joins the two stamps of the first key: that of the batch, and the second one."""
    caller = Caller()
    for node in caller.world.nodes.values():
        node.table.apply(
            KEY, tombstone(stamp(node.timed().coordinator.time.wall_ms + 200 << COUNTER_BITS, 99))
        )
    write = caller.set(*KEYS)
    caller.play("wait 100")
    assert caller.direct.handed_over == 0
    again, *others = write.outcomes
    assert len(write.tried[0]) == 2 * STAMP_BYTES
    assert set(others) == {write.tried[0][:STAMP_BYTES]}
    assert again == write.tried[0][STAMP_BYTES:]


def test_a_coordinator_goes_on_with_a_batch_under_the_stamp_that_owners_know():
    caller = Caller()
    caller.cut_off("n2", "n3")
    write = caller.set(*KEYS, timeout=5.0)
    caller.play("wait 20")
    caller.play("cut c1 n2; cut c1 n3")
    caller.play("wait 1000")
    assert caller.direct.handed_over == 1
    assert write.outcomes == [write.tried[0]] * len(KEYS)


def test_of_a_batch_that_is_given_up_only_those_keys_are_unsent_that_no_owner_was_asked_for():
    caller = Caller(direct=False)
    write = WriteOperation(Level.QUORUM, caller.now + 0.1, KEYS[:3], [b"\x01"] * 3, 0)
    write.try_with(b"s" * STAMP_BYTES, (1,))
    caller.world.nodes.clear()  # so they refuse new connections
    caller.play("cut c1 n1; cut c1 n2; cut c1 n3")
    caller.submit(write)
    caller.play("wait 200")
    assert [type(outcome) for outcome in write.outcomes] == [Unavailable, Timeout, Unavailable]


def test_a_frame_that_was_held_up_does_not_set_the_clock_back():
    clock = ClusterClock()
    clock.hear(1_700_000_010_000 << COUNTER_BITS, 10.0)
    assert clock.wall_ms(10.0) == 1_700_000_010_000
    clock.hear(1_700_000_010_020 << COUNTER_BITS, 10.52)  # on its way for half a second
    assert clock.wall_ms(10.52) in range(1_700_000_010_514, 1_700_000_010_521)
    for second in range(11, 400):  # if all nodes agree on a time, it is right
        clock.hear((1_700_000_000_000 + second * 1000 - 3000) << COUNTER_BITS, second)
    assert clock.wall_ms(399) == 1_700_000_396_000


def test_the_cluster_clock_never_goes_back_when_node_clocks_differ():
    clock, shown = ClusterClock(), []
    for number in range(200):
        now = 1.0 + number / 100
        clock.hear(int(now * 1000 + (50 if number % 2 else 0)) << COUNTER_BITS, now)
        shown.append(clock.wall_ms(now))
    assert shown == sorted(shown)


def test_connections_to_nodes_that_have_moved_are_forgotten():
    caller = Caller()
    caller.set(KEY)
    caller.play("wait 1000")
    caller.direct.set_links([])
    found = caller.direct._owners._plans, caller.direct._owners._ways
    assert found == ({}, {})


def use_up_budget(caller):
    """Take all retries, also those of the next seconds."""
    caller.core._operations.budget._tokens = -100.0


def test_without_budget_a_late_write_is_handed_over_only_after_half_of_its_time():
    caller = Caller()
    caller.cut_off("n2", "n3")
    use_up_budget(caller)
    caller.set(KEY, timeout=2.0)
    caller.play("wait 450; wait 450")
    assert caller.direct.handed_over == 0
    caller.play("wait 200")
    assert caller.direct.handed_over == 1


def test_a_late_write_is_handed_over_at_the_cost_of_a_retry():
    caller = Caller()
    caller.cut_off("n2", "n3")
    caller.set(KEY)
    caller.play("wait 60")
    assert (caller.direct.handed_over, caller.core._operations.budget.taken) == (1, 1)


@pytest.mark.parametrize("has_budget", [True, False])
@pytest.mark.parametrize("method", ["get", "set"])
def test_a_call_that_overloaded_owners_refuse_is_repeated_within_the_budget(method, has_budget):
    caller = Caller()
    if not has_budget:
        use_up_budget(caller)
    for node in caller.world.nodes.values():
        node.refusal = FailureCode.OVERLOADED
    call = getattr(caller, method)(KEY)
    for node in caller.world.nodes.values():
        node.refusal = None
    assert call.done != has_budget
    caller.play("wait 200")
    assert call.done
    assert isinstance(call.outcomes[0], Overloaded) != has_budget


def test_a_write_that_one_owner_has_taken_is_never_reported_as_refused():
    caller = Caller()
    use_up_budget(caller)
    for name in ("n2", "n3"):
        caller.world.nodes[name].refusal = FailureCode.OVERLOADED
    assert type(caller.set(KEY).outcomes[0]) is Timeout


@pytest.mark.parametrize("name", ["n1", "n2", "n3"])
def test_one_overloaded_owner_fails_no_call_even_without_budget(name):
    caller = Caller()
    use_up_budget(caller)
    caller.world.nodes[name].refusal = FailureCode.OVERLOADED
    while not caller.direct.handed_over:  # reads ask two of the three
        assert caller.get(KEY).outcomes == [None]


@pytest.mark.slow
@pytest.mark.parametrize("nodes", [3, 5])
def test_repeated_batches_at_one_reach_the_owners_that_decide_on_eviction(nodes):
    keys = [b"key %d" % number for number in range(6)]
    caller = Caller(nodes)
    for _ in range(20):
        for start in (0, 2, 4):
            caller.get(*keys[start : start + 2], level=Level.ONE)
    assert caller.direct.begun >= 60
    asked = {(key, node) for node, message in caller.sent for key in message.keys}
    assert {(key, caller.direct._owners._router.owners(key)[0]) for key in keys} <= asked
