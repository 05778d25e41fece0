"""The page of the ring lists the ordered databases."""

import re

import pytest

from tests.management.http.console.kit import REDIS_PORTS, running_cluster

pytestmark = pytest.mark.browser


def test_each_database_has_its_leader_owners_and_commits(page):
    with running_cluster(3, options=REDIS_PORTS) as cluster:
        with cluster.redis(ordered=True) as client:
            client.set("key", "value")
        cluster.run(cluster["n3"].kill)
        page.goto(cluster.url("ring"))
        table = page.get_by_role("table", name="Ordered databases")
        row = table.get_by_role("row", name="16 (0 at the ordered port)")
        row.get_by_text("n3 (no answer)").wait_for()
        assert re.search(r"n1\s.*n1 \(in sync\).*\s\d+\s+[\d.]+ \w+$", row.inner_text())
        page.goto("about:blank")
