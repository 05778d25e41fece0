"""Repeated log lines: written once, then ever more rarely, with a count.

`suffix` returns None if a line is suppressed. Otherwise it returns the end of the line: the count
of suppressed repeats, or "" if there were none.
"""

import pytest

from cluster.core.telemetry.log_throttle import PERIOD, SUBJECTS_MAX, LogThrottle


def test_a_subject_is_said_ever_more_seldom_with_how_often_it_came():
    lines = LogThrottle()
    assert lines.suffix("a", 0.0) == ""
    assert [lines.suffix("a", now) for now in (0.1, 30.0, 59.9)] == [None] * 3
    assert lines.suffix("b", 30.0) == "", "another subject is said at once"
    assert "(3 more" in lines.suffix("a", 60.0)
    assert lines.suffix("a", 120.0) is None
    assert "(1 more" in lines.suffix("a", 180.0)
    assert lines.suffix("a", 500.0) == "", "it came once only"


def test_a_line_repeated_for_a_day_is_logged_about_once_an_hour():
    lines = LogThrottle()
    said = [now for now in range(0, 86_400, 10) if lines.suffix("a", float(now)) is not None]
    assert len(said) < 32
    assert said[-1] - said[-2] == PERIOD.max_s


def test_the_last_suppressed_lines_are_written_once_the_repeats_stop():
    lines = LogThrottle()
    for second in range(0, 50, 2):
        lines.suffix("down", float(second))
        lines.suffix("up", second + 1.0)
    lines.suffix("down", 50.0)
    assert lines.held(60.0) == [], "the repeats may continue"
    (first, _), (last, more) = lines.held(111.0)
    assert (first, last) == ("up", "down")
    assert "(24 more" in more, "of 26 lines, the first and the last are written"
    assert "(61 s ago)" in more
    assert lines.held(200.0) == []


def test_the_suppressed_lines_about_one_peer_can_be_written_early():
    lines = LogThrottle()
    for now, subject in enumerate(["n2 up", "n2 down", "n3 down", "n2 down", "n2 up", "n3 down"]):
        lines.suffix(subject, now, peer=subject[:2])
    assert lines.held_about("n2", 10.0) == [("n2 down", " (7 s ago)"), ("n2 up", " (6 s ago)")]
    assert lines.held(100.0) == [("n3 down", " (95 s ago)")]


@pytest.mark.slow
def test_subjects_without_end_take_no_memory_and_no_lines():
    lines = LogThrottle()
    said = [lines.suffix(f"host-{number}", 1.0) for number in range(10 * SUBJECTS_MAX)]
    assert sum(each is not None for each in said) == SUBJECTS_MAX + 1, (
        "all further ones share a line"
    )
    assert lines.suffix("new", 1.0) is None
    assert lines.suffix("new", 61.0) == "", "what was not heard of for a minute made room"


@pytest.mark.slow
def test_where_all_matter_no_new_subject_is_left_out():
    lines = LogThrottle(all_matter=True)
    said = [lines.suffix(f"line {number}", 1.0) for number in range(2 * SUBJECTS_MAX)]
    assert said == [""] * len(said)
    assert lines.suffix(f"line {2 * SUBJECTS_MAX - 1}", 2.0) is None
