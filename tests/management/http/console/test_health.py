"""The console during outages, changes and lost replies, with each node on a host of its own."""

import re
import threading
import time

import pytest

from tests.management.http.console.kit import (
    PHONE,
    go_to,
    lose_replies,
    on_own_hosts,
    running_cluster,
    wait_until,
)

pytestmark = pytest.mark.browser


@pytest.fixture(scope="module")
def cluster():
    """Without a rebalancer, a ring change stays at its start."""
    options = ("--request-timeout=30s", "--no-rebalance")
    with running_cluster(4, options=options, binds=on_own_hosts(4)) as running:
        running.run(running.nodes.add, "n5")
        yield running


def ask(page, cluster, path):
    return page.request.get(f"http://{cluster['n1'].http}{path}").json()


def test_every_host_is_shown_through_the_one_that_serves_the_page(page, cluster):
    hosts = set()
    page.on("request", lambda request: hosts.add(request.url.split("/")[2]))
    page.goto(cluster.url("node/n4", node="n2"))
    page.get_by_role("row", name="--bind").get_by_text("127.0.0.14").wait_for()
    page.get_by_role("group", name="Replicator").wait_for()
    assert hosts == {cluster["n2"].http}


def test_a_short_pause_is_no_clock_alarm(page, cluster):
    def pause_n2(route):
        time.sleep(3)  # or the node would reuse its last overview
        cluster["n2"].pause()
        resuming = threading.Timer(1.5, cluster["n2"].resume)
        resuming.start()
        response = route.fetch()
        resuming.join()
        route.fulfill(response=response)

    page.goto(cluster.url())
    page.get_by_role("table", name="Members").wait_for()
    page.route("**/cluster/overview", pause_n2, times=1)
    before = page.inner_text("#fresh")
    wait_until(page, lambda: page.inner_text("#fresh") != before)
    assert "clock" not in " ".join(page.locator(".findings > li h2").all_text_contents()).lower()


def test_a_join_whose_reply_is_lost_shows_its_true_progress_and_a_refused_cancel(page, cluster):
    page.set_viewport_size(PHONE)
    page.goto(cluster.url("ring"))
    page.get_by_label("n5", exact=True).check()
    page.get_by_role("button", name="Show the plan").click()
    plan = page.get_by_text("Nothing has changed yet").inner_text()
    moves = re.search(r"(\d+) replicas move", plan)[1]
    lose_replies(page, "**/dist/commit")
    page.get_by_role("button", name="Begin this change").click()
    page.get_by_role("button", name="Begin", exact=True).click()
    page.get_by_text("may have taken effect").wait_for()
    page.get_by_text(f"0 of {moves} replicas have moved.").wait_for()

    page.get_by_role("button", name="Cancel this change").click()
    assert page.request.post(f"http://{cluster['n1'].http}/dist/cancel").ok
    page.get_by_role("button", name="Cancel the change").click()
    box = page.get_by_text("Refused: cancel: there is no ring change").bounding_box()
    assert 0 <= box["y"] < PHONE["height"] - box["height"]


def test_a_stop_whose_reply_is_lost_may_have_taken_effect(page, cluster):
    page.goto(cluster.url("node/n5"))
    lose_replies(page, "**/dist/drain")
    page.get_by_role("button", name="Stop n5").click()
    page.get_by_role("button", name="Stop it").click()
    page.get_by_text("may have taken effect").wait_for()
    assert cluster.run(cluster["n5"].wait) == 0


def test_recovering_owners_count_as_unavailable(page, cluster):
    for each in ("n3", "n4"):
        cluster.run(cluster[each].kill)
    n3 = cluster["n3"]
    n3.free_ports()
    cluster.run(n3.start, n3.ws, n3.http, [cluster["n1"].ws])
    page.goto(cluster.url())
    page.get_by_role("row", name=re.compile("^n3 recovering")).wait_for()
    go_to(page, "Ring")
    layout = ask(page, cluster, "/cluster/partitions")
    ids = [{layout["members"][at]["id"] for at in row} for row in layout["owners"]]
    lost = sum({"n3", "n4"} <= each for each in ids)
    assert ask(page, cluster, "/dist/status")["partitions_without_quorum"] == lost
    page.get_by_text(f"{lost} of 1,024 partitions: too few owners").wait_for()


def test_the_notice_of_a_stop_ends_with_the_restart(page):
    with running_cluster(2, binds=on_own_hosts(2)) as pair:
        page.goto(pair.url("node/n2"))
        page.get_by_role("button", name="Stop n2").click()
        page.get_by_role("button", name="Stop it").click()
        page.get_by_text("n2 is stopping.").wait_for()
        pair.run(pair["n2"].wait)
        pair.run(pair["n2"].restart)
        page.get_by_text("n2 is stopping.").wait_for(state="detached")
        page.locator(".page-head").get_by_text("ready", exact=True).wait_for()
