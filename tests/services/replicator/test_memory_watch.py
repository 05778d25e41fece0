"""How often a node measures its machine's memory."""

import pytest

from cluster.core.storage.memory.sizing import Spare
from cluster.services.replicator.memory_watch import pause_s


@pytest.mark.parametrize(("spare_mib", "expected_s"), [(-1, 0.02), (1024, 0.5), (20_000, 1.0)])
def test_looks_are_the_rarer_the_more_memory_is_spare(spare_mib, expected_s):
    reserve_bytes = 32 << 20
    spare = Spare(
        "the machine",
        limit_bytes=32 << 30,
        free_bytes=(spare_mib << 20) + reserve_bytes,
        reserve_bytes=reserve_bytes,
    )
    assert pause_s(spare) == expected_s
