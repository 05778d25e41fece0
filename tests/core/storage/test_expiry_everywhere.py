"""Expiry is equal on all replicas, whatever their clocks and in whatever order things happen."""

import random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cluster.core.replicator.eviction.victims import eviction_marker
from cluster.core.storage import record as rec
from cluster.core.storage.clock import stamp
from cluster.core.storage.record import version
from cluster.core.storage.table import RecordTable
from tests.core.replicator.replication.coordination import Cluster

KEYS = [b"key %d" % number for number in range(4)]
LAST_MS = 40

written = st.builds(
    lambda hlc, boot, expiry_ms: rec.make(stamp(hlc, boot), b"\x01v%d" % hlc, expiry_ms),
    st.integers(1, 6),
    st.sampled_from([1 << 20, 2 << 20, 3 << 20]),  # distinct from the stamps of evictions
    st.sampled_from([0, 5, 10, 20, 30]),
)
steps = st.lists(
    st.one_of(
        st.tuples(st.just("write"), st.sampled_from(KEYS), written),
        st.tuples(st.just("touch"), st.sampled_from(KEYS), st.integers(1, LAST_MS)),
        st.tuples(st.just("delete"), st.sampled_from(KEYS), st.integers(1, 6)),
        st.tuples(st.just("evict"), st.sampled_from(KEYS), st.integers(1, LAST_MS)),
        st.tuples(st.just("wait"), st.sampled_from(KEYS), st.integers(1, 10)),
    ),
    max_size=30,
)


def change(held, kind, argument):
    """Return what a coordinator that reads this replica would write; None: nothing.

    The argument is the record of a write, the clock reading of a delete, or else a time in ms.
    """
    if kind == "write":
        return argument
    if kind == "delete":
        return rec.tombstone(stamp(argument, 1))
    if held is None or not held[rec.FLAGS_AT] & rec.ENCODING_MASK:
        return None
    return rec.prolonged(held, argument) if kind == "touch" else eviction_marker(held, argument)


@pytest.mark.swarm
@settings(max_examples=300)
@given(steps, st.randoms(use_true_random=False), st.integers(-10, 10))
def test_replicas_that_got_the_same_agree_on_every_version(some, rng, skew_ms):
    one, other = RecordTable(256), RecordTable(256)
    delivered = []
    now_ms = 1
    for kind, key, argument in some:
        if kind == "wait":
            now_ms += argument
        else:
            new = change(one.get(key), kind, argument)
            if new is not None:
                one.apply(key, new)
                delivered.append((key, new))
        if rng.random() < 0.5:
            one.expire(now_ms, 1000)
    rng.shuffle(delivered)
    for key, record in delivered + delivered[::2]:
        other.apply(key, record)
        if rng.random() < 0.5:
            other.expire(max(1, now_ms + skew_ms), 1000)
    for key in KEYS:
        mine, theirs = one.get(key), other.get(key)
        assert (mine is None) == (theirs is None)
        if mine is not None:
            assert version(mine) == version(theirs)
            assert rec.expiry_of(mine) == rec.expiry_of(theirs)
    for table in (one, other):
        table.expire(LAST_MS + 100, 10_000)
    assert [one.get(key) for key in KEYS] == [other.get(key) for key in KEYS]


@pytest.mark.slow
@given(st.dictionaries(st.sampled_from(KEYS), written), st.integers(1, LAST_MS))
def test_sweeping_and_reading_leave_alone_what_has_not_expired(held, now_ms):
    table = RecordTable(256)
    for key, record in held.items():
        table.apply(key, record)
    table.expire(now_ms, 10_000)
    table.get_many(KEYS)
    for key, record in held.items():
        has_expired = rec.is_expired(record, now_ms)
        assert table.get(key) == (rec.expiry_marker(record) if has_expired else record)
    assert len(table) == len(held)


@pytest.mark.slow
@settings(max_examples=50, deadline=None)
@given(st.integers(0, 2**32), st.integers(-400, 400), st.integers(-400, 400))
def test_reads_of_expired_keys_change_no_replica_and_no_other_key(seed, skew_2, skew_3):
    rng = random.Random(seed)
    cluster = Cluster(3, seed)
    cluster.nodes["n2"].skew_ms, cluster.nodes["n3"].skew_ms = skew_2, skew_3
    cluster.write("n1", dict.fromkeys(KEYS[:2], b"stays"))
    cluster.write("n2", dict.fromkeys(KEYS[2:], b"ends"), ttl_ms=2_000)
    cluster.run(1)
    before = {key: cluster.held(key) for key in KEYS}
    assert all(len(set(replicas.values())) == 1 for replicas in before.values())
    cluster.run(5)
    for node in rng.sample(list(cluster.nodes.values()), rng.randint(0, 3)):
        node.table.expire(cluster.wall_ms(node), 10_000)
    sent = [cluster.read(rng.choice(["n1", "n2", "n3"]), KEYS) for _ in range(4)]
    cluster.run(1)
    for request in sent:
        records = cluster.reply(request).records
        assert [rec.value_of(record) for record in records] == [b"stays", b"stays", b"", b""]
    for key, replicas in before.items():
        for name, held in cluster.held(key).items():
            assert version(held) == version(replicas[name])
    counters = [node.coordinator.counters for node in cluster.nodes.values()]
    assert sum(each.write_backs + each.read_repairs for each in counters) == 0
