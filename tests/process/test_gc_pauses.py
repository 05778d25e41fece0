"""The garbage collector of a node: it skips objects from the start, and its longest run is
measured.
"""

import gc

import pytest
import trio
import trio.testing

from cluster.core.telemetry.metrics import Registry
from cluster.process.gc_pauses import (
    BUSY_COLLECTIONS,
    BUSY_S,
    BUSY_WITHIN_S,
    BUSY_YOUNG_MAX,
    FULL_SHARE,
    PAUSE_MAX,
    YOUNG_MAX,
    FullCollections,
    collect_and_freeze,
    collect_rarely_under_load,
    tuned_collector,
)


@pytest.fixture
def registry():
    gc.unfreeze()  # as in a process that has just begun
    yield Registry()
    gc.freeze()


def longest_s(registry):
    [family] = [each for each in registry.families() if each.name == PAUSE_MAX]
    return family.labels().value


@pytest.mark.slow
def test_the_longest_collection_is_kept(registry):
    with tuned_collector(registry):
        assert gc.get_freeze_count() > 0
        assert longest_s(registry) == 0
        circles = [[] for _ in range(20_000)]
        for each in circles:
            each.append(each)
        del circles, each
        assert gc.collect() >= 20_000
        longest = longest_s(registry)
        assert longest > 0
        gc.collect(0)
        assert longest_s(registry) >= longest


@pytest.mark.slow
def test_all_is_as_before_after_the_block(registry):
    before, threshold = list(gc.callbacks), gc.get_threshold()
    with tuned_collector(registry):
        assert len(gc.callbacks) == len(before) + 1
        assert 0 < gc.get_threshold()[0] <= YOUNG_MAX
    assert gc.callbacks == before
    assert gc.get_threshold() == threshold


@pytest.mark.slow
def test_live_objects_are_frozen_and_no_garbage_remains(registry):
    with tuned_collector(registry):
        before = gc.get_freeze_count()
        built = [[] for _ in range(1_000)]
        circle = []
        circle.append(circle)
        del circle
        collect_and_freeze()
        assert gc.get_freeze_count() >= before + len(built)
        assert gc.collect() == 0


@pytest.mark.slow
def test_the_next_full_collection_does_not_wait_for_a_part_of_what_is_left_alone(registry):
    """Python delays a full collection until old objects grow by a quarter.

    Frozen objects must not count among the old ones.
    """
    frozen = [[] for _ in range(400_000)]
    built_at_full = []

    def note(phase, details):
        if phase == "start" and details["generation"] == 2:
            built_at_full.append(len(built))

    with tuned_collector(registry):
        built = []
        gc.callbacks.append(note)
        try:
            while not built_at_full and len(built) < len(frozen) // 4:
                built.append([])
        finally:
            gc.callbacks.remove(note)
    assert built_at_full
    assert built_at_full[0] < 40_000


async def collect(times, clock, every_s):
    for _ in range(times):
        clock.jump(every_s)
        gc.collect(0)
    await trio.testing.wait_all_tasks_blocked()


@pytest.mark.slow
async def test_collections_are_rare_only_for_a_while_after_frequent_ones(registry, mock_clock):
    with tuned_collector(registry):
        quiet, callbacks = gc.get_threshold(), list(gc.callbacks)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(collect_rarely_under_load)
            await trio.testing.wait_all_tasks_blocked()
            for _ in range(2):
                await collect(3 * BUSY_COLLECTIONS, mock_clock, BUSY_WITHIN_S / 2)
                assert gc.get_threshold() == quiet
                await collect(BUSY_COLLECTIONS, mock_clock, 0.001)
                assert gc.get_threshold() == (BUSY_YOUNG_MAX, *quiet[1:])
                await collect(1, mock_clock, BUSY_S)
                assert gc.get_threshold() == quiet
            await collect(BUSY_COLLECTIONS, mock_clock, 0.001)
            nursery.cancel_scope.cancel()
        assert (gc.get_threshold(), gc.callbacks) == (quiet, callbacks)


def test_a_full_collection_is_followed_by_none_until_it_has_taken_only_its_share():
    """A full collection takes 0.1 s. The threshold stays raised until `gap_s` after its end."""
    usual = gc.get_threshold()
    gap_s = 0.1 / FULL_SHARE
    full = FullCollections(iter([0.0, 0.1, gap_s, gap_s, gap_s + 1, gap_s + 1]).__next__)
    thresholds = []
    try:
        for generation in 2, 1, 1:
            full.note("start", {"generation": generation})
            full.note("stop", {"generation": generation})
            thresholds.append(gc.get_threshold())
    finally:
        gc.set_threshold(*usual)
    assert [each > usual for each in thresholds] == [True, True, False]
