"""Peers remember the boots of a node, and so notice when it starts with an outdated journal.

`without_journal` takes the node, its present boot, and until when its journal was written in each
earlier boot. It returns the latest boot of which the journal lacks a part.
"""

from cluster.core.owners.known_boots import BOOTS_KEPT, LAG_MS, KnownBoots
from cluster.core.ring.ring_spec import MEMBERS_MAX

NONE_MISSING = 0
NOW_MS = 1_700_000_000_000


def known(*boots):
    found = KnownBoots()
    for boot in boots:
        found.note_proven("n1", boot)
    return found


def test_a_boot_that_the_journal_lacks_is_found():
    boots = known(10, 20, 30)
    assert boots.without_journal("n1", 30, dict.fromkeys([10, 20], NOW_MS)) == NONE_MISSING
    assert boots.without_journal("n1", 30, {10: NOW_MS}) == 20
    assert boots.without_journal("n1", 40, dict.fromkeys([10, 20], NOW_MS)) == 30
    assert boots.without_journal("n2", 30, {10: NOW_MS}) == NONE_MISSING


def test_a_boot_that_may_have_saved_nothing_is_not_missed():
    boots = known(10)
    boots.note("n1", 20)
    assert boots.without_journal("n1", 30, {10: NOW_MS}) == NONE_MISSING


def test_boots_from_before_the_journal_are_ignored():
    assert known(10, 20).without_journal("n1", 40, dict.fromkeys([20, 30], NOW_MS)) == NONE_MISSING
    assert known(10, 20).without_journal("n1", 40, {30: NOW_MS}) == NONE_MISSING
    assert known(10, 20).without_journal("n1", 40, {}) == NONE_MISSING, "it has loaded nothing"


def test_the_boot_under_way_is_not_in_the_journal_yet():
    assert known(10, 20).without_journal("n1", 20, {10: NOW_MS}) == NONE_MISSING


def test_some_boots_of_the_latest_nodes_are_kept():
    """A row is a node, and then each boot with the time of its last comparison, here 0."""
    boots = known(*range(1, BOOTS_KEPT + 3))
    assert [*map(list, boots.as_rows())] == [
        ["n1", *(number for boot in range(3, BOOTS_KEPT + 3) for number in (boot, 0))]
    ]
    for number in range(MEMBERS_MAX):
        boots.note(f"x{number}", 5)
    assert len(boots.as_rows()) == MEMBERS_MAX
    assert boots.without_journal("n1", 40, {1: NOW_MS}) == NONE_MISSING


def test_saved_boots_are_known_again():
    boots, restored = known(10, 20), KnownBoots()
    boots.note_comparison("n1", 20, 7)
    restored.restore(boots.as_rows())
    assert restored.as_rows() == boots.as_rows()
    assert restored.changes > 0


def test_a_journal_that_ends_long_before_a_comparison_is_an_old_copy():
    boots = known(10)
    boots.note_comparison("n1", 10, NOW_MS)
    assert boots.without_journal("n1", 20, {10: NOW_MS - LAG_MS}) == NONE_MISSING
    assert boots.without_journal("n1", 20, dict.fromkeys([5, 10], NOW_MS - LAG_MS - 1)) == 10
    boots.note_comparison("n1", 10, NOW_MS - 5)
    assert boots.without_journal("n1", 20, {10: NOW_MS - LAG_MS - 1}) == 10
    assert boots.without_journal("n1", 10, {5: 0}) == NONE_MISSING, "it still runs"


def test_a_later_boot_does_not_make_an_old_copy_current():
    boots = known(10)
    boots.note_comparison("n1", 10, NOW_MS)
    assert boots.without_journal("n1", 30, {10: NOW_MS - LAG_MS - 1, 20: NOW_MS}) == 10
