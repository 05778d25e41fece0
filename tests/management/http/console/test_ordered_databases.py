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
        row = table.get_by_role("row", name="ordered 0")
        row.get_by_text("n3 (no answer)").wait_for()
        assert re.search(r"n1\s.*n1 \(in sync\).*\s\d+\s+[\d.]+ \w+$", row.inner_text())
        page.goto("about:blank")


def test_a_key_of_the_ordered_port_has_the_owners_and_availability_of_its_database(page):
    with running_cluster(4, options=REDIS_PORTS[:-1]) as cluster:
        with cluster.redis(ordered=True) as client:
            client.rpush("jobs", "job")
        overview = page.request.get(f"http://{cluster['n1'].http}/cluster/overview").json()
        survivor, *killed = owners = overview["logs"][0]["owners"]
        page.goto(cluster.url("keys///jobs", survivor))
        page.get_by_title("jobs").click()
        page.get_by_role("link", name="Show its owners on the ring").click()
        shown = page.locator(".owners")
        shown.get_by_text("available", exact=True).wait_for()
        for each in killed:
            cluster.run(cluster[each].kill)
        shown.get_by_text("unavailable").wait_for()
        assert re.findall(r"n\d", shown.inner_text()) == owners
        page.get_by_role("table", name="Ordered databases").get_by_text("unavailable").wait_for()

        page.get_by_label("Redis database").select_option("0")
        shown.get_by_text("For a key of the ordered port, choose its database.").wait_for()
        page.get_by_label("Find the owners of a key").fill("ordered 0:another")
        shown.get_by_text("All its keys").wait_for()
        assert re.findall(r"n\d", shown.inner_text()) == owners
        page.goto("about:blank")
