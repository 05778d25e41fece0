"""An operator's tasks from start to end: with TLS, zones, failing disks, or only a keyboard."""

import re
import resource
import sys

import pytest

from tests.kit.certificates import local_files
from tests.management.http.console.kit import REDIS_PORTS, go_to, running_cluster, tab_to

pytestmark = pytest.mark.browser


def test_the_console_reads_changes_and_stops_over_tls(browser):
    files = local_files()
    options = ("--tls-cert", files.cert, "--tls-key", files.key, "--tls-ca", files.ca)
    with running_cluster(2, options=(*options, "--request-timeout=30s")) as cluster:
        page = browser.page(ignore_https_errors=True)  # the browser does not know the test's CA
        here, there = (f"https://{cluster[each].http}/" for each in ("n1", "n2"))
        assert page.request.put(f"{here}v1/cache/cart", data="tea").ok
        page.goto(f"{here}#/keys")
        page.get_by_title("cart").click()
        page.get_by_role("button", name="Edit").click()
        page.get_by_role("textbox").fill("coffee")
        page.get_by_role("button", name="Save").click()
        page.get_by_text("Saved.", exact=True).wait_for()
        assert page.request.get(f"{there}v1/cache/cart").text() == "coffee"

        page.goto(f"{here}#/node/n2")
        page.get_by_role("row", name="--tls-cert").get_by_text(files.cert).wait_for()
        page.goto(f"{here}#/node/n1")
        page.get_by_role("button", name="Stop n1").click()
        page.get_by_role("button", name="Stop it").click()
        page.get_by_role("alert").get_by_role("link", name=there).click()
        page.get_by_text("seen from n2").wait_for()
        page.close()
    assert browser.faults == []


def test_a_key_has_an_owner_in_each_zone_and_outlasts_one_of_them(page):
    zones = [("--zone", zone) for zone in ("east", "west", "north", "north")]
    with running_cluster(4, own_options=zones) as cluster:
        page.goto(cluster.url("ring"))
        page.get_by_text("4 nodes own the keys, in 3 zones.").wait_for()
        page.get_by_label("Find the owners of a key").fill("cart")
        owners = page.locator(".owners")
        owners.get_by_text("available", exact=True).wait_for()
        assert sorted(re.findall("east|west|north", owners.inner_text())) == [
            "east",
            "north",
            "west",
        ]
        for each in ("n3", "n4"):
            cluster.run(cluster[each].kill)
        page.get_by_text("1,024 of 1,024 partitions: a majority").wait_for()
        owners.get_by_text("available, but an owner is missing").wait_for()
        owners.get_by_text("north, no answer").wait_for()
        page.goto("about:blank")


def test_a_dead_node_is_replaced(page):
    with running_cluster(3, options=REDIS_PORTS) as cluster:
        with cluster.redis() as cache, cluster.redis(ordered=True) as ordered:
            cache.mset({f"key{at}": at for at in range(100)})
            ordered.rpush("jobs", "job")
        cluster.run(cluster.nodes.add, "n4")
        cluster.run(cluster["n3"].kill)
        page.goto(cluster.url())
        page.get_by_role("row", name="n3 dead").wait_for()
        page.get_by_role("row", name="n4 ready, owns nothing").wait_for()
        page.get_by_role("link", name="View or change the ring").first.click()
        page.get_by_label("Change", exact=True).select_option("replace")
        page.get_by_label("Node", exact=True).select_option("n3")
        page.get_by_label("by", exact=True).select_option("n4")
        page.get_by_role("button", name="Show the plan").click()
        page.get_by_role("button", name="Begin this change").click()
        page.get_by_role("button", name="Begin", exact=True).click()
        page.get_by_text("Ring change finished: n4 joins, n3 is removed").wait_for()
        databases = page.get_by_role("table", name="Ordered databases")
        databases.get_by_text(re.compile(r"n4 \((in sync|up to date)\)")).wait_for()
        go_to(page, "Overview")
        page.get_by_text("Ring change finished").wait_for()
        page.get_by_role("row", name=re.compile("^n4 ready 100 % 100 ")).wait_for()
        page.goto("about:blank")


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux can limit a running process")
def test_a_failing_disk_is_shown_until_it_works_again(page, tmp_path):
    options = (*REDIS_PORTS, "--data-dir", f"{tmp_path}/{{node}}")
    with running_cluster(3, options=options) as cluster, cluster.redis() as cache:
        page.goto(cluster.url())
        page.locator("#summary").get_by_text("saved to disk").wait_for()
        limits = resource.prlimit(cluster["n2"].pid, resource.RLIMIT_FSIZE)
        resource.prlimit(cluster["n2"].pid, resource.RLIMIT_FSIZE, (1, limits[1]))
        cache.set("cart", "tea")
        page.locator("#summary").get_by_text("2 of 3 save to disk").wait_for()
        page.get_by_role("row", name="n2").get_by_text("failing").wait_for()
        page.locator(".findings > li", has_text="disk").get_by_text("View n2").first.click()
        page.locator(".facts").get_by_text(re.compile("failing: .*too large")).wait_for()
        resource.prlimit(cluster["n2"].pid, resource.RLIMIT_FSIZE, limits)
        page.locator(".facts").get_by_text("working").wait_for()
        page.goto("about:blank")


def test_a_keyboard_is_enough(page):
    def press(role, name, **options):
        tab_to(page, page.get_by_role(role, name=name, **options))
        page.keyboard.press("Enter")

    with running_cluster(2, options=REDIS_PORTS) as cluster, cluster.redis() as cache:
        cache.set("cart", "tea")
        cache.rpush("jobs", *range(2500))
        page.goto(cluster.url())
        press("link", "Keys", exact=True)
        press("link", "cart")
        press("button", "Edit")
        page.keyboard.type("!")
        press("button", "Save")
        page.get_by_text("Saved.", exact=True).wait_for()
        assert cache.get("cart") in (b"tea!", b"!tea")
        press("link", "jobs")
        press("button", "Next")
        page.get_by_text("to 1,999").wait_for()
        page.keyboard.press("Enter")  # the focus has stayed
        page.get_by_text("to 2,499").wait_for()

        press("link", "Ring", exact=True)
        tab_to(page, page.get_by_label("to", exact=True))
        page.keyboard.type("2\n")
        press("button", "Begin this change")
        press("button", "Begin", exact=True)
        page.get_by_text("Ring change finished: n1 gets weight 2").wait_for()

        press("link", "n2", exact=True)
        press("button", "Stop n2")
        page.keyboard.press("Escape")
        page.keyboard.press("Enter")  # the focus has returned to the button
        press("button", "Stop it")
        assert cluster.run(cluster["n2"].wait) == 0
        page.get_by_text("n2 has stopped.").wait_for()
        page.goto("about:blank")
