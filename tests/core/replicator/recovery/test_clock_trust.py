"""When a node with a disk goes by its clock for good.

The steps are those of docs/internals/explorer.md. There, `trust n1 n2` lets n1 reach n2.
"""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from chaos._selftest.explore.replay import make_world
from cluster.core.storage.clock import OFFSET_MAX_MS_DEFAULT

EVENTS = st.sampled_from(
    ["trust n1 n2", "trust n1 n3", "suspect n1 n2", "trust n2 n1", "pull n1", "wait 300"]
)


@pytest.mark.slow
@settings(max_examples=30)
@given(st.integers(0, 4_000_000), st.lists(EVENTS, max_size=5))
def test_a_clock_that_starts_ahead_is_right_whenever_it_is_trusted(ahead_ms, events):
    world = make_world("parts=reboots disks=1")
    for step in (f"reboot n1 {ahead_ms}", *events, "heal"):
        world.play(step)
        node = world.nodes["n1"]
        is_right = abs(node.wall_ms - world.nodes["n2"].wall_ms) <= OFFSET_MAX_MS_DEFAULT
        assert is_right or not node.clock_trust.is_trusted
    assert node.clock_trust.is_trusted


@pytest.mark.parametrize("has_disk", [False, True])
def test_where_no_clocks_are_compared_a_node_with_a_disk_waits_for_its_replicas(has_disk):
    world = make_world(f"disks={has_disk:d}")
    world.play("kill n1; start n1")
    assert world.nodes["n1"].clock_trust.is_trusted is not has_disk
    world.play("pull n1")
    assert world.nodes["n1"].clock_trust.is_trusted
