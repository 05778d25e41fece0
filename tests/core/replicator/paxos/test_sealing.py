"""Once a register was found expired, no earlier prolongation brings its value back."""

import pytest

from cluster.core.messages.operations import Expire
from cluster.core.replicator.paxos.atomic import Act, AtomicStep
from cluster.core.replicator.paxos.proposal import Proposal
from cluster.core.storage.clock import ballot
from cluster.core.storage.record import value_of
from cluster.core.storage.sealing import is_seal
from cluster.core.types import COUNTER_BITS, Level
from tests.core.replicator.paxos.world import RegisterCluster

KEY = b"key"
NOW_MS = 1_000_000


def expiring(level):
    """Return a cluster whose key was written at this level, and expires in 0.9 s."""
    cluster = RegisterCluster()
    cluster.write("n1", {KEY: b"value"}, level, ttl_ms=1000)
    cluster.run(0.1)
    return cluster


def read(cluster, node, level=Level.QUORUM):
    """Return the value that a read finds; empty if it has expired."""
    request = cluster.read(node, [KEY], level)
    cluster.run(0.5)
    return value_of(cluster.reply(request).records[0])


@pytest.mark.slow
@pytest.mark.parametrize("level", [Level.QUORUM, Level.LINEARIZABLE])
@pytest.mark.parametrize("is_swept", [False, True])
def test_the_later_expiry_of_a_cut_off_owner_loses(level, is_swept):
    cluster = expiring(Level.LINEARIZABLE)
    cluster.cut = {("n1", "n2"), ("n1", "n3")}
    cluster.submit("n1", Expire(100, Level.LINEARIZABLE, cluster.now + 0.5, [KEY], 60_000))
    cluster.run(1.0)
    cluster.nodes["n2"].coordinator.peer_down("n1")
    if is_swept:
        for node in cluster.nodes.values():
            node.table.expire(cluster.wall_ms(node), 1000)
    assert read(cluster, "n2", level) == b""
    cluster.cut = set()
    assert read(cluster, "n1", Level.ALL) == b""
    assert not any(map(value_of, cluster.held(KEY).values()))


@pytest.mark.parametrize(("level", "prepares"), [(Level.QUORUM, 0), (Level.LINEARIZABLE, 1)])
def test_reads_seal_a_register_once_and_an_ordinary_key_never(level, prepares):
    cluster = expiring(level)
    cluster.run(1.0)
    assert read(cluster, "n2") == b""
    held = cluster.held(KEY)
    assert read(cluster, "n2", Level.LINEARIZABLE) == read(cluster, "n3") == b""
    assert cluster.held(KEY) == held
    assert cluster.nodes["n2"].coordinator.counters.register_prepares == prepares


@pytest.mark.parametrize("act", [Act.GET, Act.REMOVE, Act.REPLACE, Act.TOUCH])
@pytest.mark.parametrize(("expiry_ms", "is_sealed"), [(NOW_MS - 1, True), (NOW_MS + 1, False)])
def test_a_step_that_finds_the_write_before_it_expired_seals_that(act, expiry_ms, is_sealed):
    write = AtomicStep(None, 0, Act.SET, b"\1value", expiry_ms=expiry_ms)
    after = AtomicStep(None, 0, act, b"\1other", condition=b"\1no such value")
    proposal = Proposal(KEY, ("n1", "n2", "n3"), 2, [write, after])
    assert proposal.propose(ballot(NOW_MS << COUNTER_BITS, 1), b"", b"", NOW_MS)
    assert is_seal(proposal.record) == is_sealed
    (_, written), (_, found) = proposal.results
    assert written.stamp
    assert is_seal(found.record) == is_sealed


def test_a_slow_read_does_not_take_a_prolonged_value_for_expired():
    cluster = expiring(Level.QUORUM)
    cluster.run(0.85)
    cluster.lag_s = {"n2": 0.1, "n3": 0.1}
    slow = cluster.read("n1", [KEY])
    cluster.run(0.002)
    cluster.lag_s = {}
    cluster.cut = {("n1", "n2"), ("n1", "n3")}
    cluster.submit("n2", Expire(100, Level.QUORUM, cluster.now + 0.5, [KEY], 60_000))
    cluster.run(0.5)
    assert value_of(cluster.reply(slow).records[0]) == b"value"


def test_a_slow_touch_does_not_miss_a_value_that_was_replaced_in_time():
    cluster = expiring(Level.QUORUM)
    cluster.run(0.85)
    cluster.lag_s = {"n2": 0.1, "n3": 0.1}
    slow = cluster.touch("n1", [KEY], 60_000)
    cluster.run(0.002)
    cluster.lag_s = {}
    cluster.cut = {("n1", "n2"), ("n1", "n3")}
    cluster.write("n2", {KEY: b"newer"}, ttl_ms=1000)
    cluster.run(0.15)
    cluster.cut = set()
    cluster.run(3.0)
    assert cluster.reply(slow).stamps != [b""]
    assert read(cluster, "n3") == b"newer"


MANY = [b"key%d" % number for number in range(100)]


def total(cluster, counter):
    return sum(getattr(node.coordinator.counters, counter) for node in cluster.nodes.values())


@pytest.mark.slow
@pytest.mark.parametrize("nodes", [3, 5])
@pytest.mark.parametrize("delay_s", [0.002, 0.04])
@pytest.mark.parametrize("delays_apart", [0, 1.5])
@pytest.mark.parametrize("level", [Level.QUORUM, Level.LINEARIZABLE])
def test_concurrent_readers_do_not_duel_for_seals(nodes, delay_s, delays_apart, level):
    cluster = RegisterCluster(nodes)
    cluster.write("n1", dict.fromkeys(MANY, b"value"), Level.LINEARIZABLE, ttl_ms=1000)
    cluster.run(12.0)
    cluster.delay_s = (delay_s, 1.2 * delay_s)
    prepares_before = total(cluster, "register_prepares")
    requests = []
    for node in ("n1", "n2", "n3"):
        requests.append(cluster.read(node, MANY, level))
        cluster.run(delays_apart * delay_s)
    cluster.run(2.0)
    assert total(cluster, "register_prepares") - prepares_before <= len(requests) * len(MANY)
    assert total(cluster, "rounds") < 50
    for reply in map(cluster.reply, requests):
        assert not reply.failures
        assert not any(map(value_of, reply.records))
    assert not any(node.coordinator.acceptor.promises for node in cluster.nodes.values())


def left_by_a_sealer():
    """A cluster in which n3 was cut off between the prepare and the accept of a seal."""
    cluster = expiring(Level.LINEARIZABLE)
    cluster.run(1.0)
    cluster.read("n3", [KEY], Level.LINEARIZABLE)
    cluster.run(0.0015)
    cluster.cut = {("n3", "n1"), ("n3", "n2")}
    assert cluster.nodes["n2"].coordinator.acceptor.promises == 1
    return cluster


@pytest.mark.parametrize("timeout_s", [0.3, 2.0, 60.0])
def test_a_reader_takes_over_from_a_sealer_that_has_failed(timeout_s):
    cluster = left_by_a_sealer()
    request = cluster.read("n2", [KEY], timeout_s=timeout_s)
    cluster.run(1.5)
    assert value_of(cluster.reply(request).records[0]) == b""


@pytest.mark.parametrize("level", [Level.QUORUM, Level.LINEARIZABLE])
@pytest.mark.parametrize("noticed_after_s", [0.0, 0.1])
def test_a_reader_does_not_wait_for_a_sealer_that_is_out_of_reach(level, noticed_after_s):
    cluster = left_by_a_sealer()
    request = cluster.read("n2", [KEY], level)
    cluster.run(noticed_after_s)
    cluster.nodes["n2"].coordinator.peer_down("n3")
    cluster.run(0.3)
    assert value_of(cluster.reply(request).records[0]) == b""


def test_a_reader_stops_giving_way_when_a_write_waits_behind_it():
    cluster = left_by_a_sealer()
    cluster.read("n2", [KEY], Level.LINEARIZABLE)
    cluster.write("n2", {KEY: b"next"}, Level.LINEARIZABLE)
    cluster.run(0.2)
    assert value_of(cluster.held(KEY)["n1"]) == b"next"


@pytest.mark.slow
def test_a_read_that_misses_its_deadline_leaves_seals_for_the_next_one(monkeypatch):
    monkeypatch.setattr("cluster.core.replicator.paxos.seal_limit.SEALING_MAX", 10)
    cluster = RegisterCluster()
    cluster.write("n1", dict.fromkeys(MANY, b"value"), Level.LINEARIZABLE, ttl_ms=1000)
    cluster.run(2.0)
    failures = []
    for _ in range(3):
        request = cluster.read("n2", MANY, timeout_s=0.0217)  # a batch ends a tenth earlier
        cluster.run(0.03)
        failures.append(len(cluster.reply(request).failures))
        assert cluster.nodes["n2"].coordinator.acceptor.promises <= 10
    assert failures == [60, 20, 0], "each read has time to seal 40 more of the 100 keys"


@pytest.mark.slow
def test_a_write_does_not_wait_for_the_seals_of_other_keys(monkeypatch):
    monkeypatch.setattr("cluster.core.replicator.paxos.seal_limit.SEALING_MAX", 1)
    cluster = RegisterCluster()
    cluster.write("n1", dict.fromkeys(MANY, b"value"), Level.LINEARIZABLE, ttl_ms=1000)
    cluster.run(2.0)
    reading = cluster.read("n2", MANY, Level.LINEARIZABLE)
    writing = cluster.write("n2", dict.fromkeys(MANY[50:], b"next"), Level.LINEARIZABLE)
    cluster.run(0.01)
    assert not cluster.reply(writing).failures
    cluster.run(1.0)
    assert not cluster.reply(reading).failures
