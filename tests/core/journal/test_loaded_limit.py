"""The memory limit while a journal is loaded; see also `tests/services/journal/test_loading.py`."""

import pytest

from cluster.core.journal.loaded_limit import LoadedLimit
from cluster.core.storage import record as rec
from cluster.core.storage.clock import stamp
from cluster.core.types import COUNTER_BITS

LIMIT = 10_000


@pytest.mark.parametrize(("uncounted", "are_kept"), [(2 * LIMIT, True), (LIMIT // 10, False)])
def test_markers_become_watermarks_only_if_they_count_for_the_limit(uncounted, are_kept):
    records = {
        b"page %d" % number: rec.absent(stamp(2 << COUNTER_BITS, 1)) for number in range(100)
    }
    records[b"session"] = rec.make(stamp(1 << COUNTER_BITS, 1), b"\x01s")
    limit = LoadedLimit(1, LIMIT, uncounted)
    (loaded,) = limit.end_pass([records])
    assert len(loaded) == (101 if are_kept else 1)
    assert bool(limit.take_watermarks()) != are_kept
