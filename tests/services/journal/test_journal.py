"""The story tells when a disk has failed, and when it has worked again."""

import errno

import pytest
import trio

from actors.testing import virtual
from tests.cluster.kit.memory_cluster import memory_cluster


@pytest.mark.slow
@pytest.mark.parametrize(("code", "state"), [(errno.ENOSPC, "full"), (errno.EIO, "failing")])
@virtual()
async def test_the_story_has_one_line_for_a_failure_and_one_for_its_end(code, state):
    options = {"data_dir": "disk", "fsync_interval_s": 1.0}
    async with memory_cluster(1, **options) as cluster, cluster.client() as cache:
        mend = cluster.break_disk("n1", delay_s=0, failure=code)
        await cache.set("key", "value")
        await trio.sleep(10)
        mend()
        await trio.sleep(5)
        decisions = cluster["n1"].node.system.trace.where(kind="decision")
        told = [each.type for each in decisions if each.actor.endswith("/journal")]
        assert told == [f"finds_its_disk_{state}", "saves_to_its_disk_again"]
