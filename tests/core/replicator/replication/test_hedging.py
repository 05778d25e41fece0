"""Hedges: when they are due, and their budget; how quick peers are, and which are asked first."""

import random
from math import inf

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.client.machine.health import LATE_MIN_S
from cluster.core.owners.peer_latency import (
    FORGOTTEN_S,
    SLOW_FROM_S,
    STREAM_READS,
    TRY_S,
    PeerLatency,
    Turns,
)
from cluster.core.replicator.replication.hedging import (
    DELAY_MIN_S,
    GRID_S,
    SHARE,
    TOKENS_MAX,
    Hedging,
)

MAX_S = 0.05
NODES = ("n1", "n2", "n3", "n4")
TIMES = st.floats(1e-5, 5.0)


def fed(draw, answers=5_000, max_s=1.0, seed=1):
    """Return a hedging that has seen this many answers, whose round trips `draw` gives."""
    hedging, rng = Hedging(max_s), random.Random(seed)
    for _ in range(answers):
        hedging.answered(draw(rng))
    return hedging


@pytest.mark.parametrize("scale_s", [0.01, 0.03, 0.1])
@pytest.mark.parametrize("seed", range(5))
def test_the_delay_follows_the_ninetieth_percentile(scale_s, seed):
    """That percentile of an exponential distribution is its mean times ln(10), or 2.303."""
    found_s = fed(lambda rng: rng.expovariate(1 / scale_s), seed=seed).delay_s
    assert scale_s * 2.303 == pytest.approx(found_s, rel=0.35)


def test_the_delay_comes_down_from_its_limit_within_a_thousand_answers():
    assert fed(lambda _: 0.001, 1_000, MAX_S).delay_s == DELAY_MIN_S


def test_a_new_coordinator_hedges_before_a_client_takes_it_for_late():
    assert Hedging(MAX_S).delay_s + GRID_S < LATE_MIN_S


def test_a_hundred_slow_answers_bring_the_delay_to_its_limit():
    hedging = fed(lambda _: 0.001, 1_000, MAX_S)
    for _ in range(100):
        hedging.answered(0.2)
    assert hedging.delay_s == MAX_S


@pytest.mark.slow
@given(st.lists(TIMES), st.floats(0.001, 1.0))
def test_the_delay_keeps_to_its_limits(times, max_s):
    hedging = Hedging(max_s)
    for took_s in times:
        hedging.answered(took_s)
        assert min(DELAY_MIN_S, max_s) <= hedging.delay_s <= max_s


@pytest.mark.slow
@given(st.lists(st.booleans(), max_size=2_000))
def test_hedges_are_never_more_than_their_share_of_the_rounds(events):
    hedging, rounds, hedges = Hedging(MAX_S), 0, 0
    for is_round in events:
        if is_round:
            rounds += 1
            hedging.begun()
        else:
            hedges += hedging.take()
    assert hedges <= TOKENS_MAX + SHARE * rounds


def test_an_exhausted_budget_allows_a_hedge_after_twenty_rounds():
    hedging = Hedging(MAX_S)
    while hedging.take():
        pass
    for _ in range(19):
        hedging.begun()
        assert not hedging.take()
    hedging.begun()
    assert hedging.take()


@pytest.mark.slow
@given(st.lists(TIMES, max_size=20), st.floats(0.0, 1e6), st.floats(0.001, 1.0))
def test_hedges_fall_due_together_and_little_later_than_they_could(times, now, max_s):
    hedging = Hedging(max_s)
    for took_s in times:
        hedging.answered(took_s)
    grid_s = min(GRID_S, max_s)
    due_at = hedging.due_at(now)
    assert due_at - now - hedging.delay_s + 1e-6 >= 0.0
    assert due_at - now - hedging.delay_s - 1e-6 <= grid_s
    assert due_at / grid_s == pytest.approx(round(due_at / grid_s), abs=1e-6)


def test_switched_off_it_is_never_due():
    hedging = Hedging(MAX_S, enabled=False)
    assert hedging.delay_s == hedging.due_at(100.0) == inf


# ------------------------------------------------------------------ peer_latency


def timed(**round_trips_s):
    """Return the latencies after 50 answers of each peer with its round trip."""
    peer_latency = PeerLatency()
    for _ in range(50):
        for node, took_s in round_trips_s.items():
            peer_latency.answered(node, took_s)
    return peer_latency


def test_peers_that_are_about_equally_quick_take_turns():
    peer_latency = timed(n1=0.001, n2=0.009, n3=0.004)
    firsts = [peer_latency.order(NODES[:3], turn)[0] for turn in range(6)]
    assert firsts == ["n1", "n2", "n3"] * 2


def test_reads_with_pauses_change_the_peer_each_time():
    turns = Turns()
    assert [turns.next(read * 0.01) for read in range(100)] == [*range(1, 101)]


@pytest.mark.parametrize("peers", [2, 3, 4, 6])
def test_a_stream_of_reads_seldom_changes_the_peer_and_still_spreads_evenly(peers):
    turns = Turns()
    found = [turns.next(read * 0.0005) for read in range(12 * 200)]
    assert len(set(found)) == STREAM_READS + 11
    assert [turns.next(5.0), turns.next(5.0)] == [found[-1] + 1, found[-1] + 2]
    for peer in range(peers):
        asked = sum(turn % peers == peer for turn in found)
        assert asked == pytest.approx(len(found) / peers, rel=0.1)


def test_much_slower_peers_are_asked_last_in_order_of_latency():
    peer_latency = timed(n1=0.2, n2=0.001, n3=0.05, n4=0.002)
    assert [list(peer_latency.order(NODES, turn)) for turn in range(2)] == [
        ["n2", "n4", "n3", "n1"],
        ["n4", "n2", "n3", "n1"],
    ]


def test_where_all_are_slow_nobody_is():
    assert not timed(n1=0.2, n2=0.19, n3=0.205).any_slow


def test_the_nearer_of_two_regions_is_asked_first():
    latency = timed(n1=0.08, n2=0.15)
    assert {latency.order(["n2", "n1"], turn)[0] for turn in range(2)} == {"n1"}


def test_a_hanging_peer_is_asked_last_after_three_missed_rounds():
    peer_latency = timed(n1=0.001, n2=0.001)
    for _ in range(3):
        peer_latency.missed("n1", 0.005)
    assert list(peer_latency.order(("n1", "n2"), 0)) == ["n2", "n1"]


def test_one_hiccup_makes_nobody_slow():
    peer_latency = timed(n1=0.001, n2=0.001)
    peer_latency.answered("n1", 0.05)
    assert not peer_latency.any_slow


def test_a_slow_peer_that_is_quick_again_takes_its_turn():
    peer_latency = timed(n1=0.2, n2=0.001)
    answers = 0
    while peer_latency.any_slow:
        peer_latency.answered("n1", 0.001)
        answers += 1
    assert answers <= 6


def test_a_slow_peer_is_tried_now_and_then():
    peer_latency = timed(n1=0.2, n2=0.001)
    tried = [peer_latency.to_try(NODES, 100.0 + tick / 1000) for tick in range(2_000)]
    assert tried.count("n1") == pytest.approx(2.0 / TRY_S, abs=1)
    assert set(tried) == {"n1", None}
    assert peer_latency.to_try(("n2",), 200.0) is None


def test_an_answer_that_nobody_waited_for_is_timed():
    """Only the answer to the noted round 7 counts. It moves the estimate an eighth of the way."""
    peer_latency = timed(n1=0.001, n2=0.001)
    peer_latency.note_unanswered("n1", 7, asked_at=10.0, now=10.005)
    peer_latency.answered_late("n1", 8, 10.1)
    assert peer_latency.round_trip_s("n1") == pytest.approx(0.001)
    peer_latency.answered_late("n1", 7, 10.801)
    assert peer_latency.round_trip_s("n1") == pytest.approx(0.001 + 0.8 / 8)
    assert peer_latency.any_slow
    peer_latency.answered_late("n1", 7, 10.9)
    assert peer_latency.round_trip_s("n1") == pytest.approx(0.101), "it comes once"


def test_an_answer_that_never_comes_is_not_waited_for_for_ever():
    peer_latency = timed(n1=0.001, n2=0.001)
    peer_latency.note_unanswered("n1", 7, asked_at=10.0, now=10.01)
    peer_latency.note_unanswered("n1", 8, asked_at=11.0, now=11.01)
    peer_latency.answered_late("n1", 8, 11.5)
    assert peer_latency.round_trip_s("n1") == pytest.approx(0.001), "the first one is timed"
    at = 10.0 + FORGOTTEN_S + 1.0
    peer_latency.note_unanswered("n1", 9, asked_at=at, now=at + 0.01)
    peer_latency.answered_late("n1", 9, at + 0.801)
    assert peer_latency.round_trip_s("n1") == pytest.approx(0.101)


def test_a_forgotten_peer_has_no_latency_and_is_not_slow():
    peer_latency = timed(n1=0.2, n2=0.001)
    peer_latency.forget("n1")
    assert not peer_latency.any_slow
    assert peer_latency.round_trip_s("n1") is None


EVENTS = st.one_of(
    st.tuples(st.just("answered"), st.sampled_from(NODES), TIMES),
    st.tuples(st.just("missed"), st.sampled_from(NODES), TIMES),
    st.tuples(st.just("forget"), st.sampled_from(NODES)),
)


@pytest.mark.slow
@given(st.lists(EVENTS, max_size=60), st.integers(0, 100), st.sets(st.sampled_from(NODES)))
def test_everybody_stands_in_the_order_once_and_nobody_slow_before_the_quick(events, turn, some):
    peer_latency = PeerLatency()
    for name, *arguments in events:
        getattr(peer_latency, name)(*arguments)
    nodes = tuple(sorted(some))
    order = peer_latency.order(nodes, turn)
    assert sorted(order) == list(nodes)
    slow = [peer_latency._slow.get(node) for node in order]
    assert slow == sorted(slow, key=lambda peer: peer.round_trip_s if peer else 0.0)
    assert all(peer.round_trip_s > SLOW_FROM_S / 2 for peer in peer_latency._slow.values())
