"""The guarantees of the near cache, for any order of fills and writes, and any jumps of the
clock.
"""

import random
from sys import getsizeof

import attrs
import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.client.machine import near_feed
from cluster.client.machine.links import ClientLink
from cluster.client.machine.near_feed import Feed
from cluster.client.machine.operation import ReadOperation, WriteOperation
from cluster.client.near import near_cache
from cluster.client.near.near_cache import NearCache
from cluster.client.near.outcomes import MISSED
from cluster.client.near.store import Asked, Ended, NearStore
from cluster.client.values import ValueCodec
from cluster.core.messages.invalidations import Changed
from cluster.core.messages.operations import Read
from cluster.core.storage import record as rec
from cluster.core.storage.changes import KeyChanges
from cluster.core.storage.clock import STAMP_BYTES
from cluster.core.types import Level
from tests.client.kit.fakes import ring_of, stamp_at
from tests.client.near.model import KEYS, STEPS, Town, random_steps

RING = ring_of("n1", "n2", "n3")
CHOICES = st.floats(0, 1, exclude_max=True)
SEEDS = 1000
OLDEST, NEWEST = 0.0, 0.99
"""Choices for `Town.step`: which pending operation takes effect, is answered, or fails."""


@pytest.mark.slow
@given(st.lists(st.tuples(st.sampled_from(STEPS), st.sampled_from(KEYS), CHOICES), max_size=60))
def test_nothing_is_older_than_its_lease_or_than_what_was_seen(steps):
    town = Town()
    for step in steps:
        town.step(*step)


@pytest.mark.parametrize("was_seen", [False, True])
@pytest.mark.parametrize("second", ["get", "get one"])
def test_a_value_that_a_miss_has_overtaken_is_not_kept(second, was_seen):
    """The first read finds the value, the second finds it evicted and is answered first."""
    town, key = Town(), KEYS[0]
    before = ["other", "get one", "answer"] if was_seen else ["other"]
    for step in [*before, "get", "effect", "evict", second]:
        town.step(step, key, 0.0)
    town.step("answer", key, NEWEST)
    town.step("answer", key, OLDEST)
    assert town.near.get(key) is MISSED


def test_absent_keys_keep_no_value_of_their_batch_out():
    town, keys = Town(entries=10_000), [b"%d" % number for number in range(2000)]
    read = ReadOperation(Level.QUORUM, 0.0, keys)
    town.start(read, keys[0])
    read.outcomes = [None, rec.make(stamp_at(1), b"\x02v")] * 1000
    # Resume the read, which ends now that it has its outcomes.
    with pytest.raises(StopIteration):
        town.pending[0].run.send(None)
    assert {town.near.get(key) for key in keys[1::2]} == {"v"}


def play(seeds, **options):
    """Take random steps, each checked by the model; return how many reads the cache has served."""
    served = 0
    for seed in range(seeds):
        town = Town(**options)
        for step in random_steps(seed):
            town.step(*step)
        served += town.served
    return served


@pytest.mark.slow
def test_the_near_cache_serves_reads_while_it_keeps_its_guarantees():
    """A cache that served nothing would keep them, too."""
    hits_per_run = play(SEEDS) / SEEDS
    assert hits_per_run > 0.5


@pytest.mark.slow
def test_a_near_cache_with_room_for_one_entry_still_serves_reads():
    hits_per_run = play(SEEDS, entries=1) / SEEDS
    assert hits_per_run > 0.25


def served_after(*steps, **options):
    """Take these steps and return how many reads the near cache has served.

    A step is a kind and the index of a key. "get" and "set" begin an operation. "effect" and
    "answer" advance the oldest pending one, or with "last" the newest. "other" is a write of
    another client, and "hit" asks the near cache.
    """
    town = Town(**options)
    for kind, key, *last in steps:
        town.step(kind, KEYS[key], NEWEST if last else OLDEST)
    return town.served


def test_a_late_reply_does_not_restore_a_value_the_cache_and_session_forgot():
    late = ("get", 0), ("effect", 0), ("set", 0), ("answer", 0, "last")
    others = ("set", 1), ("answer", 1, "last"), ("answer", 0)
    assert served_after(*late, *others, ("hit", 0), entries=1, remembered=1) == 0
    assert served_after(*late, *others, ("hit", 1), entries=1, remembered=1) == 1


def test_a_value_from_before_it_was_found_absent_does_not_come_back():
    steps = ("other", 0), ("get", 0), ("effect", 0), ("evict", 0), ("get", 0), ("answer", 0, "last")
    assert served_after(*steps, ("hit", 0)) == 1
    assert served_after(*steps, ("answer", 0), ("hit", 0)) == 0


def test_a_text_that_takes_more_than_its_bytes_is_not_kept_decoded():
    town = Town()
    for text in ("a" * 10_000, "a" * 10_000 + "\N{PARTY POPPER}"):
        stored = WriteOperation(Level.QUORUM, 0.0, [b"a"], [ValueCodec().encode(text)])
        town.start(stored, b"a")
        town.step("answer", b"a", 0.0)
        assert town.near.get(b"a") == town.near.get(b"a") == text
        (entry,) = town.near._store.entries.values()
        assert getsizeof(entry.record) + getsizeof(entry.value) <= town.near.statistics().bytes


class CountsFromTheAnswer(NearCache):
    """A planted bug: the lease begins with the answer, not with the request."""

    def _change(self, what, *arguments):
        if len(arguments) == 2:
            operation, asked = arguments
            arguments = operation, attrs.evolve(asked, at=self._now())
        super()._change(what, *arguments)


class KeepsWhatComesLast(NearStore):
    """A planted bug: the last answer replaces the entry, even if its record is older."""

    def keep(self, key, record, asked, **options):
        self.end([key])
        super().keep(key, record, asked, **{**options, "is_newest": True})


class NeverEnds(NearStore):
    """A planted bug: an entry stays although the session has seen a newer stamp."""

    def saw(self, key, stamp):
        pass


@pytest.mark.slow
def test_a_lease_that_counts_from_the_answer_is_found():
    with pytest.raises(AssertionError, match="older than its lease"):
        play(SEEDS, kind=CountsFromTheAnswer)


@pytest.mark.slow
@pytest.mark.parametrize("planted", [KeepsWhatComesLast, NeverEnds])
def test_fills_that_overtake_writes_are_found(planted, monkeypatch):
    monkeypatch.setattr(near_cache, "NearStore", planted)
    with pytest.raises(AssertionError, match="seen something newer"):
        play(SEEDS)


class Telling:
    """A node that sends invalidations, a client that receives them, and the losses between."""

    def __init__(self, seed, **options):
        self.rng = random.Random(seed)
        self.changes = KeyChanges(RING.virtual_nodes)
        self.store = NearStore(1e9, 1e9, 100, 10**6, ended=Ended())
        self.feed = Feed(
            lambda changes: self.store.changed(changes, self.now),
            options.get("on_missed", self.missed),
            self.store.partitions,
        )
        self.link = ClientLink("n1:1", None, node_id="n1")
        self.now = 0
        self.newest = {}
        self.asked = []
        """Reads that are under way: the key, the answer, and when the read began."""

    def missed(self, partitions, count):
        self.store.missed(partitions, count, self.now)

    def step(self):
        """Write, read or deliver; a key whose invalidation arrived must have left the cache."""
        self.now += 1
        key = b"%d" % self.rng.randrange(8)
        kind = self.rng.choice(("write", "read", "answer", "tell"))
        if kind == "write":
            self.newest[key] = rec.make(stamp_at(self.now), b"\x01v")
            self.changes.note([key], [self.newest[key]])
        elif kind == "read":
            for follow in self.feed.asks(self.link, [Read(1, Level.QUORUM, 1.0, [key])], RING):
                self.changes.follow("client", follow.partitions)
            self.asked.append((key, self.newest.get(key), Asked(self.now, self.store.sequence)))
        elif kind == "answer" and self.asked:
            self.store.keep(*self.asked.pop(self.rng.randrange(len(self.asked))))
        elif kind == "tell":
            for _, number, changes in self.changes.take():
                if self.rng.random() < 0.3:
                    return  # the invalidation is lost
                self.feed.heard(self.link, Changed(number, changes))
                for held, entry in self.store.entries.items():
                    assert entry.stamp == self.newest.get(held, b"")[:STAMP_BYTES]


def check_invalidations(seeds=200, **options):
    """Take random steps with each seed; `Telling.step` asserts that no outdated entry stays."""
    for seed in range(seeds):
        telling = Telling(seed, **options)
        for _ in range(50):
            telling.step()


@pytest.mark.slow
def test_once_a_node_was_heard_nothing_is_held_that_is_older():
    check_invalidations()


@pytest.mark.slow
def test_the_same_where_partitions_are_given_up(monkeypatch):
    monkeypatch.setattr(near_feed, "IN_VAIN_MAX", 1)
    check_invalidations()


def test_a_gap_in_the_numbers_that_is_ignored_is_found():
    with pytest.raises(AssertionError):
        check_invalidations(on_missed=lambda *_: None)


def test_a_value_read_during_a_failing_write_is_not_cached():
    """A program that reads back whether its write took effect must get the answer from the
    nodes.
    """
    town = Town()
    for kind in ("set", "get", "effect", "fail", "answer"):
        town.step(kind, KEYS[0], NEWEST if kind == "effect" else OLDEST)
    assert not town.pending
    town.step("hit", KEYS[0], 0.0)
    assert town.served == 0
    town.step("get", KEYS[0], 0.0)
    town.step("answer", KEYS[0], 0.0)
    town.step("hit", KEYS[0], 0.0)
    assert town.served == 1
