"""The estimate of how often each key is used, by which eviction chooses its victims."""

import random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.core.storage.clock import stamp
from cluster.core.storage.memory.evicting_table import EvictingTable
from cluster.core.storage.memory.popularity import NOTED_MAX, SAMPLED, USES_PER_KEY, Popularity
from cluster.core.storage.record import make
from cluster.core.storage.table import RecordTable
from cluster.core.types import hash_of
from tests.measure.eviction import hits_of_lfu, hits_of_lru, loop, scan, zipf

KEYS = [b"key %d" % number for number in range(20)]


class Ageless(Popularity):
    __slots__ = ()

    def _age(self, uses):
        pass


def used(popularity, key, times):
    """Use a key so that it is counted this many times; one in `SAMPLED` uses counts."""
    for _ in range(times * SAMPLED):
        popularity.note((key,))
    popularity.count_noted()


def test_a_key_that_is_used_more_is_more_popular():
    popularity = Popularity(1 << 16)
    for times, key in enumerate(KEYS):
        used(popularity, key, times)
    counts = [popularity.of(key) for key in KEYS]
    assert counts == sorted(counts)
    assert counts[0] < counts[10] < counts[19]
    assert popularity.of(b"another") == 0


def test_the_popularity_of_an_unused_key_decays():
    popularity = Popularity(64)
    used(popularity, b"once", 40)
    before = popularity.of(b"once")
    for number in range(200 * 64):
        popularity.note((b"other %d" % (number % 500),))
    assert popularity.of(b"once") < before / 2


@pytest.mark.parametrize(("keys", "left"), [(100, 10), (1 << 13, 40), (1 << 20, 40)])
def test_counts_age_by_the_number_of_keys_that_fit(keys, left):
    """The uses of another key halve a count of 40 twice in a small cache, and not in large ones."""
    popularity = Popularity(1 << 14)
    used(popularity, KEYS[0], 40)
    popularity.age_for(keys)
    used(popularity, KEYS[1], 2 * USES_PER_KEY * 128)
    assert popularity.of(KEYS[0]) == left


def test_popularity_learned_from_another_node_only_raises_local_counts():
    source, popularity = Popularity(1 << 16), Popularity(1 << 10)
    for times, key in enumerate(KEYS):
        used(source, key, times)
    used(popularity, KEYS[0], 5)
    popularity.learn(map(hash_of, KEYS), bytes(map(source.of, KEYS)))
    assert popularity.of(KEYS[0]) >= 5, "it has counted that itself"
    assert all(popularity.of(key) >= source.of(key) for key in KEYS)
    popularity.learn(map(hash_of, KEYS), b"")  # missing counts raise no error


def test_counts_end_at_a_bound():
    popularity = Popularity(1 << 14)
    used(popularity, b"hot", 1000)
    assert 200 <= popularity.of(b"hot") <= 255


def test_the_buffer_of_noted_keys_is_bounded():
    popularity = Popularity(64)
    for _ in range(10):
        popularity.note(KEYS * 100)
        assert len(popularity.noted) < NOTED_MAX


def test_keys_that_are_used_in_turn_are_all_counted():
    popularity = Popularity(1 << 12)
    for _ in range(2000):
        popularity.note(KEYS[:SAMPLED])
    assert all(popularity.of(key) > 100 for key in KEYS[:SAMPLED])


@pytest.mark.slow
@given(st.lists(st.sampled_from(KEYS), max_size=500))
def test_a_count_is_never_too_small_while_nothing_ages(keys):
    popularity = Ageless(1 << 4)  # few counters, so that keys share them
    popularity.count(keys)
    for key in KEYS:
        assert popularity.of(key) >= min(keys.count(key), 255)


def test_a_counted_table_is_a_table_that_notes_what_is_used():
    plain, counted = RecordTable(256), EvictingTable(Popularity(1 << 10), 256)
    rng = random.Random(1)
    for hlc in range(1, 300):
        keys = [rng.choice(KEYS) for _ in range(5)]
        records = [make(stamp(rng.randrange(hlc) + 1, 1), b"\x01v")] * 5
        assert plain.apply_many(keys, records) == counted.apply_many(keys, records)
        assert plain.get_many(keys) == counted.get_many(keys)
    assert plain.statistics() == counted.statistics()
    counted.popularity.count_noted()
    assert all(counted.popularity.of(key) > 0 for key in KEYS)


@pytest.mark.swarm
def test_the_figures_for_which_it_was_chosen_hold():
    """Eviction by frequency hits more than LRU in scans and loops, and about as much under Zipf."""
    rng = random.Random(7)
    count = 60_000
    for trace, better in ((list(scan(rng, count)), 1.02), (list(loop(rng, count)), 2.0)):
        lfu, lru = hits_of_lfu(trace, random.Random(8)), hits_of_lru(trace, random.Random(8))
        assert lfu > better * lru
    trace = list(zipf(rng, count))
    lfu, lru = hits_of_lfu(trace, random.Random(8)), hits_of_lru(trace, random.Random(8))
    assert lfu > 0.98 * lru


def test_a_key_is_reported_whenever_its_count_doubles():
    popularity, reported = Popularity(1 << 16), []
    for _ in range(SAMPLED * 100):
        popularity.note([b"read"])
        reported += popularity.take_risen(10).items()
    assert reported == [(hash_of(b"read"), count) for count in (2, 4, 8, 16, 32, 64)]
