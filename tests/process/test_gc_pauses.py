"""The garbage collector of a node: it skips objects from the start, and its longest run is
measured.
"""

import gc
import sys

import pytest

from cluster.core.telemetry.metrics import Registry
from cluster.process.gc_pauses import PAUSE_MAX, YOUNG_MAX, collector_watched, leave_alone


@pytest.fixture
def registry():
    gc.unfreeze()  # as in a process that has just begun
    yield Registry()
    gc.freeze()


def longest_s(registry):
    [family] = [each for each in registry.families() if each.name == PAUSE_MAX]
    return family.labels().value


def test_the_longest_collection_is_kept(registry):
    with collector_watched(registry):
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


def test_all_is_as_before_after_the_block(registry):
    before, threshold = list(gc.callbacks), gc.get_threshold()
    with collector_watched(registry):
        assert len(gc.callbacks) == len(before) + 1
        assert 0 < gc.get_threshold()[0] <= YOUNG_MAX
    assert gc.callbacks == before
    assert gc.get_threshold() == threshold


def test_live_objects_are_frozen_and_no_garbage_remains(registry):
    with collector_watched(registry):
        before = gc.get_freeze_count()
        built = [[] for _ in range(1_000)]
        circle = []
        circle.append(circle)
        del circle
        leave_alone()
        assert gc.get_freeze_count() >= before + len(built)
        assert gc.collect() == 0


@pytest.mark.skipif(sys.version_info >= (3, 14), reason="there, no collection is a full one")
def test_the_next_full_collection_does_not_wait_for_a_part_of_what_is_left_alone(registry):
    frozen = [[] for _ in range(400_000)]
    full = []

    def note(phase, details):
        if phase == "start" and details["generation"] == 2:
            full.append(len(built))

    with collector_watched(registry):
        built = []
        gc.callbacks.append(note)
        try:
            while not full and len(built) < len(frozen) // 4:
                built.append([])
        finally:
            gc.callbacks.remove(note)
    assert full
    assert full[0] < 40_000
