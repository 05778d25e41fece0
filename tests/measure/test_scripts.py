"""The scripts that the manual cites still run. Their figures mean nothing on a busy machine."""

from argparse import Namespace

import pytest

from cluster.bench.findings import DETECTION_S
from tests.measure import growth, joining, killed_node, option_costs
from tests.measure.markdown import number_in, tables_in


@pytest.mark.nightly
@pytest.mark.process
@pytest.mark.parametrize("part", option_costs.PARTS)
async def test_the_cost_of_an_option(part, tmp_path, capsys):
    await option_costs.PARTS[part](tmp_path, Namespace(seconds=1, records=2_000))
    [(_, rows)] = tables_in(capsys.readouterr().out.splitlines())
    assert min(number_in(row[1]) for row in rows) > 0


@pytest.mark.nightly
@pytest.mark.process
async def test_growth_measures_each_load_and_size():
    curves = await growth.curves([3, 4], 0.6, settle_s=0)
    sizes = {curve["name"]: [*curve["values"]] for curve in curves}
    assert sizes == {load: [3, 4] for load in growth.LOADS}


@pytest.mark.nightly
@pytest.mark.process
async def test_nodes_join_and_leave(capsys):
    await joining.measure(2_000, 20, "0B", ["r4", "r1"])
    rows = capsys.readouterr().out.splitlines()
    assert [row.split(" | ")[2] for row in rows] == ["r4 joins", "r1 leaves"]


@pytest.mark.soak
async def test_requests_soon_avoid_a_killed_node():
    outage = await killed_node.measure(rate=100)
    assert outage.avoided_s <= DETECTION_S
    assert outage.dead_s is not None
    assert outage.stale_reads == 0
