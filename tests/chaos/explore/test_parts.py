"""The steps of the parts reach the cores. `mutants/parts.toml` shows that faults are noticed.

In `set n1 x L`, n1 writes the key x at LINEARIZABLE, which makes it a register; Q is QUORUM. `123`
stands for n1, n2 and n3. docs/internals/explorer.md explains the steps.
"""

import pytest

from chaos._selftest.explore.replay import make_world
from chaos._selftest.explore.schedule import ScheduleError
from cluster.core.log.replica import LogReplica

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


def test_a_restarted_owner_is_not_ready_until_it_has_a_copy(monkeypatch):
    def slowly(replica, imaging=LogReplica.imaging):
        yield from replica.scheduler.sleep(0.05)
        return (yield from imaging(replica))

    monkeypatch.setattr(LogReplica, "imaging", slowly)
    world = make_world("parts=ordered")
    world.play("transact n1 large; kill n2; transact n1 incr; wait 210; start n2; pull n2")
    assert world.nodes["n2"].recovery.rows.recovering
    assert world.call("kill n1; transact n1 get").outcome == "ok", "the kill has to wait"
    assert world.call("wait 210; kill n1; transact n2 get; wait 450").result == 1 + 2
    assert "n1" not in world.nodes
    world.finish()


def test_an_owner_that_has_recovered_only_the_register_is_not_ready():
    world = make_world("nodes=4 ring=1234 parts=ordered logs=1")
    world.play("hold n4 n2; transact n4 large; kill n4; wipe n4; start n4; pull n4; wait 3100")
    assert world.nodes["n4"].is_lacking
    world.play("kill n1")
    assert "n1" in world.nodes, "the kill has to wait"
    world.finish()


def test_all_owners_load_their_compacted_logs():
    world = make_world("parts=ordered logs=1")
    world.play("transact n1 large; compact n1; compact n2; transact n1 incr")
    world.play("respawn n1 disk; respawn n2 disk; respawn n3 disk")
    assert world.call("transact n3 get; wait 450").result == 1 + 2
    world.finish()


def test_a_ring_change_ends_once_the_new_owner_has_the_rows():
    world = make_world("parts=ordered nodes=2 ring=1 copies=1")
    world.play("transact n1 large; ring n1 2; pull n2; ring n1 finish")
    assert world.view.is_changing
    world.play("wait 450; ring n1 finish; kill n1")
    assert (world.view.is_changing, [*world.nodes]) == (False, ["n2"])
    assert world.call("transact n2 get; wait 450").result == 1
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
