"""A journal that has stood still saves overdue changes at once."""

import trio

from actors.testing import virtual
from tests.cluster.kit.memory_cluster import memory_cluster
from tests.cluster.storage.test_disk_messages import on_disk

INTERVAL_S = 20


@virtual()
async def test_a_journal_that_was_frozen_saves_overdue_changes_at_once():
    async with (
        memory_cluster(1, data_dir="disk", fsync_interval_s=INTERVAL_S) as cluster,
        cluster.client() as cache,
    ):
        node = cluster["n1"].node
        await trio.sleep(INTERVAL_S / 4)
        await wait_until_flush_is_near(node)
        node.system.suspend("journal")
        await trio.sleep(1)
        await cache.set("key", "value")
        await trio.sleep(2 * INTERVAL_S)
        node.system.resume("journal")
        await trio.sleep(1)
        assert len((await on_disk(cluster, node.config)).records) == 1


async def wait_until_flush_is_near(node):
    """Wait until 0.1 s before the next flush is due."""
    await trio.sleep_until(node.journal.upkeep.saved.at + INTERVAL_S / 2 - 0.1)
