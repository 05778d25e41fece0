"""What Chromium draws of the report of a run."""

import colorsys
import re
import subprocess
import sys

import attrs
import pytest

from chaos.__main__ import main
from chaos.history.result import RunEvent
from chaos.report.page import render
from tests.chaos.report.sample import sample_run
from tests.kit.browser import open_browser

pytestmark = pytest.mark.browser

EVIL = "<img src=x onerror=alert(1)>"
SCENARIO = f"""
from contextlib import suppress

import trio

from cluster.errors import ClusterError

NODES = 1

async def sell(world, cache, after_s):
    await world.sleep(after_s)
    left = await cache.get("stock")
    await world.sleep(0.5)
    await cache.set("stock", left - 1)

async def scenario(world):
    async with world.cache() as one, world.cache() as other:
        await one.set_many({{"{EVIL}": 1, "stock": 10, "text": "a"}})
        world.delay("n*", "c*", 20, 40)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(sell, world, one, 0.1)
            nursery.start_soon(sell, world, other, 0.3)
    async with world.client() as client:
        await client.set("cart", client.new_value())
    async with world.cache() as cache:
        with suppress(ClusterError):
            await cache.incr("text")
    for node in await world.power_cut():
        await world.restart(node)
    await world.sleep(3)
    async with world.client() as client:
        await client.get("cart")
"""
"""The application of c1 and c2 loses an update. Then the cluster loses the write of c3."""

BARS = """() => {
    const middle = (each) => each.getBBox().y + each.getBBox().height / 2;
    const names = [...document.querySelectorAll(".big text.name")];
    const rowOf = (bar) => names.find((name) => Math.abs(middle(name) - middle(bar)) < 10);
    return [...document.querySelectorAll(".big .operation")]
        .filter((bar) => bar.getBBox().width > 2 && getComputedStyle(bar).fill !== "none")
        .sort((one, other) => one.getBBox().x - other.getBBox().x)
        .map((bar) => `${rowOf(bar).lastChild.textContent} ${bar.classList[1]}`);
}"""
"""The filled bars of the timeline from left to right, each with the name that stands beside it."""


@pytest.fixture(scope="module")
def browser(tmp_path_factory):
    folder = tmp_path_factory.mktemp("report")
    (folder / "shop.py").write_text(SCENARIO)
    report = folder / "report.html"
    line = ["run", folder / "shop.py", "--trace", folder / "traces", "--report", report]
    assert main([*map(str, line)]) == 1, "the run has a violation"
    with open_browser(report.as_uri()) as opened:
        yield opened


@pytest.fixture
def page(browser):
    page = browser.page()
    page.get_by_role("button", name="the whole run").click()
    yield page
    assert browser.faults == []
    assert page.locator("#errors").is_hidden()
    page.close()


def bars_with(page, label, value):
    """Make a choice above the timeline, and return the bars of its next drawing."""
    page.locator(f"#timeline label:text-is('{label}') select").select_option(value)
    page.evaluate("() => new Promise(requestAnimationFrame)")
    return page.evaluate(BARS)


def test_a_violation_is_drawn_with_its_operations_faults_and_messages(page):
    assert page.inner_text("#summary .verdict") == "VIOLATED"
    assert bars_with(page, "key", "cart") == ["c3 set", "c5 get"]
    assert page.locator(".big .accused").count() == 2
    for part in (".big .fault", ".big .state.up", ".activity-ok", "#violations .operation"):
        assert page.locator(part).first.is_visible(), part
    for part in ("#messages svg text", "#calls summary", "#members td", "#counters td"):
        assert page.locator(part).first.is_visible(), part
    page.locator(".big .operation.set").click(force=True)
    page.locator("#details").get_by_text("set c3-1").wait_for()
    assert bars_with(page, "rows", "key") == ["cart set", "cart get"]


def test_a_power_cut_and_its_crashes_are_on_the_timeline_from_the_start(page):
    assert page.locator(".big rect.fault").count() == 4, "with the delay and the restart"
    page.reload()  # it opens at the violation, which is later
    names = " | ".join(page.locator(".big .span-name").all_text_contents())
    assert "power cut of all nodes" in names
    assert "crash n1" in names


def test_a_refused_write_has_failed(page):
    bars_with(page, "key", "text")
    assert page.locator(".big .operation.failed").count() == 1
    assert page.locator(".big .operation.unknown").count() == 0


def test_a_refused_write_has_its_two_frames(page):
    bars_with(page, "key", "text")
    page.locator(".big .operation.failed").click(force=True)
    page.get_by_role("button", name="show the messages of this chain").click()
    assert page.locator("#sequence .frame-name").all_text_contents() == ["Atomic", "Refused"]


RACE = """
import time

from cluster.client.blocking import connect

def like():
    with connect("cache:7946") as cache:
        likes = cache.get("likes", 0)
        time.sleep(0.1)
        cache.set("likes", likes + 1)

async def scenario(world):
    await world.run_workers(like, count=2)
    async with world.cache() as cache:
        assert await cache.get("likes") == 2
"""


@pytest.fixture(scope="module")
def failed_assertion(tmp_path_factory):
    """The report of a lost update, and the output in the terminal."""
    folder = tmp_path_factory.mktemp("race")
    (folder / "race.py").write_text(RACE)
    line = [sys.executable, "-m", "chaos", "run", "race.py", "--report", "race.html"]
    done = subprocess.run(
        [*line, "--trace", "traces"], cwd=folder, capture_output=True, text=True, check=False
    )
    return folder / "race.html", done.stdout


def test_a_failed_assertion_has_the_conflicting_calls_of_the_terminal(page, failed_assertion):
    report, output = failed_assertion
    page.goto(report.as_uri())
    lines = page.locator("#findings pre", has_text="conflicting calls").inner_text().splitlines()
    assert sum("set 'likes' = 1" in line for line in lines) == 2
    assert all(line in output for line in lines)


COLOURS = """() => Object.fromEntries([
    ...document.querySelectorAll(".legend .operation, .big .fault, .big .flag")
].map((each) => {
    const { fill, stroke } = getComputedStyle(each);
    return [each.getAttribute("class"), stroke === "none" ? fill : stroke];
}))"""


def hue_of(colour):
    return 360 * colorsys.rgb_to_hsv(*map(int, re.findall(r"\d+", colour)))[0]


@pytest.mark.parametrize("scheme", ["light", "dark"])
def test_failures_are_red_and_successes_look_like_neither_failures_nor_faults(page, scheme):
    page.emulate_media(color_scheme=scheme)
    colours = page.evaluate(COLOURS)
    assert colours["operation set failed"] == colours["operation set unknown"] == colours["flag"]
    for success in ("operation set ok", "operation get ok"):
        for alarm in ("fault", "flag"):
            assert 60 < abs(hue_of(colours[success]) - hue_of(colours[alarm])) < 300


def test_a_lost_update_of_the_application_can_be_seen(page):
    """Both clients read before either writes. Also, a key that looks like HTML is shown as text."""
    order = ["c1 get", "c2 get", "c1 set", "c2 set"]
    assert bars_with(page, "key", "stock") == order
    rows = page.locator("#in-order tbody tr").all_inner_texts()
    assert [" ".join(row.split("\t")[2:4]) for row in rows] == order
    assert "8 operations" in page.inner_text("#summary")

    assert bars_with(page, "key", EVIL) == ["c1 set"]
    assert f"set_many of 3 keys\t{EVIL}" in page.inner_text("#in-order")
    assert page.locator("img").count() == 0


@pytest.mark.parametrize("width", [400, 1200])
def test_the_timeline_comes_first_and_all_fits_into_the_window(page, width):
    page.set_viewport_size({"width": width, "height": 800})
    page.wait_for_function("() => document.querySelector('.big').clientWidth < innerWidth")
    assert page.evaluate("document.querySelector('#timeline').offsetTop") < 450
    assert page.evaluate("document.documentElement.scrollWidth") == width
    assert page.locator(".cause > summary").first.bounding_box()["width"] > 0.75 * width


def test_whole_numbers_have_no_decimals_and_one_node_is_named_in_the_singular(page):
    assert not [text for text in page.locator("td.number").all_inner_texts() if ".00" in text]
    assert page.locator("#summary").get_by_text("1 node", exact=True).is_visible()


def test_every_event_is_drawn_whatever_its_kind_and_however_many_coincide(page, tmp_path):
    kinds = ["node", "fault", "a kind of tomorrow"] * 20
    events = tuple(RunEvent(at_s=1.0, kind=kind, text=kind) for kind in kinds)
    run = attrs.evolve(sample_run(10, violated=False), events=events)
    (tmp_path / "report.html").write_text(render(run), encoding="utf-8")
    page.goto((tmp_path / "report.html").as_uri())
    assert page.locator(".big rect.fault").count() == len(events)


LOST_COMMITS = """
OPTIONS = {"resp": "0.0.0.0:6379", "memory_only": True}

async def scenario(world):
    async with world.transactions(rate=15, clients=3):
        await world.sleep(2)
        for node in await world.power_cut():
            await world.restart(node)
        await world.sleep(4)
    world.check_all()
"""


def test_transactions_are_drawn_and_a_violation_shows_those_that_it_cites(page, tmp_path):
    (tmp_path / "lost.py").write_text(LOST_COMMITS)
    line = ["run", tmp_path / "lost.py", "--trace", tmp_path, "--report", tmp_path / "lost.html"]
    assert main([*map(str, line)]) == 1
    page.goto((tmp_path / "lost.html").as_uri())
    summary = page.inner_text("#summary")
    assert re.search(r"[1-9]\d+ transactions", summary)
    assert "operation" not in summary

    card = page.locator("#violation-1")
    cited = set(re.findall(r"T\d+", card.locator("> p").first.inner_text()))
    rows = [row.split("\t") for row in card.locator("tbody tr").all_inner_texts()]
    assert cited
    assert cited <= {row[3].partition(":")[0] for row in rows}
    page.locator(".big .accused").first.wait_for()

    # A transaction is found by each of its keys.
    *_, key = rows[0][4].split(", ")
    for label, value in (("key", key), ("rows", "key")):
        page.locator(f"#timeline label:text-is('{label}') select").select_option(value)
    page.evaluate("() => new Promise(requestAnimationFrame)")
    assert rows[0][3] in page.locator("#in-order").text_content()
    names = page.locator(".big text.name title").all_text_contents()
    assert [each for each in names if ":" in each] == [key]
