"""Log lines name their real source, and errors give their advice once."""

import pytest
import trio
from loguru import logger

from actors.testing import virtual
from cluster.client.machine.in_flight.explain import may_be_done
from cluster.client.machine.operation import WriteOperation
from cluster.core.types import Level
from tests.cluster.kit.memory_cluster import QUIET, memory_cluster


@pytest.mark.slow
@virtual()
async def test_the_source_of_a_log_line_is_the_actor_that_decided():
    sources = set()
    handler = logger.add(lambda line: sources.add(line.record["module"]))
    try:
        async with memory_cluster(**QUIET):
            pass
    finally:
        logger.remove(handler)
    assert {"peers", "ring_keeper", "rebalancer"} <= sources
    assert not {"wiring", "node_context"} & sources


@pytest.mark.slow
@virtual()
async def test_the_log_does_not_report_an_outage_after_its_end():
    async with memory_cluster() as cluster:
        for outage_s in (15, 40):  # the second one is suppressed, but its end is not
            cluster.network.faults.partition("n3", ("n1", "n2"))
            await trio.sleep(outage_s)
            cluster.network.faults.clear()
            await trio.sleep(15)
        await trio.sleep(150)
        lines = [each for each in cluster.log if each.startswith("n1 ") and " n3 can" in each]
    assert [each.split()[1] for each in lines][-2:] == ["warning", "info"]
    assert "s ago)" in lines[-2]


@pytest.mark.parametrize("why", ["the deadline passed", "timed out: read it back or do it again"])
def test_a_timeout_gives_its_advice_once(why):
    write = WriteOperation(Level.QUORUM, 1.0, [b"k"], [b"\x01v"], 0)
    assert str(may_be_done(write, [0], why)).count("read it back") == 1
