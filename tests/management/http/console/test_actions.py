"""An action applies to what the user has seen, and its messages last only while they are true."""

import pytest

from tests.management.http.console.kit import go_to, post, running_cluster

pytestmark = pytest.mark.browser


@pytest.fixture(scope="module")
def cluster():
    """Without a rebalancer, a ring change stays at its start."""
    options = ("--request-timeout=30s", "--no-rebalance", "--chaos")
    with running_cluster(3, options=options) as running:
        running.run(running.nodes.add, "n4")
        yield running


def test_an_injected_fault_is_shown_on_every_page_until_it_ends(page, cluster):
    page.goto(cluster.url())
    fault = {"action": "add", "id": "drill", "kind": "cut", "sources": "n2", "targets": "n3"}
    post(page, cluster, "/dist/faults", fault | {"text": "cut n2 -> n3", "for_s": 600}, "n2")
    banner = page.get_by_role("region", name="Injected faults")
    banner.get_by_text("cut n2 -> n3 (10 min left)").wait_for()
    go_to(page, "Keys")
    assert "Drill: 1 injected fault" in banner.inner_text()
    assert page.title().startswith("Drill")
    post(page, cluster, "/dist/faults", {"action": "clear"}, "n2")
    banner.wait_for(state="hidden")


def test_going_back_closes_the_question(page, cluster):
    page.goto(cluster.url())
    page.get_by_role("table", name="Members").get_by_role("link", name="n2").click()
    orders = []
    page.on("request", lambda request: request.method == "POST" and orders.append(request.url))
    page.get_by_role("button", name="Stop n2").click()
    page.go_back()
    page.get_by_role("dialog").wait_for(state="detached")
    page.get_by_role("table", name="Members").wait_for()
    assert orders == []


def test_a_typed_weight_and_its_plan_agree_while_another_node_starts(page, cluster):
    page.goto(cluster.url("ring"))
    page.get_by_label("Change", exact=True).select_option("weights")
    weight = page.get_by_label("to", exact=True)
    weight.fill("2")
    page.keyboard.press("Enter")
    page.get_by_text("n1 gets weight 2").wait_for()
    cluster.run(cluster.nodes.add, "n6")
    page.get_by_role("table", name="Nodes").get_by_role("link", name="n6").wait_for()
    page.get_by_text("n1 gets weight 2").wait_for()
    assert weight.input_value() == "2"
    weight.press("5")
    assert not page.get_by_role("button", name="Begin this change").is_visible()


def test_a_cancellation_spares_a_change_that_has_begun_meanwhile(page, cluster):
    post(page, cluster, "/dist/commit", {"join": ["n4"]})
    page.goto(cluster.url("ring"))
    page.get_by_role("button", name="Cancel this change").click()
    page.get_by_role("dialog", name="n4 joins").wait_for()
    post(page, cluster, "/dist/cancel", {})
    post(page, cluster, "/dist/commit", {"join": ["n4"], "weights": {"n2": 3}})
    page.get_by_text("Ring change in progress: n4 joins, n2 gets weight 3").wait_for()
    page.get_by_role("button", name="Cancel the change").click()
    page.get_by_text("Refused: the change of epoch").wait_for()
    page.get_by_role("button", name="Cancel this change").click()
    page.get_by_role("button", name="Cancel the change").click()
    page.get_by_text("Ring change cancelled: n4 joins, n2 gets weight 3").wait_for()
    page.get_by_text("because an operator asked for it").wait_for()


def test_the_messages_about_a_change_end_with_it(page, cluster):
    post(page, cluster, "/dist/commit", {"join": ["n4"]})
    page.goto(cluster.url("ring"))
    page.get_by_role("button", name="Cancel this change").click()
    page.get_by_role("button", name="Cancel the change").click()
    page.get_by_text("Ring change cancelled: n4 joins").wait_for()
    assert page.inner_text(".outcome").startswith("Cancelled: the ring is as it was")
    post(page, cluster, "/dist/commit", {"weights": {"n2": 2}})  # no replica has to move
    page.get_by_text("Ring change finished: n2 gets weight 2").wait_for()
    assert page.text_content(".outcome") == ""


def test_a_plan_ends_when_another_operator_begins_a_change(page, cluster):
    page.goto(cluster.url("ring"))
    page.get_by_label("n4", exact=True).check()
    page.get_by_role("button", name="Show the plan").click()
    page.get_by_text("Nothing has changed yet").wait_for()
    post(page, cluster, "/dist/commit", {"join": ["n4"]})
    page.get_by_text("Ring change in progress").wait_for()
    text = page.inner_text(".ring-form")
    post(page, cluster, "/dist/cancel", {})
    assert "Nothing has changed yet" not in text


def test_a_join_that_is_cancelled_says_why_at_every_node(page, cluster):
    joining = cluster.run(cluster.nodes.add, "n5")
    page.goto(cluster.url(node="n2"))
    page.get_by_role("row", name="n5 ready, owns nothing").wait_for()
    post(page, cluster, "/dist/commit", {"join": ["n5"]})
    cluster.run(joining.kill)
    page.get_by_text("Ring change cancelled: n5 joins").wait_for()
    page.get_by_text("because n5 could not be reached for 10 s").wait_for()
    assert "ring change cancelled" in page.inner_text("#summary")


def test_the_refusal_of_a_lookup_ends_with_its_cause(page, cluster):
    page.route("**/cluster/ring?*", lambda route: route.abort())
    page.goto(cluster.url("ring"))
    page.get_by_label("Find the owners of a key").fill("key")
    page.locator(".owners").get_by_text("This node does not answer.").wait_for()
    page.unroute("**/cluster/ring?*")
    page.locator(".owners").get_by_text("Partition").wait_for()


def test_the_refusal_of_a_stop_ends_with_its_cause(page):
    with running_cluster(3) as cluster:
        page.goto(cluster.url("node/n2"))
        page.locator(".facts").get_by_text("yes", exact=True).wait_for()
        page.get_by_role("button", name="Stop n2").click()
        cluster.run(cluster["n3"].kill)
        page.locator(".facts").get_by_text("no: ").wait_for()
        page.get_by_role("button", name="Stop it", exact=True).click()
        refusal = page.get_by_text("n2 keeps running")
        refusal.wait_for()
        cluster.run(cluster["n3"].restart)
        refusal.wait_for(state="detached")
        assert cluster["n2"].running
        page.goto("about:blank")


def test_stopping_the_node_of_the_console_leads_to_another_console(page, cluster):
    other = f"http://{cluster['n2'].http}/"
    page.goto(cluster.url("node/n1"))
    page.get_by_role("button", name="Stop n1").click()
    dialog = page.get_by_role("dialog")
    assert "It serves this console" in dialog.inner_text()
    assert dialog.get_by_role("link", name=other).is_visible()
    page.get_by_role("button", name="Stop it").click()
    page.get_by_text("n1 has stopped.").wait_for()
    page.locator(".page-head").get_by_text("stopped", exact=True).wait_for()
    page.get_by_role("alert").get_by_role("link", name=other).click()
    page.get_by_text("seen from n2").wait_for()
