"""The sample of used keys: its rates are about right, and it stays small."""

import pytest

from cluster.core.telemetry.hot_keys import EVERY, USES_MAX, WINDOW_S, HotKeys


def play(frames, seconds, owners=1):
    """Let a client send these frames, each a list of keys, evenly over the seconds."""
    keys, wait = HotKeys(), 1
    for at, frame in enumerate(frames):
        wait -= 1
        if not wait:
            wait = keys.next_wait()
            keys.note(frame, seconds * at / len(frames), owners, is_write=False)
    return keys


@pytest.mark.slow
def test_a_hot_key_among_many_is_found_with_its_rate():
    frames = [[b"hot"] if at % 4 == 0 else [b"cold:%d" % at] for at in range(40_000)]
    keys = play(frames, 100.0)
    [first] = keys.top(100.0, 20)
    assert first.key == b"hot"
    assert 80 < first.reads_per_s < 120, "a quarter of 400 a second"
    assert first.writes_per_s == 0


@pytest.mark.slow
def test_keys_that_are_loaded_once_in_large_batches_are_not_hot():
    batches = [[b"%d" % key for key in range(at, at + 500)] for at in range(0, 1_000_000, 500)]
    frames = [frame for batch in batches for frame in (batch, [b"warm"])]
    assert [each.key for each in play(frames, 60.0).top(60.0, 20)] == [b"warm"]


@pytest.mark.slow
def test_a_client_that_uses_keys_in_turn_has_all_of_them_noted():
    keys = play([[b"%d" % (at % EVERY)] for at in range(64_000)], WINDOW_S)
    rates = {each.key: each.reads_per_s for each in keys.top(WINDOW_S, 100)}
    assert len(rates) == EVERY
    assert max(rates.values()) < 2 * min(rates.values())


def test_requests_to_several_owners_count_once_in_the_sum_over_nodes():
    once, thrice = (play([[b"k"]] * 9000, 90.0, owners) for owners in (1, 3))
    assert round(once.top(90.0, 1)[0].per_s / thrice.top(90.0, 1)[0].per_s, 6) == 3


def test_a_large_batch_stands_for_all_its_keys():
    """The client sends 320 batches of 160 keys a second."""
    frames = [[b"%d" % key for key in range(160)]] * 3200
    rates = play(frames, 10.0).top(10.0, 1000)
    total = sum(each.per_s for each in rates)
    assert 0.6 < total / (160 * 320) < 1.4


def test_a_key_of_large_batches_is_not_used_more_often_than_there_are_batches():
    batch = [b"%d" % key for key in range(1000)]
    frames = [frame for _ in range(600) for frame in (batch, *[[b"hot"]] * 4)]
    first, *others = play(frames, 10.0).top(10.0, 20)
    assert first.key == b"hot"
    assert others, "some were noted twice by chance"
    assert max(each.per_s for each in others) < 2 * 60, "each is in 60 batches a second"


def test_old_uses_are_forgotten_and_two_are_no_storm():
    keys = HotKeys()
    assert keys.top(5.0, 9) == []
    keys.note([b"k"], 100.0, 1, is_write=True)
    assert keys.top(100.0, 9) == []
    keys.note([b"k"], 101.0, 1, is_write=True)
    assert keys.top(101.0, 9)[0].writes_per_s == 2 * EVERY / WINDOW_S
    assert keys.top(800.0, 9) == []


def test_an_idle_key_gives_way_to_the_one_in_use():
    keys = play([[b"earlier"]] * 8000 + [[b"now"]] * 2000, 100.0)
    [only] = keys.top(100.0, 9)
    assert (only.key, only.reads_per_s) == (b"now", pytest.approx(100, rel=0.3))


def test_a_rate_is_right_when_the_sample_covers_less_than_the_window():
    keys = HotKeys()
    for at in range(2 * USES_MAX):
        keys.note([b"k"], at / USES_MAX, 1, is_write=False)
    assert keys.top(2.0, 1)[0].reads_per_s == pytest.approx(EVERY * USES_MAX, rel=0.01)


@pytest.mark.slow
def test_memory_is_bounded():
    keys = HotKeys()
    for at in range(10_000):
        keys.note([b"%d" % (at // 2)], float(at) / 1000, 1, is_write=False)
    assert len(keys.top(10.0, 100_000)) == USES_MAX // 2
