"""The shares of a mixed round, compared with counting key by key."""

import random

import pytest

from cluster.core.replicator.replication.shares import MixedRead, Shares
from cluster.core.storage import record as rec
from cluster.core.storage.clock import stamp
from cluster.core.types import COUNTER_BITS

NODES = [f"n{number}" for number in range(9)]
OLD, NEW = stamp(1 << COUNTER_BITS, 1) + b"\x01old", stamp(2 << COUNTER_BITS, 1) + b"\x01new"
TWO_KEYS = [("n1", "n2", "n3"), ("n2", "n3", "n4")]


def drawn(seed):
    """Return a generator, random owners for each of some keys, and the answers that a key needs."""
    rng = random.Random(seed)
    width = rng.randint(1, 5)
    owners = [tuple(sorted(rng.sample(NODES, width))) for _ in range(rng.randint(1, 30))]
    return rng, owners, rng.randint(1, width)


def test_the_keys_that_lack_answers_are_those_with_too_few_owners_among_the_nodes():
    for seed in range(500):
        rng, owners, need = drawn(seed)
        answered = set(rng.sample(NODES, rng.randint(0, len(NODES))))
        lacking = {at for at, each in enumerate(owners) if len(answered & set(each)) < need}
        assert set(Shares(owners).lacking(answered, need)) == lacking
        assert Shares(owners).is_covered(answered, need) == (not lacking)


def test_as_many_nodes_are_spared_as_every_key_allows():
    for seed in range(300):
        _, owners, need = drawn(seed)
        shares = Shares(owners)
        own, *others = shares.nodes
        asked = set(shares.nodes) - set(shares.spare(others, own, need))
        assert shares.is_covered(asked, need)
        assert not any(shares.is_covered(asked - {node}, need) for node in asked - {own})


def test_a_read_asks_just_enough_owners_of_each_key_and_a_hedge_one_more():
    for seed in range(300):
        rng, owners, need = drawn(seed)
        read = MixedRead(owners, need)
        order = rng.sample(read.shares.nodes, len(read.shares.nodes))
        for choose, count in ((read.choose, need), (read.choose_more, need + 1)):
            choose(order)
            for at, each in enumerate(owners):
                asked = [node for node in order for it in read.asked.get(node, ()) if it == at]
                assert asked == [node for node in order if node in each][:count]


def answered(first, second, **more):
    """Return a read of two keys, which n2 has answered with `first` and n3 with `second`."""
    read = MixedRead(TWO_KEYS, 2)
    assert read.choose(["n2", "n3", "n1", "n4"]) == ["n2", "n3"]
    read.answer("n2", first, **more)
    assert read.unsettled() == {0, 1}
    read.answer("n3", second)
    assert read.is_complete
    return read


@pytest.mark.parametrize("other", [OLD, None])
def test_only_keys_on_which_the_owners_agree_are_settled(other):
    read = answered([NEW, NEW], [NEW, other])
    assert (read.unsettled(), read.found[0]) == ({1}, NEW)


def test_a_replica_under_a_promise_settles_nothing():
    assert answered([NEW, None], [NEW, None], promised=[1]).unsettled() == {1}


def test_an_owner_that_has_dropped_an_expired_value_agrees_with_one_that_has_it():
    record = rec.make(stamp(1 << COUNTER_BITS, 1), b"\x01value", 5)
    dropped = rec.as_seen(record, 6)
    assert dropped != record
    assert answered([record, None], [dropped, None]).unsettled() == set()
