"""Whole nodes find, report and repair rows that differ, and a simulation then fails."""

import pytest
import trio

from actors.testing import virtual
from chaos.history.result import Verdict
from chaos.runner.scenario import Scenario, run_simulated
from tests.cli.backups.test_ordered import call
from tests.cluster.ring.test_ordered_rows import DISKS
from tests.management.test_ordered_logs import finding, led_by_n1
from tests.redis.port.ordered.kit import log_at, ordered, rows_at
from tests.redis.port.ports import say

pytestmark = pytest.mark.slow

STRAY_ROW = {b"\xfe": b"planted"}


@pytest.mark.parametrize("node", ["n1", "n2"])
@virtual()
async def test_only_the_odd_owner_sets_its_files_aside(node):
    async with ordered(**DISKS) as (cluster, connect):
        link, _, _ = await led_by_n1(cluster, connect)
        log_at(cluster, node).table.change(STRAY_ROW)
        await trio.sleep(8)
        assert rows_at(cluster, "n1") == rows_at(cluster, "n2") == rows_at(cluster, "n3")
        assert log_at(cluster, node).table.get(*STRAY_ROW) is None
        assert [x for x in cluster.names if await cluster.disks[x].quarantined_bytes()] == [node]
        assert (await finding(cluster))["headline"].startswith(f"Node {node} had different rows")
        assert cluster.logged(f"the rows of {node} differ at entry", "a copy replaces them")
        assert await say(link, "STRLEN key") == 50_000


def test_a_simulation_fails_although_the_rows_are_repaired():
    async def scenario(world):
        await call(world.cluster, ["incr", "count"])
        await world.sleep(1)
        log_at(world.cluster, "n2").table.change(STRAY_ROW)
        await world.sleep(5)

    ended = run_simulated(Scenario("test", scenario), seed=1, nodes=3)
    assert ended.verdict is Verdict.CRASHED
    assert "the rows of n2 differ" in ended.violations[0].text
