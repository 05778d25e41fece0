"""The steps of the parts reach the cores. `mutants/parts.toml` shows that faults are noticed.

In `set n1 x L`, n1 writes the key x at LINEARIZABLE, which makes it a register; Q is QUORUM. `123`
stands for n1, n2 and n3. docs/internals/explorer.md explains the steps.
"""

import pytest

from chaos._selftest.explore.replay import make_world
from chaos._selftest.explore.schedule import ScheduleError

PURGE = "age; compare 123; age; compare 123; purge 123"


@pytest.mark.parametrize(("level", "markers"), [("Q", 0), ("L", 1)])
def test_a_value_is_evicted_and_only_a_register_keeps_its_marker(level, markers):
    world = make_world("parts=eviction memory_max=100000")
    read = world.call(f"set n1 x {level}; evict n2; drop n1; drop n2; drop n3; get n3 x")
    assert (read.outcome, read.result) == ("ok", None)
    assert len(world.nodes["n1"].table) == markers
    world.finish()


@pytest.mark.parametrize(("level", "markers"), [("Q", 0), ("L", 1)])
def test_only_the_tombstone_of_a_register_survives_a_drop(level, markers):
    world = make_world("parts=eviction memory_max=100000")
    world.play(f"set n1 x; delete n1 x {level}; drop n1")
    assert len(world.nodes["n1"].table) == markers
    world.finish()


@pytest.mark.parametrize(
    ("setup", "kept"),
    [("memory_max=100000 evicts=0", 0), ("memory_max=100000 purges_late=3", 2), ("", 2)],
)
def test_tombstones_are_purged_early_only_if_all_owners_have_a_limit(setup, kept):
    world = make_world(f"parts=purging {setup}")
    world.play(f"delete n1 x; delete n1 y L; {PURGE}")
    assert [len(node.table) for node in world.nodes.values()] == [kept] * 3
    world.finish()


def test_eviction_asks_for_a_limit():
    with pytest.raises(ScheduleError, match="memory_max"):
        make_world("parts=eviction")


def test_a_comparison_repairs_both_owners():
    world = make_world("parts=purging")
    world.play("suspect n1 n2; suspect n2 n1; set n1 x; set n2 y; heal; compare 12; wait 1100")
    assert [len(node.table) for node in world.nodes.values()] == [2, 2, 2]


def test_a_tombstone_is_purged_and_a_register_is_retired_first():
    world = make_world("parts=purging tombstone_ttl_ms=60000")
    table = world.nodes["n3"].table
    world.play(f"delete n1 x; delete n1 y L; {PURGE}")
    assert (len(table), table.retired_registers.count) == (0, 1)
    world.play(PURGE)
    assert not table.retired_registers.count
    world.finish()


def test_a_new_leader_loads_the_pages_of_a_killed_one():
    world = make_world("parts=ordered")
    read = world.call(
        "transact n1 large; transact n2 large; wait 2200; kill n1; transact n3 get; wait 100"
    )
    counts = world.parts[-1].counts
    assert (read.result, counts.takeovers) == (1 + 2, 2)
    assert min(counts.pages_loaded, counts.pages_removed) > 0
    world.finish()


def test_a_renewed_lease_expires_and_is_swept():
    world = make_world("parts=expiry ttl_ms=600")
    assert not world.call("add n1 x; wait 500; renew n1 x; wait 500; add n2 x").result
    world.play("wait 200; sweep n3")
    assert world.nodes["n3"].table.gone == 1
    assert world.call("add n2 x").result
    assert not world.call("release n1 x").result
    world.finish()


@pytest.mark.parametrize(
    ("steps", "is_healthy"),
    [
        ("wait 9000; hold n1 n2; set n1 x; wait 450; park n1 n2", True),
        ("hold n1 n2; wait 450; wait 55", False),
        ("suspect n1 n2; heal", False),
    ],
)
def test_nodes_are_healthy_until_a_trouble_or_a_long_delay(steps, is_healthy):
    world = make_world()
    world.play(steps)
    assert world.parts[-1].is_healthy == is_healthy
