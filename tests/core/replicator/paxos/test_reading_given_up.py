"""A read of a sealed register that its owners are retiring finds nothing, and writes nothing."""

import itertools

import pytest

from cluster.core.storage import record as rec
from cluster.core.storage.clock import ballot
from cluster.core.storage.sealing import seal
from cluster.core.types import COUNTER_BITS, Level
from tests.core.replicator.paxos.world import RegisterCluster
from tests.core.replicator.replication.coordination import START_MS

KEY = b"key"
SEAL = seal(ballot(START_MS - 1_000 << COUNTER_BITS, 1), START_MS - 9_000)
NAMES = ("n1", "n2", "n3")
SUBSETS = list(itertools.product([False, True], repeat=3))


def record_and_prepares(cluster, name):
    """Read through a node. Return the visible record or None, and the node's count of prepares."""
    request = cluster.read(name, [KEY], Level.LINEARIZABLE)
    cluster.run(1.0)
    (record,) = cluster.reply(request).records
    prepares = cluster.nodes[name].coordinator.counters.register_prepares
    return record if record and rec.is_visible(record, START_MS) else None, prepares


@pytest.mark.parametrize("given_up", SUBSETS)
def test_some_owners_have_given_it_up(given_up):
    cluster = RegisterCluster()
    for name, gave_up in zip(NAMES, given_up, strict=True):
        table = cluster.nodes[name].table
        table.apply(KEY, SEAL)
        if gave_up:
            table.retire_record(KEY)
    before = cluster.held(KEY)
    for name in NAMES:
        assert record_and_prepares(cluster, name) == (None, 0)
    assert cluster.held(KEY) == before


@pytest.mark.parametrize("forgotten", SUBSETS)
def test_some_owners_have_forgotten_it(forgotten):
    cluster = RegisterCluster()
    for name, forgot in zip(NAMES, forgotten, strict=True):
        if not forgot:
            cluster.nodes[name].table.recover_retired(KEY, rec.stamp_of(SEAL))
    for name in NAMES:
        assert record_and_prepares(cluster, name) == (None, 0)
    assert cluster.held(KEY) == dict.fromkeys(NAMES)


def test_a_record_newer_than_the_retired_one_is_read_without_a_prepare():
    cluster = RegisterCluster()
    newer = rec.make(ballot(START_MS << COUNTER_BITS, 1), b"\x01w")
    for name in NAMES:
        table = cluster.nodes[name].table
        table.apply(KEY, SEAL)
        table.retire_record(KEY)
    for name in ("n1", "n2"):
        cluster.nodes[name].table.apply(KEY, newer)
    for name in NAMES:
        found, prepares = record_and_prepares(cluster, name)
        assert (rec.body_of(found), prepares) == (b"\x01w", 0)
