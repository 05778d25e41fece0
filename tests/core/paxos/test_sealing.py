"""Once a register was found expired, no earlier prolongation brings its value back."""

import pytest

from cluster.core.messages.operations import Expire
from cluster.core.storage.record import value_of
from cluster.core.values import Level
from tests.core.paxos.world import RegisterCluster

KEY = b"key"


def expiring(level):
    cluster = RegisterCluster()
    cluster.write("n1", {KEY: b"value"}, level, ttl_ms=1000)
    cluster.run(0.1)
    return cluster


def read(cluster, node, level=Level.QUORUM):
    request = cluster.read(node, [KEY], level)
    cluster.run(0.5)
    return value_of(cluster.reply(request).records[0])


@pytest.mark.parametrize("level", [Level.QUORUM, Level.LINEARIZABLE])
@pytest.mark.parametrize("is_swept", [False, True])
def test_the_later_expiry_of_a_cut_off_owner_loses(level, is_swept):
    cluster = expiring(Level.LINEARIZABLE)
    cluster.cut = {("n1", "n2"), ("n1", "n3")}
    cluster.submit("n1", Expire(100, Level.LINEARIZABLE, cluster.now + 0.5, [KEY], 60_000))
    cluster.run(1.0)
    cluster.nodes["n2"].coordinator.peer_down("n1")
    for node in cluster.nodes.values() if is_swept else ():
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
