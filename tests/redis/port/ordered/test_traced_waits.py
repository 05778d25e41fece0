"""What the trace records about the waits of ordered commands."""

import errno

import pytest
import trio

from actors.testing import virtual
from tests.redis.port.ordered.kit import ordered
from tests.redis.port.ports import say


@pytest.mark.slow
@virtual()
async def test_the_wait_for_a_failing_disk_counts_as_disk_time():
    async with ordered(nodes=1, data_dir="disk") as (cluster, connect):
        link = await connect("n1")
        await say(link, "SET n 0")
        mend = cluster.break_disk("n1", delay_s=0, failure=errno.EIO)
        await link.send(["INCR", "n"])
        await trio.sleep(0.5)
        mend()
        assert await link.receive() == 1
        waits = cluster["n1"].node.system.trace.where(kind="wait")
        assert {each.type for each in waits if each.took > 0.4} & {"disk", "journal"} == {"disk"}
