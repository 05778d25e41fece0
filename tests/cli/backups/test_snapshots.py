"""A restore ignores the replicas that nodes would not trust."""

import pytest
import trio

from chaos.runner.scenario import Scenario, run_simulated
from cluster.cli.backups.restoring import read_offline_journals
from cluster.core.journal import upkeep
from cluster.core.storage.record import has_value, value_of
from tests.cli.backups.test_restore import copy_disk

pytestmark = pytest.mark.slow

OPTIONS = {"data_dir": "disk", "memory_max": "64MiB", "virtual_nodes": 256, "fsync_interval": "4s"}
KEPT = {f"kept:{number}": "old" for number in range(60)}
REVOKED = {f"revoked:{number}": "old" for number in range(60)}


def play(scenario, nodes=3, **options):
    async def filled(world):
        async with world.cache() as cache:
            await cache.set_many(KEPT | REVOKED, consistency="ALL")
            await world.sleep(5)
            await scenario(world, cache)

    played = Scenario("snapshots", filled, nodes=nodes, options=OPTIONS | options)
    assert not run_simulated(played, seed=1, flows=False).error


async def snapshot(world, home, *nodes):
    for node in nodes:
        await copy_disk(world.cluster.copy_of_disk(node), home / node)


def restored(home, *nodes):
    directories = [str(home / node) for node in nodes]
    found = trio.run(lambda: read_offline_journals(directories, b"", snapshots=True))
    values = {k.decode(): value_of(x).decode() for k, x in found.records.items() if has_value(x)}
    return values, found


def test_a_void_member_is_ignored_and_needs_no_snapshot(tmp_path):
    async def scenario(world, cache):
        world.full_disk("n3")
        await world.sleep(45)
        await cache.delete_many([*REVOKED, *map(str, range(500))])
        await world.sleep(300)
        await snapshot(world, tmp_path, *world.nodes)

    play(scenario, tombstone_bytes_max="64KiB")
    for nodes in ("n3", "n1", "n2"), ("n1", "n2"):
        values, found = restored(tmp_path, *nodes)
        assert (values, found.lacking) == (KEPT, "")
        assert [each.node for each in found.journals if each.is_used] == ["n1", "n2"]
    assert "n2" in restored(tmp_path, "n1", "n3")[1].lacking


@pytest.mark.nightly
def test_an_outdated_snapshot_is_used_only_for_partitions_that_newer_ones_lack(tmp_path):

    async def scenario(world, cache):
        await snapshot(world, tmp_path, "n1", "n2", "n3")
        await snapshot(world, tmp_path / "early", "n4")
        await cache.delete_many(REVOKED)
        await world.sleep(200)
        await snapshot(world, tmp_path, "n4")

    (tmp_path / "early").mkdir()
    play(scenario, nodes=4)
    owned, _ = restored(tmp_path, "early/n4")
    assert KEPT.keys() - owned.keys()
    values, found = restored(tmp_path, "n1", "n2", "n3", "n4")
    assert values.keys() == KEPT.keys() | (REVOKED.keys() - owned.keys())
    assert [each.is_outdated for each in found.journals] == [True, True, True, False]
    assert not found.lacking


@pytest.mark.nightly
def test_states_before_damage_are_used_only_without_a_complete_replica(tmp_path):
    async def scenario(world, cache):
        await cache.delete_many(REVOKED)
        await world.sleep(200)
        await snapshot(world, tmp_path, *world.nodes)

    play(scenario)
    (file,) = (tmp_path / "n1").iterdir()
    head, key, rest = file.read_bytes().partition(b"revoked:59")
    file.write_bytes(head + key + rest.replace(key, key.upper()))
    assert restored(tmp_path, "n1")[0] == KEPT | REVOKED
    assert restored(tmp_path, "n1", "n2", "n3")[0] == KEPT


@pytest.mark.nightly
def test_a_stale_value_does_not_return_after_its_successor_was_evicted(tmp_path, monkeypatch):
    monkeypatch.setattr(upkeep, "SMALL_BYTES", 0)  # only compaction removes markers from a disk

    async def scenario(world, cache):
        await snapshot(world, tmp_path, "n3")
        await cache.set_many(dict.fromkeys(KEPT | REVOKED, "new" * 60))  # short ones are spared
        for batch in range(90):
            await cache.set_many({f"{batch}:{number}": "x" * 200 for number in range(100)})
            await cache.get_many([f"{batch}:{number}" for number in range(100)])
            await world.sleep(0.1)
        await world.sleep(9)
        await snapshot(world, tmp_path, "n1", "n2")

    play(scenario, memory_max="1MiB", tombstone_bytes_max="32KiB", value_max="64KiB")
    expected, found = restored(tmp_path, "n1", "n2")
    assert any(key.encode() not in found.records for key in KEPT), "only watermarks are left"
    assert restored(tmp_path, "n1", "n2", "n3")[0] == expected
    assert restored(tmp_path, "n3", "n1", "n2")[0] == expected
