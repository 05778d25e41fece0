"""The invariants of a coordinator fail on faults that are planted into its bookkeeping."""

from unittest.mock import patch

import pytest

from chaos._selftest.explore.replay import replay
from cluster.core.messages.operations import AtomicKind
from cluster.core.replicator.common.output import Output
from cluster.core.replicator.common.request import RequestStage
from cluster.core.replicator.paxos.key_queues import KeyQueues
from cluster.core.replicator.replication.quorum import RequestRound
from cluster.core.replicator.replication.reads import ReadCoordinator
from cluster.core.replicator.replication.stragglers import Stragglers
from cluster.core.replicator.replication.writes import WriteCoordinator
from cluster.core.replicator.requests.backlog import Backlog
from cluster.core.replicator.requests.coordinator import Coordinator
from cluster.core.storage.integers import body_of_integer
from cluster.core.storage.memory.limit import MemoryLimit
from tests.core.replicator.replication.coordination import Cluster


def play():
    """Make requests of each kind. The cluster checks the invariants after each message."""
    cluster = Cluster(3)
    cluster.lag_s["n3"] = 0.005
    for _ in range(3):  # a stream, in which the messages for n3 are held
        cluster.write("n1", {b"k": b"v"}, ttl_ms=10_000)
        cluster.run(0.003)
    cluster.read("n1", [b"k"])
    cluster.touch("n1", [b"k"], 20_000)
    cluster.atomic("n1", AtomicKind.INCREMENT, [b"n"], [body_of_integer(1)])
    cluster.run(0.1)
    node = cluster.nodes["n1"]
    node.coordinator.replicas.memory_limit = MemoryLimit(node.table, 1 << 20, evicts=True)
    node.coordinator.peer_down("n3")
    cluster.write("n1", {b"asks first": b"v"})
    cluster.run(0.1)
    return cluster


def afterwards(owner, name, fault):
    """Let `fault` follow each call of a method, with the same arguments."""
    original = getattr(owner, name)

    def faulty(*arguments, **options):
        result = original(*arguments, **options)
        fault(*arguments)
        return result

    return patch.object(owner, name, faulty)


def left_out(owner, name):
    return patch.object(owner, name, lambda *_: None)


def count_a_part_twice(_round, request, *_):
    request.open_parts += 1


def take_for_a_write(_reads, request, *_):
    request.stage = RequestStage.WRITING


def forget_the_timer(output, *_):
    output.held_until = None


def close_but_keep(stragglers, round_):
    stragglers._rounds.close(round_)


FAULTS = {
    "counts the parts": afterwards(RequestRound, "join", count_a_part_twice),
    "waits for something, or is answered": left_out(WriteCoordinator, "start"),
    "WRITING waits for no such ReadRound": afterwards(ReadCoordinator, "submit", take_for_a_write),
    "in the queue of its key": left_out(KeyQueues, "add"),
    "every follow-up is carried out": left_out(Coordinator, "_follow_agenda"),
    "an ended write reserves none": left_out(Backlog, "release"),
    "held messages have a timer": afterwards(Output, "hold", forget_the_timer),
    "has ended is not kept": afterwards(Stragglers, "keep", close_but_keep),
}


def test_they_hold_without_a_fault():
    cluster = play()
    assert [reply.failures for _, reply in cluster.replies] == [[]] * 7


@pytest.mark.parametrize("broken", FAULTS)
def test_a_planted_fault_breaks_its_invariant(broken):
    with FAULTS[broken], pytest.raises(AssertionError, match=broken):
        play()


def test_the_explorer_asserts_them():
    with FAULTS["counts the parts"]:
        assert replay("set n1 x").rule == "AssertionError in _check_requests"
