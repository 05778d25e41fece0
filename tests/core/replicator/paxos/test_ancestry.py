"""Ancestries: the latest ancestor of each boot is known, or it is known to be unknown.

`latest_of` returns the latest of the given ballots that is an ancestor, or None if none is one.
"""

import random

import pytest

from cluster.core.replicator.paxos.ancestry import (
    AGE_MAX_MS,
    ANCESTORS_MAX,
    UNKNOWN,
    adopting,
    ancestry_after,
    latest_of,
    ordinary_of,
)
from cluster.core.storage.clock import RENEWALS_MAX, STAMP_BYTES, above, ballot, stamp
from cluster.core.types import COUNTER_BITS

NOW = 1_700_000_000_000 << COUNTER_BITS


def chain(*stamps):
    """Return the ancestry of a record that was made from a chain of records with these stamps."""
    ancestry = b""
    for before, each in zip((b"", *stamps), stamps, strict=False):
        ancestry = ancestry_after(before, ancestry)
        assert ancestry_after(each, ancestry)[STAMP_BYTES : 2 * STAMP_BYTES] == each
    return ancestry_after(stamps[-1], ancestry)


def test_the_latest_of_each_boot_is_an_ancestor():
    first, second, other = ballot(NOW, 1), ballot(NOW + 1, 1), ballot(NOW + 2, 2)
    ancestry = chain(first, second, other)
    assert latest_of({second, ballot(NOW + 9, 1)}, ancestry) == second
    assert latest_of({other}, ancestry) == other
    assert latest_of({ballot(NOW + 9, 1)}, ancestry) is None, "it was made from others"
    assert latest_of({ballot(NOW, 3)}, ancestry) is None, "nothing of this boot is there"


def test_an_adopted_stamp_is_added_to_the_ancestry_only_once():
    late, other, ancestor = stamp(NOW + 5, 3), stamp(NOW, 2), ballot(NOW + 9, 1)
    ancestry = bytes(STAMP_BYTES) + ancestor + other
    once = adopting(ancestry, [late])
    assert once == bytes(STAMP_BYTES) + ancestor + late + other
    assert adopting(once, [late]) == once


@pytest.mark.parametrize("first", [b"", stamp(NOW, 1)])
def test_before_the_first_record_of_this_level_there_is_nothing(first):
    assert latest_of({ballot(1, 1)}, ancestry_after(first, b"")) is None


def test_where_a_part_is_not_known_nobody_can_say():
    ancestry = ancestry_after(ballot(NOW, 1), b"")
    assert latest_of({ballot(NOW - 1, 2)}, ancestry) == UNKNOWN
    assert latest_of({ballot(NOW + 1, 2)}, ancestry) is None, "it is later than all of them"
    assert latest_of({ballot(NOW, 1)}, ancestry) == ballot(NOW, 1)


def test_an_ancestor_older_than_any_deadline_is_left_out():
    old, new = ballot(NOW, 1), ballot(NOW + (AGE_MAX_MS + 1 << COUNTER_BITS), 2)
    ancestry = chain(old, new)
    assert len(ancestry) == 2 * STAMP_BYTES
    assert latest_of({old}, ancestry) == UNKNOWN


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
def test_it_is_short_and_never_wrong(seed):
    """Boots propose at random, and learn the outcomes of their attempts only when they ask."""
    rng = random.Random(seed)
    newest = ancestry_of_newest = b""
    ancestors: set[bytes] = set()
    attempts: dict[int, list[bytes]] = {}
    answers = {"ancestor": 0, "no ancestor": 0, "unknown": 0}
    for reading in range(NOW, NOW + 2000):
        boot = rng.randrange(ANCESTORS_MAX + 2)
        ancestry = ancestry_after(newest, ancestry_of_newest)
        assert len(ancestry) <= STAMP_BYTES * (1 + ANCESTORS_MAX)
        tried = attempts.setdefault(boot, [])
        if tried:
            latest, expected = (
                latest_of(tried, ancestry),
                max(ancestors.intersection(tried), default=None),
            )
            assert latest in (expected, UNKNOWN), f"seed {seed}"
            if latest == UNKNOWN:
                answers["unknown"] += 1
            else:
                answers["no ancestor" if latest is None else "ancestor"] += 1
            if rng.random() < 0.5:
                tried.clear()
        tried.append(ballot(reading, boot))
        if rng.random() < 0.5:
            newest, ancestry_of_newest = tried[-1], ancestry if rng.random() < 0.99 else b""
            ancestors.add(newest)
    assert min(answers["ancestor"], answers["no ancestor"]) > 500, answers
    assert 0 < answers["unknown"] < 400, answers


def test_a_write_that_was_followed_has_its_place_just_before_the_follower():
    first, follower, again = (stamp(NOW + at, 1 << 40) for at in range(3))
    register = ballot(NOW + 9, 2)
    ancestry = ancestry_after(register, ancestry_after(follower, b""))
    assert ordinary_of([first, again], register, ancestry) is None, "the first was never read"
    place = ordinary_of([first], register, ancestry)
    assert above(follower, -RENEWALS_MAX) <= place < follower
    assert place != ordinary_of([stamp(NOW - 1, 1 << 40)], register, ancestry)
