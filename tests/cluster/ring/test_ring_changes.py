"""Ring changes, as all nodes see them."""

import pytest

from actors.testing import virtual
from cluster.core.ring.ring_spec import InvalidRingError
from tests.cluster.kit import ring_changes
from tests.cluster.kit.memory_cluster import memory_cluster


@pytest.mark.slow
@virtual()
async def test_every_node_hears_of_a_change_and_of_its_end():
    async with memory_cluster(3) as cluster:
        await ring_changes.add_guest(cluster, "n4")
        founded = await ring_changes.ring_of(cluster, "n4")
        changing = await ring_changes.begin(cluster, "n1", "n2", "n3", "n4", at="n2")
        assert (changing.epoch, changing.table_number, changing.is_changing) == (2, 1, True)
        await ring_changes.spread(cluster)
        with pytest.raises(InvalidRingError, match="is changing already"):
            await ring_changes.begin(cluster, "n1", "n2")
        finished = await ring_changes.finish(cluster, at="n4")
        await ring_changes.spread(cluster)
        rings = [await ring_changes.ring_of(cluster, name) for name in cluster.names]
        assert rings == [finished] * 4
        assert (finished.epoch, finished.table_number) == (3, 2)
        assert finished.lineage == founded.lineage
        assert [member.id for member in finished.members] == ["n1", "n2", "n3", "n4"]


@pytest.mark.slow
@virtual()
async def test_a_cancelled_change_leaves_the_table_as_it_was():
    async with memory_cluster(3) as cluster:
        founded = await ring_changes.ring_of(cluster, "n1")
        await ring_changes.begin(cluster, "n1", "n2", removed=["n3"])
        cancelled = await ring_changes.cancel(cluster)
        await ring_changes.spread(cluster)
        assert await ring_changes.ring_of(cluster, "n3") == cancelled
        assert (cancelled.epoch, cancelled.table_number) == (3, 1)
        assert (cancelled.table, cancelled.removed) == (founded.table, ())
