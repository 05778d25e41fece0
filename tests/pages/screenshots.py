"""Retakes the manual's screenshots of the console: `python -m tests.pages.screenshots`."""

import itertools
import re
import tempfile
from pathlib import Path

import trio

from cluster.client import connect
from cluster.launch import launch_cluster
from tests.kit.browser import in_browser

IMAGES = Path(__file__).parents[2] / "docs" / "images"


def photograph(browser, peer):
    page = browser.page(viewport={"width": 1200, "height": 1000})
    page.wait_for_timeout(15_000)
    page.get_by_role("link", name="Requests", exact=True).click()
    page.get_by_role("link", name=re.compile("^set$")).first.click()
    page.locator(".sequence svg").screenshot(path=IMAGES / "console-request.png")
    page.get_by_role("link", name="Overview", exact=True).click()
    trio.from_thread.run(peer.kill)
    page.wait_for_timeout(35_000)
    box = page.get_by_role("region", name="Actor diagram").bounding_box()
    clip = {"x": 0, "y": 0, "width": 1200, "height": box["y"] + box["height"] + 14}
    page.screenshot(path=IMAGES / "console.png", clip=clip, full_page=True)


async def send_requests(cache):
    for number in itertools.count():
        await cache.set(f"session:{number}", "x" * 1000)
        await cache.get(f"session:{number // 2}")
        await trio.sleep(0.05)


async def main(data):
    options = ("--memory-max", "32MiB", "--data-dir", f"{data}/{{node}}")
    async with (
        launch_cluster(3, options=options) as nodes,
        connect(*nodes.addresses, direct=False, timeout=30) as cache,
        trio.open_nursery() as nursery,
    ):
        nursery.start_soon(send_requests, cache)
        assert await in_browser(nodes.nodes[0].http, photograph, nodes.node("n3")) == []
        nursery.cancel_scope.cancel()


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        trio.run(main, folder)
