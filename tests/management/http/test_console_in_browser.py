"""The console in a real Chromium, in front of real nodes.

`in_browser` runs the checks of a function, and returns the faults that the browser has reported.

It runs by a command of its own, since it needs a browser:

    pytest -m browser tests/management/http
"""

import re
import sys

import pytest
import redis
import trio

from cluster.client import connect
from cluster.launch import launch_cluster
from tests.kit.browser import in_browser

pytestmark = pytest.mark.browser

EVIL = "<img src=x onerror=alert(1)>"
PASSED = re.compile(r"\d+ (other )?checks passed")
PHONE = {"width": 390, "height": 844}
CUT_OFF = """() => [...document.querySelectorAll("main :not(.for-readers)")]
    .filter((each) => each.getBoundingClientRect().right > innerWidth)
    .map((each) => each.textContent)"""
"""Texts that do not fit into the width of the window."""


async def read_often(cache, key):
    for _ in range(500):
        await cache.get(key)


def look_around(browser, data, cache):
    page = browser.page()
    page.get_by_text(PASSED).wait_for()
    members = page.get_by_role("table", name="Members")
    assert members.locator("tbody tr").count() == 3
    page.wait_for_function("() => document.querySelector('.curve').getAttribute('d').length > 20")
    page.locator("#summary").get_by_text("502 keys").wait_for()
    assert "3 of 3 nodes up" in page.title()
    curve, plot = (page.locator(each).first.bounding_box() for each in (".curve", ".plot svg"))
    assert curve["width"] > 0.95 * plot["width"], "the few samples so far fill the chart"
    assert re.match(r"\d\d:\d\d", page.locator(".axis span").first.inner_text())

    page.get_by_role("link", name="Keys").click()
    page.get_by_role("searchbox").fill("<img")
    page.keyboard.press("Enter")
    page.get_by_role("link", name=EVIL).click()
    page.get_by_label("Value").get_by_text("<b>bold</b>\\u202e").wait_for()
    assert page.locator("main img, main b").count() == 0, "keys and values stay text"

    trio.from_thread.run(read_often, cache, "hot")
    page.get_by_role("link", name="Requests").click()
    page.get_by_role("table", name="Hot keys").get_by_role("link", name="hot", exact=True).click()
    page.get_by_text("This key does not exist.").wait_for()
    page.go_back()
    page.get_by_role("table", name="Slow requests").get_by_role("link").first.click()
    why = re.compile(r"^This call (carried [\d.]+ MB and )?waited [\d.,]+ m?s for ")
    page.get_by_text(why).wait_for()
    page.locator(".sequence svg").get_by_text(re.compile(r"^\w+: ok after")).first.wait_for()

    page.get_by_role("link", name="Ring", exact=True).click()
    page.get_by_label("Change", exact=True).select_option("leave")
    page.get_by_label("n2", exact=True).check()
    page.get_by_role("button", name="Show the plan").click()
    page.get_by_text("“accept fewer replicas or too little memory”").wait_for()
    page.get_by_label("accept fewer replicas").check()
    page.get_by_role("button", name="Show the plan").click()
    page.get_by_text("Nothing has changed yet").wait_for()

    page.get_by_role("link", name="Overview", exact=True).click()
    page.get_by_role("link", name="n2", exact=True).click()
    page.get_by_role("row", name="--memory-max 256 MiB").wait_for()
    page.get_by_role("row", name=f"--data-dir {data}/n2").wait_for()
    page.locator("dt:text-is('Journal') + dd").get_by_text("MiB").wait_for()
    page.get_by_role("figure", name="Memory").get_by_text("of 256 MiB").wait_for()
    assert page.locator("main b").count() == 0, "options stay text"
    page.get_by_text("All actors and their mailboxes").click()
    page.get_by_role("table", name="Actors").get_by_text("replicator").wait_for()


def look_on_a_phone(browser):
    phone = browser.page(viewport=PHONE, is_mobile=True, color_scheme="dark")
    phone.get_by_text(PASSED).wait_for()
    assert phone.evaluate(CUT_OFF) == []
    phone.get_by_role("link", name="Keys").click()
    phone.get_by_role("searchbox").fill("long")
    phone.keyboard.press("Enter")
    phone.get_by_role("link", name="long").click()
    phone.get_by_label("Value").wait_for()
    assert phone.evaluate(CUT_OFF) == []


def look_at_the_load(browser):
    page = browser.page()
    members = page.get_by_role("table", name="Members")
    members.get_by_role("row", name=re.compile(r"^n2 ready 100 % .* \d+ % \d+ \d+ \w+$")).wait_for()
    assert page.get_by_role("row", name=re.compile(r"^n2 ")).count() == 1, "one table has the nodes"
    legend = page.get_by_role("list", name="Legend")
    legend.get_by_text("the memory limit").wait_for()
    events = page.get_by_role("table", name="Events")
    assert events.bounding_box()["y"] < legend.bounding_box()["y"]
    members.get_by_role("link", name="n2", exact=True).click()
    page.locator("dt:text-is('Resident memory') + dd").get_by_text("MiB of").wait_for()
    clients = {"node": "n1", "clients": [{"client": EVIL, "requests_per_s": 7}]}
    page.route("**/dist/busiest_clients*", lambda route: route.fulfill(json=clients))
    page.get_by_role("link", name="Requests").click()
    busiest = page.get_by_role("table", name="Busiest clients")
    busiest.get_by_role("row", name=f"{EVIL} 21 n1").wait_for()  # 7 at each of three nodes


def unfold_the_events(browser):
    def with_eight_events(route):
        body = route.fetch().json()
        events = [{"number": at, "wall_ms": at, "text": f"event {at}"} for at in range(8)]
        route.fulfill(json=body | {"events": events})

    page = browser.page(viewport={"width": 900, "height": 800})
    page.route("**/cluster/overview*", with_eight_events)
    button = page.get_by_role("button", name="Show 3 earlier events")
    button.wait_for()
    cells = page.get_by_role("table", name="Events").get_by_role("cell")
    assert cells.all_inner_texts() == [f"event {at}" for at in (7, 6, 5, 4, 3)]
    button.click()
    assert cells.count() == 8
    assert page.evaluate(CUT_OFF) == []
    page.unroute_all(behavior="wait")


def focused(page):
    return page.evaluate("document.activeElement.textContent")


def use_the_keyboard(browser):
    page = browser.page()
    page.get_by_role("link", name="n2", exact=True).press("Enter")
    page.get_by_role("heading", name="n2").wait_for()
    assert page.evaluate("document.activeElement.id") == "main", "the link that led here is gone"

    page.keyboard.press("Tab")
    facts = "document.querySelector('main dl').textContent"
    page.wait_for_function(f"before => {facts} !== before", arg=page.evaluate(facts))
    assert focused(page) == "← Overview", "new figures leave the focus where it is"

    page.keyboard.press("Tab")
    page.keyboard.press("Enter")
    page.get_by_role("dialog").get_by_text("Stop n2?").wait_for()
    assert focused(page) == "No"
    page.keyboard.press("Escape")
    page.get_by_role("dialog").wait_for(state="detached")
    assert focused(page) == "Stop n2 …"

    page.get_by_role("link", name="Skip to content").press("Enter")
    assert page.url.endswith("#/node/n2")
    assert page.evaluate("document.activeElement.id") == "main"


def stop_a_node(browser):
    page = browser.page()
    page.get_by_role("link", name="n3", exact=True).click()
    page.get_by_role("button", name="Stop n3").click()
    page.get_by_role("button", name="Stop it").click()
    page.get_by_text("n3 is stopping.").wait_for()
    page.get_by_role("link", name="Overview", exact=True).click()
    page.get_by_role("heading", name="Node n3 is down").wait_for()
    assert page.title().startswith("⚠ 2 of 3 nodes up · Node n3 is down")
    assert page.locator(".advice-step").first.inner_text().startswith("start n3 again")

    page.get_by_role("table", name="Events").get_by_text("n3 has left").wait_for()
    page.get_by_role("list", name="Legend").get_by_text("an event").wait_for()
    page.locator(".plot").first.scroll_into_view_if_needed()
    mark = page.locator(".plot .marks").first.bounding_box()
    page.mouse.move(mark["x"] + mark["width"] - 2, mark["y"] + 10)
    page.locator(".tip").get_by_text("n3 has left").wait_for()

    page.get_by_role("link", name="n3", exact=True).click()
    page.get_by_text("unknown: the node does not answer").first.wait_for()
    assert not page.get_by_role("button", name="Stop n3").is_visible()
    page.get_by_role("link", name="Requests", exact=True).click()
    page.get_by_role("region", name="Hot keys").get_by_text("No answer from n3.").wait_for()


def lose_the_connection(browser):
    page = browser.page()
    page.get_by_text(PASSED).wait_for()
    page.context.set_offline(True)
    page.get_by_role("alert").get_by_text("The figures below are from").wait_for()
    assert page.inner_text("#summary") == "No connection", "old figures are not shown as true"
    assert page.title().startswith("⚠ No connection")
    page.context.set_offline(False)
    page.locator("#summary").get_by_text("nodes up").wait_for()


async def test_a_cluster_at_work(tmp_path):
    data = tmp_path / "<b>data"
    options = ("--memory-max", "256MiB", "--data-dir", f"{data}/{{node}}")
    async with (
        launch_cluster(3, options=options) as nodes,
        connect(*nodes.addresses, direct=False) as cache,
    ):
        await cache.set(EVIL, "<b>bold</b>\u202e")
        await cache.set("long" * 250, "x" * 10_000)
        await cache.set_many({f"key-{number}": "x" * 20_000 for number in range(500)})
        address = nodes.nodes[0].http
        assert await in_browser(address, look_around, data, cache) == []
        assert await in_browser(address, look_on_a_phone) == []
        assert await in_browser(address, look_at_the_load) == []
        assert await in_browser(address, unfold_the_events) == []
        assert await in_browser(address, use_the_keyboard) == []
        assert await in_browser(address, lose_the_connection) == []
        assert await in_browser(address, stop_a_node) == []
        assert await nodes.nodes[2].wait() == 0


def change_the_ring(browser):
    page = browser.page()
    page.get_by_role("link", name="Ring", exact=True).click()
    page.get_by_role("button", name="Show the plan").click()
    page.get_by_text("Choose the nodes first.").wait_for()
    page.get_by_label("n4", exact=True).check()
    page.get_by_label("n5", exact=True).check()
    page.get_by_role("button", name="Show the plan").click()
    page.get_by_text("Nothing has changed yet").wait_for()
    page.get_by_role("button", name="Begin this change").click()
    question = page.get_by_role("dialog")
    question.get_by_text("Change the ring: n4 joins, n5 joins?").wait_for()
    page.keyboard.press("Enter")  # "No" has the focus
    question.wait_for(state="detached")
    page.get_by_text("3 nodes own the keys. Epoch 1.").wait_for()

    page.get_by_role("button", name="Begin this change").click()
    question.get_by_role("button", name="Begin").click()
    page.get_by_text("The change has begun.").wait_for()
    page.get_by_text("Ring change in progress: n4 joins, n5 joins").wait_for()
    page.get_by_role("button", name="Cancel this change").click()
    question.get_by_role("button", name="Cancel the change").click()
    page.get_by_text("Cancelled: the ring is as it was").wait_for()
    page.get_by_text("3 nodes own the keys.").wait_for()

    page.get_by_label("Change", exact=True).select_option("weights")
    page.get_by_label("Node", exact=True).select_option("n2")
    page.get_by_label("to", exact=True).fill("0.5")
    page.get_by_role("button", name="Show the plan").click()
    page.get_by_role("button", name="Begin this change").click()
    question.get_by_role("button", name="Begin").click()
    page.get_by_text("The change has begun.").wait_for()
    page.get_by_role("link", name="Overview", exact=True).click()
    page.get_by_role("link", name="n2", exact=True).click()
    page.locator("dt:text-is('Weight') + dd").get_by_text("0.5", exact=True).wait_for()


async def test_ring_changes_by_clicking():
    # Without --no-rebalance the change would be over before anybody could cancel it.
    async with launch_cluster(3, options=("--no-rebalance",)) as nodes:
        await nodes.add("n4")
        await nodes.add("n5")
        assert await in_browser(nodes.nodes[0].http, change_the_ring) == []


def sign_in(browser, token):
    page = browser.page()
    page.get_by_label("Token", exact=True).fill("wrong")
    page.keyboard.press("Enter")
    page.get_by_text("The node rejected this token").wait_for()
    page.get_by_label("Token", exact=True).fill(token)
    page.keyboard.press("Enter")
    page.get_by_text(PASSED).wait_for()
    kept = page.evaluate("[localStorage.length, document.cookie, sessionStorage.length]")
    assert kept == [0, "", 1], "the token stays in this tab"
    page.get_by_role("link", name="Keys").click()
    page.get_by_text("You may not see the keys").wait_for()


async def test_a_cluster_with_identities(tmp_path):
    file = tmp_path / "auth.toml"
    make = [sys.executable, "-m", "cluster", "token", "watch", "--scopes", "admin", "--file", file]
    token = (await trio.run_process(make, capture_stdout=True)).stdout.decode().strip()
    async with launch_cluster(1, options=("--auth-file", str(file))) as nodes:
        assert await in_browser(nodes.nodes[0].http, sign_in, token) == []


def see_a_queue(browser):
    page = browser.page()
    row = page.get_by_role("table", name="Queues").get_by_role("row").last
    row.get_by_text(f"{EVIL} in database ordered 0").wait_for()
    page.locator("#summary").get_by_text("1 key (0 in the cache, 1 in ordered databases").wait_for()
    assert re.fullmatch(r"list 2 \S+ 0 n1", " ".join(row.get_by_role("cell").all_inner_texts()))
    page.get_by_role("link", name="Requests", exact=True).click()
    page.get_by_role("table", name="Large keys").get_by_role("link", name=EVIL).click()
    page.get_by_text("second task").wait_for()


async def test_a_queue():
    options = ("--resp=127.0.0.1:0", "--request-timeout=30s")
    async with launch_cluster(1, options=options) as nodes:
        (node,) = nodes.nodes
        with redis.from_url(f"redis://{node.resp}/16", socket_timeout=60) as client:
            client.rpush(EVIL, "first task", "second task")
        assert await in_browser(node.http, see_a_queue) == []
