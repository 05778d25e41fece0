"""docs/reference/metrics.md names the values of labels, and the counters of the replicator."""

import re
from pathlib import Path

import pytest

from actors.testing import virtual
from cluster.core.telemetry.metrics import COUNT_BOUNDS, SECONDS_BOUNDS, SERIES_MAX
from docs.site.reference import counters
from tests.cluster.kit.memory_cluster import memory_cluster

PAGE = (Path(__file__).parents[2] / "docs" / "reference" / "metrics.md").read_text()
CODE = re.compile(r"`(\w+)`")


@pytest.mark.slow
@virtual()
async def test_the_values_of_labels_are_those_of_the_page():
    legend = PAGE[PAGE.index("\n## Labels\n") : PAGE.index("\nHistograms of seconds")]
    named = set(CODE.findall(legend))
    async with memory_cluster(3) as cluster, cluster.client() as cache:
        await cache.set("key", 1)
        await cache.get("key")
        await cache.touch("key", ttl=60)
        await cache.delete("key")
        seen = {
            value
            for name in cluster.names
            for family in cluster[name].node.registry.families()
            for values in family.series
            for value in values
        }
    assert {"get", "set", "touch", "delete", "peer", "client", "in", "out", "ok"} <= seen
    assert seen <= named | {"alive", "unreachable", *cluster.names}


@pytest.mark.slow
@virtual()
async def test_the_page_lists_every_counter_of_the_replicator():
    async with memory_cluster(1) as cluster:
        stats = await cluster.ask(cluster.names[0], "stats")
    table = {name for name in stats["replicator"] if name.startswith("records_")}
    assert set(CODE.findall("".join(counters()))) == set(stats["replicator"]) - table
    assert "records_bytes" in table


def test_the_figures_of_the_page_are_those_of_the_code():
    assert f"At most {SERIES_MAX:,} combinations" in PAGE
    assert (SECONDS_BOUNDS[0], SECONDS_BOUNDS[-1]) == (50e-6, 10.0)
    assert all(bound & (bound - 1) == 0 for bound in map(int, COUNT_BOUNDS))
