"""`keys` leaves out what was deleted, although some replicas have missed that.

Exit codes besides 0: 1 (no key was found), 3 (not done, or not in time).
"""

import pytest

from actors.testing import virtual
from cluster.errors import Unavailable
from tests.cli.backups.test_backup import run
from tests.cli.commands.test_survey import RING, three_nodes
from tests.cluster.kit.memory_cluster import ALL, memory_cluster
from tests.cluster.requests.test_listing import NO_REPAIR, names, without


@pytest.mark.slow
@virtual()
async def test_a_node_has_missed_deletes_and_another_one_writes():
    kept, late, gone = names("k", 5), names("l", 5), names("g", 70)
    async with memory_cluster(3, **NO_REPAIR) as cluster, cluster.client() as cache:
        await cache.set_many(dict.fromkeys(kept + gone, 1), consistency=ALL)
        await without(cluster, "n1", "delete_many", gone)
        await without(cluster, "n2", "set_many", dict.fromkeys(late, 1))
        cluster.kill("n3")
        ran = await run(cluster, "keys")
        assert (ran.code, sorted(ran.out.decode().split())) == (0, kept + late)
        cluster.kill("n2")
        ran = await run(cluster, "keys", "--prefix", "k")
        assert (ran.code, sorted(ran.out.decode().split())) == (3, kept)
        assert "may have been deleted" in ran.err


@pytest.mark.slow
@virtual()
async def test_one_node_alone_lists_no_deleted_keys_but_may_miss_others():
    kept, gone = names("k", 200), names("g", 5)
    async with memory_cluster(3, **NO_REPAIR) as cluster, cluster.client() as cache:
        await cache.set_many(dict.fromkeys(kept + gone, 1), consistency=ALL)
        await without(cluster, "n1", "delete_many", gone)
        cluster.network.faults.partition("shell", ["n2", "n3"])
        ran = await run(cluster, "keys", "--target", "n1:7946")
        assert (ran.code, sorted(ran.out.decode().split())) == (3, kept)
        assert "keys may be missing" in ran.err


async def test_keys_that_a_majority_lists_are_not_read():
    world = three_nodes(n1=["a"], n2=["a"])
    assert (await world.run("keys")).out == b"a\n"
    assert not world.cache.opened


async def test_deleted_keys_do_not_count_for_the_limit():
    world = three_nodes(n1=["gone", "a", "b", "c"])
    del world.cache.data[b"gone"]
    assert (await world.run("keys", "--limit", "2")).out == b"a\nb\n"


@pytest.mark.parametrize(
    ("page", "ring"), [({"recovering": 1}, {}), ({"epoch": 2}, {}), ({}, {"change": {"to_go": 1}})]
)
async def test_a_replica_of_an_old_copy_is_no_second_witness(page, ring):
    world = three_nodes(n1=["gone"])
    world.cache.data.clear()
    world.nodes["n1:1"]["ring"] = RING | ring
    world.nodes["n2:1"]["keys"] = {"keys": ["gone"], "cursor": None} | page
    ran = await world.run("keys")
    assert (ran.code, ran.out) == (1, b"")


async def test_keys_that_cannot_be_read_are_printed_with_a_warning():
    world = three_nodes(n1=["a"])
    world.cache.fails = Unavailable("no node answers")
    ran = await world.run("keys")
    assert (ran.code, ran.out) == (3, b"a\n")
    assert "may have been deleted: no node answers" in ran.err
