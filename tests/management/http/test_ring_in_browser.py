"""The console's picture of the ring in a real Chromium; see `test_console_in_browser`.

One real node serves the page. The answers about large rings are made by the node's own functions.
"""

import attrs
import pytest

from cluster.core.owners.availability import availability_by_partition
from cluster.launch import launch_cluster
from cluster.management.control.member_health import health_of
from cluster.management.control.ring_bodies import partitions_body, ring_body
from tests.kit.browser import in_browser
from tests.management.control.test_ring_bodies import ring_of
from tests.management.http.test_console_in_browser import CUT_OFF, PHONE

pytestmark = pytest.mark.browser

KEY = b"user:1"
UNDER_NEEDLE = """() => {
    const needle = document.querySelector(".needle");
    const found = [];
    for (let at = needle.getTotalLength(); at > 0; at -= 1) {
        const point = needle.getPointAtLength(at);
        for (const path of document.querySelectorAll("path[data-node]:not(.flow)")) {
            const { node } = path.dataset;
            if (path.isPointInStroke(point) && !found.includes(node)) found.push(node);
        }
    }
    return found;
}"""
"""The nodes that the picture shows for the typed key, from the outside inwards."""
LENGTH = "paths => paths.at(-1).getTotalLength() / paths[0].getTotalLength()"


class DrawnRing:
    """A page that is told of a ring which the test can change."""

    def __init__(self, browser, status, down=(), **options):
        self.status, self.down = status, down
        self.page = page = browser.page(**options)
        page.route("**/cluster/overview", self.overview)
        page.route("**/cluster/partitions", self.partitions)
        page.route("**/cluster/ring*", lambda it: it.fulfill(json=ring_body(self.status, KEY)))
        page.reload()
        page.get_by_role("link", name="Ring", exact=True).click()
        page.get_by_label("Find the owners of a key").fill(KEY.decode())
        page.locator(".needle").wait_for(state="attached")

    def overview(self, route):
        body = route.fetch().json()
        rows = [
            {**body["nodes"][0], **each, "error": "it is dead" if each["id"] in self.down else ""}
            for each in partitions_body(self.status)["members"]
        ]
        body["nodes"] = [each | {"health": health_of(each, is_joining=False)} for each in rows]
        route.fulfill(json=body)

    def partitions(self, route):
        view, body = self.status.view, partitions_body(self.status)
        reachable = {each["id"] for each in body["members"]}.difference(self.down)
        route.fulfill(json=body | {"availability": availability_by_partition(view, reachable, {})})

    def close(self):
        self.page.unroute_all(behavior="ignoreErrors")
        self.page.close()


def see_rings(browser):
    page = browser.page()
    page.get_by_role("link", name="Ring", exact=True).click()
    page.get_by_text("1 node owns the keys.").wait_for()
    page.get_by_text("1 replica of each").wait_for()
    page.close()
    for count in (3, 12, 24):
        ring = DrawnRing(browser, ring_of(count), viewport=PHONE, is_mobile=True)
        page, view = ring.page, ring.status.view
        page.get_by_text(f"{count} nodes own the keys, in 3 zones.").wait_for()
        page.get_by_text(f"Partition {view.partition_of(KEY)}:").wait_for()
        assert tuple(page.evaluate(UNDER_NEEDLE)) == view.owners_of(KEY)
        names = set(page.locator(".ring-picture text").all_text_contents())
        assert names >= {"z0", "z1", "z2", *(each.id for each in view.members)}
        assert page.evaluate(CUT_OFF) == []
        ring.close()


def see_an_outage(browser):
    ring = DrawnRing(browser, ring_of(12), down=("n1", "n2"))
    missing = [len({"n1", "n2"}.intersection(row)) for row in ring.status.view.table.rows]
    ring.page.get_by_text(f"{missing.count(2)} of 256 partitions: too few owners").wait_for()
    ring.page.get_by_text(f"{missing.count(1)} of 256 partitions: a majority").wait_for()
    assert ring.page.get_by_role("table", name="Nodes").get_by_text("no answer").count() == 2
    ring.close()


def see_a_change(browser):
    ring = DrawnRing(browser, ring_of(12, joining=1))
    page = ring.page
    page.get_by_text("joins, 0 % synced").wait_for()
    assert page.locator(".flow").count() > 0
    moving = sum("n13" in row for row in ring.status.view.target_table.rows)
    ring.status = attrs.evolve(ring.status, unsynced={"n13": moving // 4})
    page.get_by_text(f"joins, {100 * (moving - moving // 4) // moving} % synced").wait_for()
    sector = page.locator("path[data-node='n13'][stroke-width='38']")
    assert sector.evaluate_all(LENGTH) == pytest.approx(0.75, abs=0.02)
    ring.status = ring_of(13)
    page.get_by_text("13 nodes own the keys").wait_for()
    assert page.locator(".flow").count() == 0
    ring.close()


async def test_the_picture_shows_owners_outages_and_changes():
    async with launch_cluster(1) as nodes:
        for look in (see_rings, see_an_outage, see_a_change):
            assert await in_browser(nodes.nodes[0].http, look) == []


def accept_a_risk(browser):
    page = browser.page()
    page.get_by_role("link", name="Ring", exact=True).click()
    risk = page.get_by_label("accept fewer replicas")
    page.get_by_label("Change", exact=True).select_option("leave")
    page.get_by_label("n2", exact=True).check()
    assert not risk.is_visible()
    page.get_by_role("button", name="Show the plan").click()
    risk.check()
    page.get_by_text("Nothing has changed yet").wait_for()
    assert not page.get_by_label("accept that writes may be lost").is_visible()
    page.get_by_label("n2", exact=True).uncheck()
    page.get_by_label("n1", exact=True).check()
    page.get_by_role("button", name="Show the plan").click()
    page.get_by_text("Not possible").wait_for()
    assert not risk.is_checked()


async def test_a_risk_is_offered_only_for_the_plan_that_has_it():
    async with launch_cluster(2) as nodes:
        assert await in_browser(nodes.nodes[0].http, accept_a_risk) == []
