"""The store of hints: exact sizes, limits, and no lost hint for a key that has changed."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule

from cluster.core.hint_queue.store import (
    HINT_BYTES,
    WITHIN_LIMITS,
    HintLedger,
    HintLimits,
    HintStore,
)
from tests.kit.memory import reachable

STAMP_AND_SIZE_BYTES = 20
"""What a hint keeps of its record."""
NODES = ("n2", "n3")
nodes = st.sampled_from(NODES)
keys = st.sampled_from([b"a", b"b", b"long-key" * 5])
partitions = st.integers(0, 2)


def record(number, size=10):
    """Return a record with `number` as its stamp, and a value of `size` bytes."""
    return number.to_bytes(16, "big") + b"\x01" + b"v" * size


def stamp_and_size(record):
    return record[:16], len(record)


class Accounts(RuleBasedStateMachine):
    """Compares the store with a plain dict of the hints that it should hold."""

    @initialize(
        count=st.integers(1, 8),
        node_count=st.integers(1, 5),
        size=st.integers(200, 3_000),
        node_size=st.integers(200, 2_000),
    )
    def begin(self, count, node_count, size, node_size):
        self.limits = HintLimits(count, size, node_count, 100.0, node_size)
        self.ledger = HintLedger()
        self.store = HintStore(self.limits, self.ledger)
        self.held = {}
        """For node, partition and key: the record, and how many takes came before it."""
        self.taken = []

    @rule(
        node=nodes,
        partition=partitions,
        key=keys,
        at=st.integers(0, 20),
        size=st.integers(0, 300),
    )
    def add(self, node, partition, key, at, size):
        new = record(at, size)
        exceeded_limit = self.store.add(node, partition, key, new, float(at))
        if exceeded_limit:
            return
        slot = (node, partition, key)
        before, _ = self.held.get(slot, (b"", 0))
        if stamp_and_size(new) >= stamp_and_size(before):
            self.held[slot] = (new, len(self.taken))

    @rule(node=nodes, count=st.integers(1, 4), size=st.integers(0, 500))
    def take(self, node, count, size):
        if node in self.store:
            taken = self.store.take(node, count, size)
            assert 1 <= taken.count <= count
            assert taken.count == len(taken.keys())
            self.taken.append((node, taken, len(self.taken)))

    @rule(data=st.data())
    def done(self, data):
        """Complete a delivery. Hints that were added again after it was taken stay."""
        if self.taken:
            node, taken, earlier_takes = data.draw(st.sampled_from(self.taken))
            for partition, hints in taken.hints.items():
                for key in hints:
                    slot = (node, partition, key)
                    if slot in self.held and self.held[slot][1] <= earlier_takes:
                        del self.held[slot]
            self.store.done(node, taken)

    @rule(node=nodes, partition=partitions)
    def drop(self, node, partition):
        gone = [slot for slot in self.held if slot[:2] == (node, partition)]
        assert self.store.drop(node, partition) == len(gone)
        for slot in gone:
            del self.held[slot]

    @invariant()
    def accounts_are_exact(self):
        if not hasattr(self, "store"):
            return
        store = self.store
        assert store.count == len(self.held) <= self.limits.count_max
        for node in NODES:
            count = sum(slot[0] == node for slot in self.held)
            assert store.count_of(node) == count <= self.limits.node_count_max
            assert (node in store) == bool(count)
        sizes = dict.fromkeys(NODES, 0)
        for node, _, key in self.held:
            sizes[node] += HINT_BYTES + len(key) + STAMP_AND_SIZE_BYTES
        assert max(sizes.values()) <= self.limits.node_bytes_max
        assert store.size_bytes == sum(sizes.values()) <= self.limits.bytes_max
        assert set(self.ledger.buckets) == {slot[0] for slot in self.held}


TestAccounts = Accounts.TestCase
TestAccounts = pytest.mark.slow(TestAccounts)
TestAccounts.settings = settings(max_examples=150, stateful_step_count=25, deadline=None)


def empty_store(limits=None, ledger=None):
    return HintStore(limits or HintLimits(), ledger or HintLedger())


@given(st.integers(1, 30))
def test_a_key_that_is_missed_many_times_is_one_hint(times):
    store = empty_store()
    for number in range(times):
        store.add("n2", 5, b"key", record(number), float(number))
    assert (store.count, store.oldest_since) == (1, 0.0)
    assert store.take("n2", 10, 1 << 20).keys() == [b"key"]


def test_a_hint_takes_as_much_memory_for_a_large_record_as_for_a_small_one():
    store = empty_store()
    store.add("n2", 5, b"key", record(7, 1000), 0.0)
    assert store.size_bytes == HINT_BYTES + len(b"key") + STAMP_AND_SIZE_BYTES


def test_a_hint_added_again_during_delivery_stays_even_with_the_same_stamp():
    store = empty_store()
    store.add("n2", 5, b"key", record(7), 0.0)
    taken = store.take("n2", 10, 1 << 20)
    store.add("n2", 5, b"key", record(7, 11), 1.0)  # as a touch does
    assert store.done("n2", taken) == 0
    assert store.done("n2", store.take("n2", 10, 1 << 20)) == 1


def test_a_message_has_a_size_by_keys_and_records_and_one_hint_at_least():
    store = empty_store()
    for number in range(4):
        store.add("n2", number, b"key", record(number, 1000), float(number))
    assert store.take("n2", 10, 2200).count == 2
    assert store.take("n2", 10, 1).count == 1


def test_the_limit_that_was_reached_is_named():
    small = HINT_BYTES + len(b"a") + STAMP_AND_SIZE_BYTES
    full = HintLimits(count_max=2, bytes_max=2 * small + 10, node_count_max=1, ttl_s=1.0)
    store = empty_store(full)
    assert store.add("n2", 1, b"a", record(1), 0.0) == WITHIN_LIMITS
    assert store.add("n2", 1, b"b", record(1), 0.0) == "node_count"
    assert store.add("n2", 1, b"a", record(2), 0.0) == WITHIN_LIMITS
    assert store.add("n3", 1, b"a" * 12, record(2), 0.0) == "bytes"
    assert store.add("n3", 1, b"a", record(2), 0.0) == WITHIN_LIMITS
    assert store.add("n4", 1, b"a", record(2), 0.0) == "count"


def test_a_peer_that_misses_much_leaves_room_for_others():
    key = b"k" * 700
    store = empty_store(HintLimits(bytes_max=2000, node_bytes_max=1000))
    assert store.add("n2", 1, key, record(1), 0.0) == WITHIN_LIMITS
    assert store.add("n2", 2, key, record(1), 0.0) == "node_bytes"
    assert store.add("n3", 2, key, record(1), 0.0) == WITHIN_LIMITS
    assert store.drop("n2", 1) == 1
    assert store.add("n2", 2, key, record(1), 0.0) == WITHIN_LIMITS


def test_the_ledger_knows_who_is_behind_when_the_store_is_lost():
    """`lost` returns the peers that may have missed writes and the number of hints, once."""
    ledger = HintLedger()
    store = empty_store(ledger=ledger)
    store.add("n2", 1, b"a", record(1), 0.0)
    store.add("n2", 2, b"b", record(1), 0.0)
    ledger.in_hand = "n3"
    assert ledger.lost() == (["n2", "n3"], 2)
    assert ledger.lost() == ([], 0)


def test_hints_are_kept_in_dicts_that_the_collector_can_skip_from_the_start():
    store = HintStore(HintLimits(), HintLedger())
    original = reachable(store)
    for key in (b"first", b"second"):
        store.add("n2", 0, key, record(1), 0.0)
        assert [list(each) for each in original if type(each) is dict and key in each] == [[key]]
        assert store.drop("n2", 0) == 1
