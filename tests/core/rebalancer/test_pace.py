"""How fast the target owners pull replicas during a ring change."""

from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.core.rebalancer.pace import OWNER_REST_FACTOR, REST_FACTOR, REST_MAX_S, MovePace

PAGE_BYTES = 30_000
SOURCES = 3


def play(pace, seconds, took_s, **how):
    """Pull from the time 100 on; return when each page was requested and when it was merged.

    `took_s` gives the duration of a page for the time at which it is requested.
    """
    due = dict.fromkeys(range(SOURCES), 100.0)
    played = []
    while (now := min(due.values())) < 100.0 + seconds:
        source = min(due, key=due.get)
        took = took_s(now)
        played.append((now, now + took))
        due[source] = pace.next_at(now + took, took, PAGE_BYTES, **how)
    return played


@pytest.mark.parametrize("took_s", [0.0005, 0.002, 0.005])
def test_while_clients_ask_replicas_take_a_small_share_of_the_time_whatever_a_page_takes(took_s):
    played = play(MovePace(), 60.0, lambda _: took_s)
    busy_s = sum(merged - asked for asked, merged in played)
    assert busy_s / 60.0 == pytest.approx(1 / REST_FACTOR, rel=0.02)


def test_an_existing_owner_pulls_more_slowly_than_a_joining_node():
    joiner, owner = MovePace(), MovePace()
    owner.is_owner = True
    pages = [len(play(each, 60.0, lambda _: 0.002)) for each in (joiner, owner)]
    assert pages[0] == pytest.approx(pages[1] * OWNER_REST_FACTOR / REST_FACTOR, rel=0.05)


def test_sources_take_turns():
    played = play(MovePace(), 10.0, lambda _: 0.002)[SOURCES:]
    gaps = [next_asked - merged for (_, merged), (next_asked, _) in pairwise(played)]
    assert min(gaps) > 0.002 * (REST_FACTOR - 2)


def test_busy_nodes_are_left_alone_for_longer_until_they_have_time_again():
    played = play(MovePace(), 30.0, lambda now: 0.004 if 110.0 < now < 120.0 else 0.001)
    pages = [sum(at < asked <= at + 10.0 for asked, _ in played) for at in (100.0, 110.0, 120.0)]
    assert pages[1] < pages[0] / 3
    assert pages[2] == pytest.approx(pages[0], rel=0.1)


def test_a_long_way_does_not_keep_a_change_from_its_end():
    """Both nodes are idle while a page travels, so that time needs no pause."""
    played = play(MovePace(), 60.0, lambda _: 0.1)
    assert len(played) > 0.9 * 60.0 / (0.1 + REST_MAX_S)


@pytest.mark.slow
@given(st.lists(st.floats(0.0, 10.0), max_size=50))
def test_without_clients_and_where_they_do_not_count_nothing_rests(times):
    idle, eager = MovePace(), MovePace(yields=False)
    for took_s in times:
        assert idle.next_at(50.0, took_s, PAGE_BYTES, load=0) == 50.0
        assert eager.next_at(50.0, took_s, PAGE_BYTES) == 50.0
    assert not eager.is_gentle
    assert idle.is_gentle is not bool(times)


def test_it_is_gentle_again_with_the_first_page_after_a_client_has_asked():
    pace = MovePace()
    assert pace.next_at(1.0, 0.002, PAGE_BYTES, load=0) == 1.0
    assert pace.next_at(2.0, 0.002, PAGE_BYTES) == pytest.approx(2.0 + 0.002 * REST_FACTOR)
    assert pace.is_gentle


@pytest.mark.parametrize("yields", [True, False])
def test_all_sources_together_keep_within_the_limit(yields):
    pace, now, pulled = MovePace(1_000_000, yields=yields), 100.0, 0
    for _ in range(50):
        for size in (100_000, 1_000, 250_000):
            now = max(now, pace.next_at(now, 0.001, size, load=0))
            pulled += size
    assert now - 100.0 == pytest.approx(pulled / 1_000_000)


def test_a_time_in_which_nothing_was_pulled_is_not_made_up_for():
    pace = MovePace(1_000_000)
    pace.next_at(0.0, 0.001, 1_000_000, load=0)
    assert pace.next_at(60.0, 0.001, 500_000, load=0) == pytest.approx(60.5)


@pytest.mark.parametrize(("took_s", "full_s"), [(0.002, 0.002 * REST_FACTOR), (0.1, REST_MAX_S)])
def test_the_pause_is_proportional_to_the_load(took_s, full_s):
    assert MovePace().next_at(0.0, took_s, PAGE_BYTES, load=25) == pytest.approx(full_s / 4)
