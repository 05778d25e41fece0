"""The console of a node that is cut off, and the pages of members. Each has a host of its own."""

import re
import shutil
import subprocess
import sys

import pytest

from tests.management.http.console.kit import (
    REDIS_PORTS,
    on_own_hosts,
    rows_of,
    running_cluster,
    wait_until,
)

pytestmark = pytest.mark.browser

UNITS = {"B": 1, "KiB": 1 << 10, "MiB": 1 << 20, "GiB": 1 << 30, "TiB": 1 << 40}


@pytest.fixture(scope="module")
def data(tmp_path_factory):
    return tmp_path_factory.mktemp("data")


@pytest.fixture(scope="module")
def cluster(data):
    options = (*REDIS_PORTS[:-1], "--chaos", "--data-dir", f"{data}/{{node}}")
    with running_cluster(3, options=options, binds=on_own_hosts(3)) as running:
        yield running


def overview(page, cluster):
    return page.request.get(f"http://{cluster['n1'].http}/cluster/overview").json()


def edit_rows(page, change):
    """Let a function change the row of each member in the overviews that the page gets."""

    def edited(route):
        body = route.fetch().json()
        route.fulfill(json=body | {"nodes": [each | change(each) for each in body["nodes"]]})

    page.route("**/cluster/overview", edited)


def facts_of(page, title):
    card = page.locator(".facts .card", has=page.get_by_role("heading", name=title))
    card.wait_for()
    texts = card.locator("dt, dd").all_inner_texts()
    return dict(zip(texts[::2], texts[1::2], strict=True))


def sizes_in(text):
    return [float(number) * UNITS[unit] for number, unit in re.findall(r"([\d.]+) (\w*B)", text)]


def test_a_member_shows_its_disk(page, cluster, data):
    with page.expect_response("**/cluster/overview") as answer:
        page.goto(cluster.url("node/n2"))
    facts = facts_of(page, "Disk")
    assert [*facts] == ["State", "Journal", "Free space", "Space needed", "Unsaved changes"]
    assert facts["State"] == "working"
    usage = shutil.disk_usage(data)
    assert sizes_in(facts["Free space"]) == pytest.approx([usage.free, usage.total], rel=0.1)
    disk = answer.value.json()["nodes"][1]["disk"]
    assert sizes_in(facts["Journal"]) == pytest.approx([disk["bytes"]], rel=0.1)
    room = [disk["needed_bytes"], disk["usable_bytes"]]
    assert sizes_in(facts["Space needed"]) == pytest.approx(room, rel=0.1)

    trouble = {"is_full": True, "behind_s": 12, "set_aside_bytes": 2048}
    edit_rows(page, lambda row: {"disk": row["disk"] | trouble})
    page.reload()
    facts = facts_of(page, "Disk")
    assert facts["State"] == "full"
    assert facts["Space needed"].endswith("usable: no room for more data")
    assert facts["Unsaved changes"] == "from the last 12 s"
    assert facts["Quarantined"] == "2 KiB in .old or .damaged files"


def test_links_name_only_consoles_that_a_browser_can_reach(page, cluster):
    port = str(cluster["n3"].http).rpartition(":")[2]
    changes = {
        "n2": {"address": "n2.invalid:7946", "http": "127.0.0.1:8946"},
        "n3": {"http": f"0.0.0.0:{port}"},
    }
    edit_rows(page, lambda row: changes.get(row["id"], {}))
    page.goto(cluster.url("node/n1"))
    page.get_by_role("button", name="Stop n1").click()
    links = page.get_by_role("dialog").get_by_role("link")
    assert links.all_inner_texts() == [f"http://127.0.0.13:{port}/"]
    links.click()
    page.get_by_text("seen from n3").wait_for()


def test_a_queue_without_a_leader_has_no_trend_and_no_count_of_workers(page, cluster):
    with cluster.redis("n2", ordered=True) as client:
        client.rpush("jobs", "job")
    queue = {"key": "jobs", "type": "list", "length": 7, "growth_per_s": 0, "waiting": 0}
    body = {"node": "n1", "queues": [queue | {"leader": None}]}
    page.route("**/dist/queues*", lambda route: route.fulfill(json=body))
    page.goto(cluster.url())
    assert rows_of(page, "Queues") == [["jobs", "list", "7", *["\N{EN DASH}"] * 2, "none"]]


@pytest.fixture(scope="class")
def drill(cluster, tab):
    """Cuts n1 off while only the others are in sync. Yields the time of the last client."""

    def fault(*words):
        command = [sys.executable, "-m", "cluster", "fault", *words]
        subprocess.run([*command, "--target", str(cluster["n1"].ws)], check=True, timeout=60)

    def is_in_sync(number):
        with cluster.redis("n2", ordered=True) as client:
            client.select(number)
            client.rpush("jobs", "job")
        logs = tab.request.get(f"http://{cluster['n2'].http}/dist/status").json()["logs"]
        return "n1" in logs[-1]["in_sync"]

    with cluster.redis() as cache:
        cache.mset({"a": 1, "b": 2})
    assert not all(map(is_in_sync, range(16)))
    fault("isolate", "n1", "--for", "10m")
    wait_until(tab, lambda: overview(tab, cluster)["summary"]["nodes_up"] == 1)
    yield overview(tab, cluster)["at_ms"]
    fault("clear")
    wait_until(tab, lambda: overview(tab, cluster)["summary"]["nodes_up"] == 3)


@pytest.mark.usefixtures("drill")
class TestWhileTheServingNodeIsCutOff:
    def test_the_databases_cannot_be_counted(self, page, cluster):
        page.goto(cluster.url())
        page.locator("#summary").get_by_text("1 of 3 nodes up").wait_for()
        expected = "2 keys in the cache, ordered databases cannot be counted"
        assert expected in page.inner_text("#summary")
        queues = page.get_by_role("region", name="Queues")
        queues.get_by_text(
            "Unknown: an ordered database cannot be read"
        ).scroll_into_view_if_needed()

    def test_the_chart_has_no_client_requests(self, page, cluster, drill):
        page.goto(cluster.url())
        wait_until(page, lambda: overview(page, cluster)["history"][-1]["at_ms"] > drill + 10_000)
        page.reload()
        chart = page.get_by_role("figure", name="Requests/s")
        chart.get_by_text("failed: 0 to 0;").wait_for(state="attached")
        chart.scroll_into_view_if_needed()
        history = overview(page, cluster)["history"]
        assert {each["requests_per_s"] for each in history if each["at_ms"] > drill + 5000} == {0}

    def test_all_findings_are_folded_under_the_drill(self, page, cluster):
        page.goto(cluster.url())
        card = page.locator(".findings > li").first
        assert card.locator("h2").inner_text().startswith("Injected faults are active")
        assert page.locator(".findings > li.wrong").count() == 1
        assert "--data-dir" not in card.text_content()


def test_the_refusal_to_add_nodes_ends_when_one_starts(page, cluster):
    page.goto(cluster.url("ring"))
    page.get_by_text("3 nodes own the keys").wait_for()
    page.get_by_label("Change", exact=True).select_option("join")
    page.get_by_role("button", name="Show the plan").click()
    page.get_by_text("No node is eligible").wait_for()
    cluster.run(cluster.nodes.add, "n4")
    page.get_by_label("n4", exact=True).wait_for()
    assert page.get_by_text("No node is eligible").count() == 0


def test_a_member_that_was_shut_down_has_no_problem(page, cluster):
    page.goto(cluster.url("node/n3"))
    page.get_by_role("button", name="Stop n3").click()
    page.get_by_role("button", name="Stop it").click()
    page.locator(".page-head").get_by_text("shut down").wait_for()
    assert "Problem" not in facts_of(page, "Node")
    assert "sees it as" not in page.inner_html(".page-head")
