"""Chromium draws each page of the console. `tests/management/http` has the long tests."""

import pytest

from cluster.client import connect
from cluster.launch import launch_cluster
from tests.kit.browser import find_chromium, in_browser

pytestmark = pytest.mark.browser


def visit_each_page(browser):
    page = browser.page()
    page.locator("#summary").get_by_text("2 keys").wait_for()
    page.get_by_role("group", name="Hint queue").get_by_text("0 hints").wait_for()
    page.get_by_role("table", name="Members").get_by_role("link", name="n1", exact=True).click()
    page.get_by_text("All actors and their mailboxes").click()
    page.get_by_role("table", name="Actors").get_by_text("replicator").wait_for()

    page.get_by_role("link", name="Keys").click()
    page.get_by_role("link", name="cart").click()
    page.get_by_label("Value").get_by_text("green tea").wait_for()

    page.get_by_role("link", name="Requests").click()
    page.get_by_role("table", name="Large keys").get_by_role("link", name="photo").wait_for()
    page.goto(f"{browser.url}#/request/abc/Y2FydA==")
    page.get_by_text("The trace of this request is no longer in memory.").wait_for()
    assert page.locator(".sequence svg").count() == 0, "no other call stands in for it"

    page.get_by_role("link", name="Ring", exact=True).click()
    assert page.locator("path[data-node=n1]").first.bounding_box()["width"] > 100

    page.get_by_role("link", name="Overview", exact=True).click()
    page.wait_for_function("() => document.querySelector('.curve')?.getBBox().width > 100")


async def test_each_page_shows_what_the_node_has():
    find_chromium()
    async with launch_cluster(1) as nodes, connect(*nodes.addresses, timeout=60) as cache:
        await cache.set_many({"cart": "green tea", "photo": bytes(200_000)})
        assert await in_browser(nodes.nodes[0].http, visit_each_page) == []
