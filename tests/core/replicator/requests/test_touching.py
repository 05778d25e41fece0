"""Touch and expire at ordinary levels: new expiries of existing keys, races with other writes.

A ttl or an expiry of 0 means never. An empty stamp in a reply means that the key was not found.
"""

import itertools

import pytest

from cluster.core.messages.operations import (
    Atomic,
    AtomicKind,
    Expire,
    FailureCode,
    Refused,
    TouchReply,
    Write,
)
from cluster.core.replicator.replication.admission import TTL_MS_MAX
from cluster.core.storage import record as rec
from cluster.core.storage.clock import above
from cluster.core.storage.integers import body_of_integer, integer_of_body
from cluster.core.types import Level
from tests.core.replicator.replication.coordination import Cluster

ORDINARY = [Level.ONE, Level.QUORUM, Level.ALL]
_ids = itertools.count(1000)


def expire(cluster, node, keys, ttl_ms, level=Level.QUORUM, *, timeout_s=2.0):
    request = Expire(next(_ids), level, cluster.now + timeout_s, keys, ttl_ms)
    return cluster.submit(node, request)


def end_of(cluster, key):
    """Return the expiry of a key, which must be the same at all owners; 0: it never expires."""
    (record,) = set(cluster.held(key).values())
    return rec.expiry_of(record)


def value_at(cluster, node, key):
    read = cluster.read(node, [key])
    cluster.run(0.5)
    (record,) = cluster.reply(read).records
    return rec.value_of(record) if rec.is_visible(record, 0) else None


@pytest.mark.parametrize("level", ORDINARY)
@pytest.mark.parametrize("before_ms", [0, 5_000, 100_000])
@pytest.mark.parametrize("ttl_ms", [0, 1_000, 50_000])
def test_expire_sets_shortens_prolongs_and_removes(level, before_ms, ttl_ms):
    cluster = Cluster(3)
    written = cluster.write("n1", {b"k": b"v"}, ttl_ms=before_ms)
    cluster.run(0.5)
    node, stamp = cluster.nodes["n2"], cluster.reply(written).stamp
    expired, asked_ms = (
        expire(cluster, "n2", [b"k", b"absent"], ttl_ms, level),
        cluster.wall_ms(node),
    )
    cluster.run(0.5)
    version = stamp if ttl_ms == before_ms else above(stamp)
    assert cluster.reply(expired) == TouchReply(
        expired, [version, b""], [], 3, cluster.reply(expired).answered
    )
    end_ms = end_of(cluster, b"k")
    assert (asked_ms + ttl_ms <= end_ms <= asked_ms + ttl_ms + 5) if ttl_ms else end_ms == 0
    assert value_at(cluster, "n3", b"k") == b"v"
    cluster.run(2)
    assert value_at(cluster, "n3", b"k") == (None if ttl_ms == 1_000 else b"v")


def test_an_expire_reports_the_key_as_found_even_if_it_expires_meanwhile():
    cluster = Cluster(3)
    cluster.write("n1", {b"k": b"v"})
    cluster.run(0.5)
    cluster.delay_s = (0.01, 0.01)
    first = expire(cluster, "n1", [b"k"], 1)
    cluster.run(0.5)
    second = expire(cluster, "n1", [b"k"], 60_000)
    cluster.run(0.5)
    assert cluster.reply(first).stamps != [b""]
    assert cluster.reply(second).stamps == [b""]
    assert value_at(cluster, "n2", b"k") is None


@pytest.mark.parametrize("ttl_ms", [-1, TTL_MS_MAX + 1])
def test_a_ttl_out_of_bounds_is_refused(ttl_ms):
    cluster = Cluster(3)
    reply = cluster.reply(expire(cluster, "n1", [b"k"], ttl_ms))
    assert isinstance(reply, Refused)
    assert reply.code is FailureCode.INVALID


@pytest.mark.parametrize("op", ["touch", "expire"])
def test_a_touch_or_expire_that_changes_nothing_writes_nothing(op):
    cluster = Cluster(3)
    written = cluster.write("n1", {b"k": b"v"})
    cluster.run(0.5)
    before = cluster.held(b"k")
    writes = sum(node.replica.counters.replica_writes for node in cluster.nodes.values())
    request = (
        cluster.touch("n2", [b"k"], 1_000) if op == "touch" else expire(cluster, "n2", [b"k"], 0)
    )
    cluster.run(0.5)
    assert cluster.reply(request).stamps == [cluster.reply(written).stamp]
    assert cluster.held(b"k") == before
    assert writes == sum(node.replica.counters.replica_writes for node in cluster.nodes.values())


def test_an_old_value_gets_a_new_end():
    """In ordinary writes owners refuse such an old stamp, since a newer delete may have been
    purged.
    """
    cluster = Cluster(3)
    cluster.write("n1", {b"k": b"v"})
    cluster.run(5 * 3600)
    expired = expire(cluster, "n2", [b"k"], 60_000, Level.ALL)
    cluster.run(1)
    assert isinstance(cluster.reply(expired), TouchReply)
    assert end_of(cluster, b"k")


def test_a_node_whose_clock_is_in_doubt_shortens_no_life():
    cluster = Cluster(3)
    cluster.settings = {"clock_doubt": lambda: "its clock is wrong"}
    node = cluster.start("n1", boot=9)
    cluster.meet(node)
    reply = cluster.reply(expire(cluster, "n1", [b"k"], 1_000))
    assert isinstance(reply, Refused)
    assert reply.code is FailureCode.UNAVAILABLE


# --------------------------------------------------------------------------- at the same moment


def raced(seed):
    """Return a cluster with slow messages and a key that expires in a minute."""
    cluster = Cluster(3, seed)
    cluster.write("n1", {b"k": b"old"}, ttl_ms=60_000)
    cluster.run()
    cluster.delay_s = (0.001, 0.05)
    return cluster


@pytest.mark.slow
@pytest.mark.parametrize("ttl_ms", [0, 10_000, 100_000])
def test_a_set_at_the_same_time_as_an_expire_always_wins(ttl_ms):
    for seed in range(30):
        cluster = raced(seed)
        expired = expire(cluster, "n1", [b"k"], ttl_ms)
        cluster.run(cluster.rng.uniform(0.0, 0.1))
        written = cluster.write("n2", {b"k": b"new"}, ttl_ms=30_000)
        asked_ms = cluster.wall_ms(cluster.nodes["n2"])
        cluster.run()
        new, (found,) = cluster.reply(written).stamp, cluster.reply(expired).stamps
        assert value_at(cluster, "n3", b"k") == b"new", f"seed {seed}"
        if found != above(new):  # else it came later, and has found the new value
            assert end_of(cluster, b"k") == asked_ms + 30_000, f"seed {seed}"


@pytest.mark.slow
def test_a_delete_at_the_same_time_as_an_expire_always_wins():
    for seed in range(30):
        cluster = raced(seed)
        expire(cluster, "n1", [b"k"], 0)
        cluster.run(cluster.rng.uniform(0.0, 0.1))
        cluster.delete("n2", [b"k"])
        cluster.run()
        assert value_at(cluster, "n3", b"k") is None, f"seed {seed}"


@pytest.mark.slow
def test_of_two_ends_at_the_same_moment_one_holds_everywhere():
    """The later end holds, unless the other request has found it and replaced it."""
    outcomes = set()
    for seed in range(60):
        cluster = raced(seed)
        now_ms = cluster.wall_ms(cluster.nodes["n1"])
        order = [("n1", 10_000), ("n2", 20_000)]
        cluster.rng.shuffle(order)
        requests = {}
        for node, ttl_ms in order:
            requests[node] = expire(cluster, node, [b"k"], ttl_ms)
            cluster.run(cluster.rng.uniform(0.0, 0.05))
        cluster.run()
        stamps_of_short, stamps_of_long = (
            cluster.reply(requests[node]).stamps for node in ("n1", "n2")
        )
        ttl_in_tens_of_s = (end_of(cluster, b"k") - now_ms) // 10_000
        assert ttl_in_tens_of_s == (1 if stamps_of_short > stamps_of_long else 2), f"seed {seed}"
        outcomes.add((stamps_of_short == stamps_of_long, ttl_in_tens_of_s))
    assert outcomes == {(True, 2), (False, 1), (False, 2)}


@pytest.mark.slow
def test_an_expire_and_a_touch_at_the_same_moment():
    """The touch prolongs the expiry that it finds: the old one, which the expire then replaces, or
    the new one.
    """
    ends = set()
    for seed in range(60):
        cluster = raced(seed)
        now_ms = cluster.wall_ms(cluster.nodes["n1"])
        requests = [expire(cluster, "n1", [b"k"], 10_000)]
        cluster.run(cluster.rng.uniform(0.0, 0.1))
        requests.append(cluster.touch("n2", [b"k"], 90_000))
        cluster.run()
        assert all(b"" not in cluster.reply(each).stamps for each in requests)
        ends.add((end_of(cluster, b"k") - now_ms) // 10_000)
    assert ends == {1, 9}, "both occur: the 10 s of the expire, and the 90 s of the touch"


# --------------------------------------------------------------------------- registers


def incr(cluster, node, key, amount=1, *, timeout_s=2.0):
    kind, bodies = AtomicKind.INCREMENT, [body_of_integer(amount)]
    deadline = cluster.now + timeout_s
    request = Atomic(next(_ids), Level.LINEARIZABLE, deadline, [key], kind, bodies, [])
    return cluster.submit(node, request)


@pytest.mark.parametrize("level", list(Level))
@pytest.mark.parametrize("ttl_ms", [0, 1_000, 50_000])
def test_registers_and_other_keys_are_given_ends_alike(level, ttl_ms):
    cluster = Cluster(3)
    cluster.write("n1", {b"plain": b"v"}, ttl_ms=20_000)
    cluster.write("n1", {b"register": b"v"}, Level.LINEARIZABLE, ttl_ms=20_000)
    cluster.write("n1", {b"forever": b"v"}, Level.LINEARIZABLE)
    cluster.write("n1", {b"deleted": b"v"}, Level.LINEARIZABLE)
    cluster.run(0.5)
    cluster.delete("n1", [b"deleted"], Level.LINEARIZABLE)
    cluster.run(0.5)
    keys = [b"plain", b"register", b"forever", b"deleted", b"absent"]
    expired = expire(cluster, "n2", keys, ttl_ms, level)
    asked_ms = cluster.wall_ms(cluster.nodes["n2"])
    cluster.run(0.5)
    reply = cluster.reply(expired)
    assert reply.failures == []
    assert [bool(stamp) for stamp in reply.stamps] == [True, True, True, False, False]
    read = cluster.read("n3", keys[:3])
    cluster.run(0.1)
    records = cluster.reply(read).records
    assert [rec.stamp_of(record) for record in records] == reply.stamps[:3]
    for record in records:
        assert rec.value_of(record) == b"v"
        end_ms = rec.expiry_of(record)
        assert (asked_ms + ttl_ms <= end_ms <= asked_ms + ttl_ms + 20) if ttl_ms else end_ms == 0


@pytest.mark.parametrize("level", list(Level))
def test_a_touch_only_prolongs_registers_too(level):
    cluster = Cluster(3)
    ends = {b"soon": 5_000, b"late": 90_000, b"never": 0}
    for key, ttl_ms in ends.items():
        cluster.write("n1", {key: b"v"}, Level.LINEARIZABLE, ttl_ms=ttl_ms)
        cluster.run(0.5)
    before = {key: end_of(cluster, key) for key in ends}
    touched = cluster.touch("n2", [*ends, b"absent"], 30_000, level)
    asked_ms = cluster.wall_ms(cluster.nodes["n2"])
    cluster.run(0.5)
    assert [bool(stamp) for stamp in cluster.reply(touched).stamps] == [True, True, True, False]
    assert asked_ms + 30_000 <= end_of(cluster, b"soon") <= asked_ms + 30_020
    assert {key: end_of(cluster, key) for key in (b"late", b"never")} == {
        key: before[key] for key in (b"late", b"never")
    }


@pytest.mark.slow
@pytest.mark.parametrize("drop", [0.0, 0.2])
@pytest.mark.parametrize("ttl_ms", [0, 10_000])
def test_an_expire_and_the_first_increment_of_a_key_both_count(ttl_ms, drop, monkeypatch):
    """An increment keeps the expiry of the key, so the order does not matter."""
    # As on real nodes, boot ids have to be above all expiries: see `ancestry.expiry_note`.
    monkeypatch.setattr("tests.core.replicator.replication.coordination.BOOTS_APART", 1 << 56)
    upgrades = 0
    for seed in range(60):
        cluster = Cluster(3, seed)
        deadline, body = cluster.now + 2.0, body_of_integer(5)
        cluster.submit("n1", Write(next(_ids), Level.ALL, deadline, [b"k"], [body], 60_000))
        cluster.run()
        cluster.delay_s, cluster.drop = (0.001, 0.05), drop
        now_ms = cluster.wall_ms(cluster.nodes["n1"])
        expired = expire(cluster, "n1", [b"k"], ttl_ms, timeout_s=5.0)
        cluster.run(cluster.rng.uniform(0.0, 0.15))
        added = incr(cluster, "n2", b"k", timeout_s=5.0)
        cluster.run(6)
        assert cluster.reply(expired).stamps != [b""], f"seed {seed}"
        assert cluster.reply(expired).failures == [], f"seed {seed}"
        (record,) = cluster.reply(added).records
        assert integer_of_body(rec.body_of(record)) == 6, f"seed {seed}"
        cluster.drop = 0.0
        read = cluster.read("n3", [b"k"])
        cluster.run(1)
        (record,) = cluster.reply(read).records
        assert integer_of_body(rec.body_of(record)) == 6, f"seed {seed}"
        end_ms = rec.expiry_of(record)
        assert (now_ms + ttl_ms <= end_ms <= now_ms + ttl_ms + 6_000) if ttl_ms else not end_ms
        upgrades += cluster.nodes["n1"].coordinator.counters.register_upgrades
    assert upgrades > 5, "the expire met the register"


def test_an_expire_at_one_that_meets_a_register_late_ends_the_value_that_it_meant():
    """n3 is cut off when the keys become registers, and answers before another owner can refuse."""
    cluster = Cluster(3)
    cluster.write("n1", {b"same": b"v", b"newer": b"v"})
    cluster.run(0.5)
    cluster.cut = {("n1", "n3"), ("n2", "n3"), ("n3", "n1"), ("n3", "n2")}
    cluster.nodes["n1"].coordinator._parts.upkeep.clear_promise(b"same")
    cluster.write("n1", {b"newer": b"w"}, Level.LINEARIZABLE)
    cluster.run(0.1)
    asked_ms = cluster.wall_ms(cluster.nodes["n3"])
    expired = expire(cluster, "n3", [b"same", b"newer"], 50_000, Level.ONE)
    cluster.run(0.05)
    assert all(cluster.reply(expired).stamps), "n3 knows no better"
    cluster.cut = set()
    cluster.run(5.0)
    assert end_of(cluster, b"same") == asked_ms + 50_000
    assert end_of(cluster, b"newer") == 0, "that was another value"
