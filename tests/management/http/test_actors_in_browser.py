"""The actor diagram and the grouped views of the console, in Chromium with real nodes."""

import re
import socket

import pytest
import trio

from cluster.client import connect
from cluster.launch import launch_cluster
from cluster.management.control.overview import findings_of
from cluster.net.addresses import parse_address
from tests.kit.browser import in_browser
from tests.management.diagnosis.test_causes import CPU, busy_machine

pytestmark = pytest.mark.browser

LAPTOP = {"width": 1280, "height": 720}
HINTS = """[...document.querySelectorAll(".members td[data-label=Hints]")]
    .map((cell) => [cell.parentElement.firstChild.textContent, Number(cell.textContent) || 0])"""
ALL_HINTED = f"() => {HINTS}.reduce((sum, [, count]) => sum + count, 0) >= 300"
# Each update replaces the chart, so it has to be found and measured in one step.
CHART_HEIGHT = 'document.querySelector(".backlog path").getBoundingClientRect().height'


def watch_hints(browser, peer, cache):
    page = browser.page(viewport=LAPTOP)
    rate = page.get_by_role("group", name="Replicator").locator("dd").first
    rate.get_by_text(re.compile("[1-9]")).wait_for()
    assert page.locator(".box dd:last-child").all_inner_texts() == ["0"] * 6
    hints = page.get_by_role("group", name="Hint queue")
    hints.get_by_text("0 hints", exact=True).wait_for()

    trio.from_thread.run(peer.kill)
    trio.from_thread.run(cache.set_many, {f"key-{number}": number for number in range(300)})
    page.wait_for_function(ALL_HINTED)
    node, count = max(page.evaluate(HINTS), key=lambda each: each[1])
    page.get_by_label("Node of the diagram").select_option(node)
    hints.get_by_text(f"{count} hints for n3").wait_for()
    assert page.evaluate(CHART_HEIGHT) > 40
    trio.from_thread.run(peer.restart)
    hints.get_by_text(f"0 hints down from {count}").wait_for()

    page.get_by_label("Node of the diagram").select_option("n2")
    page.get_by_role("heading", name="Anti-entropy (disabled)").wait_for()


def see_one_cause(browser):
    asked = busy_machine(ordered_unprotected_pops_total=1, repair_gap_seconds=9999)
    findings = findings_of(asked)
    [cause] = [each for each in findings if each["check"] == CPU]
    page = browser.page(viewport=LAPTOP)
    body = page.request.get(f"{browser.url}cluster/overview").json()
    body |= {"findings": findings, "interval_s": 0.2}
    page.route("**/cluster/overview", lambda route: route.fulfill(json=body))
    page.reload()
    page.locator("#summary").get_by_text("1 problem, 2 warnings").wait_for()
    first = page.locator(".findings > li").first
    assert first.locator("h2").inner_text().startswith(cause["headline"])
    members = page.get_by_role("table", name="Members").bounding_box()
    assert members["y"] + members["height"] < LAPTOP["height"]
    assert first.locator("h3:visible").count() == 0
    first.locator(".consequences summary").click()
    cause["seen"] = "new evidence"
    first.get_by_text("new evidence").wait_for()
    assert first.locator("h3:visible").count() == 6, "an update leaves the card open"
    first.get_by_role("link", name="View client activity").first.click()
    page.get_by_role("table", name="Slow requests").wait_for()


def see_lock_waits(browser):
    page = browser.page()
    page.get_by_role("link", name="Requests", exact=True).click()
    table = page.get_by_role("table", name="Slow requests")
    locks = table.get_by_role("row", name=re.compile("^lock "))
    locks.first.wait_for()
    assert locks.count() == 1 < table.locator("tbody tr").count(), "other requests are listed too"
    more = int(locks.get_by_role("button").inner_text().split()[0])
    locks.get_by_role("button").click()
    assert 3 <= locks.count() == 1 + more <= 9


async def hold_lock(cache):
    async with cache.lock("report", timeout=60):
        await trio.sleep(0.03)


async def test_actors_causes_and_lock_waits():
    async with (
        launch_cluster(3, own_options=[(), ("--no-anti-entropy",), ()]) as nodes,
        connect(nodes.addresses[0], direct=False, timeout=30) as cache,
    ):
        address = nodes.nodes[0].http
        assert await in_browser(address, watch_hints, nodes.node("n3"), cache) == []
        async with trio.open_nursery() as nursery:
            for _ in range(30):
                nursery.start_soon(hold_lock, cache)
        assert await in_browser(address, see_one_cause) == []
        assert await in_browser(address, see_lock_waits) == []


def see_unhealthy_actors(browser, folder):
    page = browser.page(viewport={"width": 1280, "height": 1000})

    def inject(action, actor):
        order = {"action": action, "actor": actor}
        assert page.request.post(f"{browser.url}dist/faults", data=order).ok

    inject("crash", "rebalancer")
    page.get_by_role("group", name="Rebalancer").get_by_text("InjectedCrash").wait_for()
    for actor in ("hint_queue", "history", "ring_keeper", "peers", "replicator"):
        inject("freeze", actor)
        page.get_by_text(f"{actor} is stuck").first.wait_for()
        assert page.request.get(f"{browser.url}dist/report?partial=1").json()["unanswered"] == [
            actor
        ]
        page.screenshot(path=folder / f"{actor}.png")
        if actor != "replicator":
            inject("thaw", actor)
    page.get_by_role("table", name="Members").get_by_role("link", name="n1", exact=True).click()
    page.get_by_role("heading", name="n1", exact=True).wait_for()
    page.get_by_role("heading", name="Replicator (stuck)").wait_for()
    page.screenshot(path=folder / "node.png")
    inject("thaw", "replicator")


async def test_the_console_names_unhealthy_actors_of_its_own_node(tmp_path):
    async with launch_cluster(3, own_options=[("--chaos",), (), ()]) as nodes:
        assert await in_browser(nodes.nodes[0].http, see_unhealthy_actors, tmp_path) == []


def follow_a_stuck_actor(browser, peer, folder):
    page = browser.page(viewport={"width": 1280, "height": 1000})
    choice = page.get_by_label("Node of the diagram")
    dots = page.get_by_role("table", name="Members").locator(".dot")
    page.get_by_role("group", name="Replicator").wait_for()
    assert choice.input_value() == "n1"

    order = {"action": "freeze", "actor": "ordered"}
    assert page.request.post(f"http://{peer.http}/dist/faults", data=order).ok
    with socket.create_connection(parse_address(peer.resp_ordered)) as application:
        application.sendall(b"GET cart\r\n")  # an actor without messages is not stuck
        page.get_by_role("heading", name="ordered (stuck)").wait_for()
    assert choice.input_value() == "n3"
    assert dots.evaluate_all("(all) => all.map((x) => x.matches('.bad'))") == [True, False, False]
    assert dots.first.inner_text() == "ordered stuck"
    page.screenshot(path=folder / "stuck.png")

    choice.select_option("n2")
    with page.expect_response("**/cluster/overview"):
        pass
    page.get_by_role("group", name="Replicator").wait_for()
    assert choice.input_value() == "n2", "the user's choice wins"
    assert page.request.post(f"http://{peer.http}/dist/faults", data=order | {"action": "thaw"}).ok


async def test_the_dot_and_the_diagram_lead_to_a_stuck_actor_of_another_node(tmp_path):
    options = ("--chaos", "--resp-ordered", "127.0.0.1:0")
    async with launch_cluster(3, options=options) as nodes:
        n1, _, n3 = nodes.nodes
        assert await in_browser(n1.http, follow_a_stuck_actor, n3, tmp_path) == []
