"""Verdicts on the journal that a peer has loaded."""

import pytest

from cluster.core.owners.peer_journals import (
    LEGACY_LAG_MS,
    UNNUMBERED,
    JournalClaim,
    JournalPosition,
    JournalVerdict,
    PeerJournals,
    floor_for,
)
from cluster.core.types import JOURNAL_BOOTS_MAX

CURRENT, ROLLED_BACK, OUTDATED = JournalVerdict
NOW_MS = 1_700_000_000_000


def witness():
    journals = PeerJournals()
    journals.merge([("n3", 7, 60)], [("n3", 7, 42)])
    return journals


def claim(boot, flushes, *, is_whole=True, boots=(6, 7, 8)):
    return JournalClaim.from_wire(dict.fromkeys(boots, NOW_MS), [(boot, flushes, is_whole)])


@pytest.mark.parametrize(
    ("loaded", "verdict"),
    [
        (claim(8, 1), CURRENT),
        (claim(7, 60), CURRENT),
        (claim(7, 59), ROLLED_BACK),
        (claim(7, 42), ROLLED_BACK),
        (claim(7, 42, is_whole=False), CURRENT),
        (claim(7, 41), OUTDATED),
        (claim(7, 41, is_whole=False), OUTDATED),
        (claim(6, 900), OUTDATED),
        (claim(6, 0), OUTDATED),  # written by 0.6.0, and copied early in boot 7
        (claim(0, 0), CURRENT),
        (JournalClaim.from_wire({}, []), CURRENT),
        (JournalClaim.from_wire({7: NOW_MS}, []), CURRENT),  # after a rollback to 0.6.0
    ],
)
def test_the_verdict_follows_from_the_position(loaded, verdict):
    assert witness().judge("n3", 9, loaded) is verdict


def test_positions_of_the_running_boot_say_nothing_about_what_it_has_loaded():
    assert witness().judge("n3", 7, claim(6, 1, boots=[6])) is CURRENT


def test_a_journal_that_lacks_a_boot_with_saved_votes_is_rolled_back():
    journals = witness()
    journals.note_reached("n3", JournalPosition(8, 0))
    assert journals.judge("n3", 9, claim(7, 60)) is CURRENT
    assert journals.judge("n3", 9, claim(7, 60, boots=[7])) is ROLLED_BACK


def test_without_floors_an_outdated_journal_is_rolled_back():
    journals = PeerJournals()
    journals.note_floor("n3", JournalPosition(7, 42))
    journals.forget_floors()
    assert journals.judge("n3", 9, claim(7, 1)) is ROLLED_BACK


@pytest.mark.parametrize(
    ("ends_ms", "verdict"),
    [
        ({7: NOW_MS - LEGACY_LAG_MS}, CURRENT),
        ({7: NOW_MS - LEGACY_LAG_MS - 1, 8: NOW_MS}, OUTDATED),
        ({6: NOW_MS, 8: NOW_MS}, OUTDATED),
        ({8: 0}, CURRENT),
        (dict.fromkeys([1, *range(9, 8 + JOURNAL_BOOTS_MAX)], NOW_MS), CURRENT),
    ],
)
def test_a_journal_of_an_earlier_release_is_judged_by_its_times(ends_ms, verdict):
    journals = PeerJournals()
    journals.note_comparison("n3", 7, NOW_MS, is_legacy=True)
    assert journals.judge("n3", 1000, JournalClaim.from_wire(ends_ms, [])) is verdict


@pytest.mark.parametrize(
    ("last", "floor"),
    [
        ((7, 41), None),
        ((7, 60), (7, 42)),
        ((8, 0), None),
        ((8, 5), (8, 1)),
        ((8, UNNUMBERED), (8, 0)),
    ],
)
def test_a_purge_waits_until_the_first_comparison_is_on_the_disk(last, floor):
    assert floor_for(JournalPosition(7, 40), JournalPosition(*last)) == floor


def test_times_that_an_earlier_release_has_saved_are_not_compared_with_flush_numbers():
    """In a rolling upgrade, a node of 0.6.0 records comparisons with an upgraded one."""
    journals = witness()
    journals.note_comparison("n3", 7, NOW_MS, is_legacy=True)
    assert journals.judge("n3", 9, claim(7, 60)) is CURRENT
    assert journals.judge("n3", 9, claim(7, 41)) is OUTDATED


@pytest.mark.parametrize("position", [[], [(8, 0, True)]])
def test_a_run_of_an_earlier_release_does_not_make_an_old_copy_current(position):
    journals = witness()
    journals.note_comparison("n3", 7, NOW_MS, is_legacy=False)
    for end_ms, verdict in ((NOW_MS, CURRENT), (NOW_MS - 70_000, OUTDATED)):
        loaded = JournalClaim.from_wire({7: end_ms, 8: NOW_MS}, position)
        assert journals.judge("n3", 9, loaded) is verdict
    assert journals.judge("n3", 9, JournalClaim.from_wire({7: 0}, [(7, 60, True)])) is CURRENT
