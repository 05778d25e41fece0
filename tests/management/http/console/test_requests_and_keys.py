"""The figures on the pages of requests and keys are right, or say why they may not be."""

import re
import threading
import time

import pytest
import redis

from cluster.client import connect
from tests.management.http.console.kit import (
    PHONE,
    REDIS_PORTS,
    go_to,
    hold,
    lose_replies,
    on_own_hosts,
    open_key,
    refresh,
    rows_of,
    running_cluster,
    search,
    value_of,
    wait_until,
)
from tests.management.http.test_console_in_browser import CUT_OFF

pytestmark = pytest.mark.browser


@pytest.fixture(scope="module")
def cluster():
    with running_cluster(2, options=REDIS_PORTS, binds=on_own_hosts(2)) as running:
        yield running


@pytest.fixture
def cache(cluster):
    with cluster.redis() as client:
        yield client


@pytest.fixture
def ordered(cluster):
    with cluster.redis("n2", ordered=True) as client:
        yield client


def test_a_slow_request_names_its_coordinator(page, cluster):
    async def call():
        async with connect(*cluster.nodes.addresses, direct=False, timeout=60) as client:
            for _ in range(8):
                await client.set("coordinated", "x" * 500_000)

    cluster.run(call)
    page.goto(cluster.url("requests"))
    page.get_by_role("button", name=re.compile(r"\d+ more")).first.click()
    rows = page.get_by_role("table", name="Slow requests").get_by_role("row", name="coordinated")
    assert rows.count() > 1
    for row in rows.all():
        chain = row.get_by_role("link").first.get_attribute("href").rpartition("/")[2]
        address = f"http://{cluster['n1'].http}/actors/sequence?chain=0x{chain}"
        lines = page.request.get(address).json()["mermaid"]
        first_node = re.search(r"participant \w+ as (n\d)", "\n".join(lines))[1]
        assert row.locator("[data-label=Coordinator]").inner_text() == first_node


def test_a_call_that_another_node_lists_keeps_its_coordinator(page, cluster):
    def listed_here(route):
        request = {"took_s": 1, "at_ms": 0, "op": "get", "outcome": "timeout", "reason": "late"}
        request |= {"chain": "1", "keys": [], "key_count": 0, "coordinator": "n2"}
        route.fulfill(json={"node": "n1", "requests": [request]})

    page.route("**/dist/slow_requests*", listed_here)
    page.goto(cluster.url("requests"))
    assert page.locator("[data-label=Coordinator]").inner_text() == "n2"


def test_a_large_push_opens_and_hides_no_other_cause(page, cluster, ordered):
    ordered.rpush("backlog", *range(30_000))
    page.route("**/actors/sequence*", lambda route: route.abort(), times=1)
    page.goto(cluster.url("requests"))
    causes = page.locator("[data-label=Cause]")
    causes.get_by_text("could not be looked up").wait_for()
    assert "waited" in causes.nth(1).inner_text()
    page.get_by_role("link", name="RPUSH", exact=True).click()
    page.get_by_text(re.compile("^This call .*waited")).wait_for()


def test_the_cells_of_slow_requests_do_not_overlap_on_a_phone(page, cluster, ordered):
    ordered.rpush("overlap", *range(3000))
    page.set_viewport_size(PHONE)
    page.goto(cluster.url("requests"))
    cells = page.locator("[data-label=Client]")
    cells.first.wait_for()
    assert cells.evaluate_all("all => all.every((x) => x.scrollWidth <= x.clientWidth + 1)")


def test_hot_keys_are_those_of_the_last_seconds(page, cluster, cache):
    for _ in range(1500):
        cache.get("earlier")
    done, times = threading.Event(), []

    def read():
        while not done.wait(0.01):
            cache.get("now")
            times.append(time.monotonic())

    reader = threading.Thread(target=read)
    reader.start()
    try:
        page.goto(cluster.url("ring"))
        page.wait_for_timeout(11_000)
        with page.expect_response("**/dist/hot_keys?member=n1*"):
            page.goto(cluster.url("requests"))
        rate = sum(each > times[-1] - 10 for each in times) / 10
        [(key, reads, _)] = rows_of(page, "Hot keys")
    finally:
        done.set()
        reader.join()
    assert key == "now"
    assert float(reads.removeprefix("≈")) == pytest.approx(rate, rel=0.5)


def test_the_largest_keys_are_the_largest(page, cluster, cache, ordered):
    ordered.rpush("small", "x" * 200_000, *["y" * 49] * 1000)
    ordered.rpush("large", *["y"] * 10)
    for _ in range(4):
        ordered.rpush("large", *["x" * 10_000] * 100)
    for field in "ab":
        ordered.hset("hash", field, "x" * 1_000_000)
    cache.hset("cached", "a", "x" * 900_000)
    for at in range(40):
        ordered.rpush(f"short{at}", 1, 2, 3)
    page.goto(cluster.url("requests"))
    table = page.get_by_role("table", name="Large keys")
    table.wait_for()
    newest = table.get_by_role("link", name=re.compile(r"^(cached|hash)$"))
    wait_until(page, lambda: newest.count() == 2 or refresh(page))  # each node may reuse a search
    sizes = {key.split()[0]: size for key, size in rows_of(page, "Large keys")}
    assert [*sizes][:3] == ["large", "hash", "cached"]
    assert [sizes[each] for each in ("large", "hash", "small")] == [
        "3.81 MiB",
        "1.91 MiB",
        "243 KiB",
    ]
    table.get_by_role("link", name="large").click()
    page.locator(".key-facts").get_by_text("3.81 MiB with its key").wait_for()


def test_a_search_for_large_keys_continues_over_several_requests(page, cluster, cache):
    cache.set("kept", "x")
    unfinished = {"status": 504, "headers": {"retry-after": "0"}, "json": {"message": "ask again"}}
    page.route("**/dist/large_keys*", lambda route: route.fulfill(**unfinished), times=4)
    page.goto(cluster.url("requests"))
    assert rows_of(page, "Large keys")


def test_a_failed_refresh_of_requests_keeps_the_old_rows_and_their_time(page, cluster, cache):
    cache.set("kept", "x")
    page.goto(cluster.url("requests"))
    before = page.locator(".page-head").get_by_text("as of").inner_text()
    rows = rows_of(page, "Large keys")
    page.wait_for_timeout(1100)
    page.route("**/dist/*", lambda route: route.abort())
    refresh(page)
    page.get_by_role("region", name="Large keys").get_by_text("Refresh failed").wait_for()
    page.locator(".page-head button:enabled").wait_for()
    assert page.locator(".page-head").get_by_text("as of").inner_text() == before
    assert rows_of(page, "Large keys") == rows


def test_a_failed_refresh_of_keys_keeps_the_old_ones_and_their_time(page, cluster, cache):
    cache.set("kept", "old value")
    open_key(page, cluster, "kept")
    before = page.locator(".total").get_by_text("as of").inner_text().strip()
    page.wait_for_timeout(1100)
    page.route("**/v1/browse/*", lambda route: route.abort())
    refresh(page)
    page.locator(".key-list").get_by_text(f"Refresh failed, so this is {before}").wait_for()
    page.locator(".key-pane").get_by_text("Refresh failed, so this is as of").wait_for()
    assert page.inner_text(".total") == f"1 key {before}"
    assert page.get_by_title("kept").is_visible()
    assert page.get_by_label("Value", exact=True).inner_text() == "old value"


def test_the_list_and_the_detail_agree_on_an_expiry(page, cluster, cache):
    def both_show(text):
        page.locator(".key-facts").get_by_text(f"expires in {text}").wait_for()
        assert page.get_by_title("lease").get_by_text(text).is_visible()

    cache.set("lease", "x")
    open_key(page, cluster, "lease")
    cache.expire("lease", 5 * 3600)
    both_show("5 h")
    page.get_by_role("button", name="Set expiry").click()
    page.get_by_label("Expires in").fill("3")
    page.get_by_label("Unit").select_option("days")
    page.get_by_role("button", name="Save").click()
    both_show("3 days")


def test_a_search_is_literal_unless_it_is_marked_as_a_pattern(page, cluster, cache):
    names = ["q[1]", "q1", "q?", "q*", "q\\[", "q]"]
    cache.mset(dict.fromkeys(names, 1))
    page.goto(cluster.url("keys///nothing"))
    for name in names:
        search(page, name)
        page.get_by_title(name, exact=True).wait_for()
        assert page.locator(".tree a .name").all_inner_texts() == [name]
    page.get_by_role("searchbox").fill("q?")
    page.get_by_label("Redis pattern").check()
    page.locator(".total").get_by_text("4 keys", exact=True).wait_for()


def test_a_large_sorted_set_begins_with_its_lowest_scores(page, cluster, ordered):
    ordered.zadd("ranking", {f"player{at}": at for at in range(3000)})
    open_key(page, cluster, "ranking")
    cells = page.get_by_label("Value", exact=True).locator("td:first-child").all_inner_texts()
    assert len(cells) > 100
    assert cells == [f"player{at}" for at in range(len(cells))]


def test_invisible_characters_are_escaped(page, cluster, cache):
    cache.mset(dict.fromkeys(["iv\u200b", "iv\\u200b", "iv\U000e0041", "iv "], "a\u200b\xa0b"))
    page.goto(cluster.url("keys///iv"))
    page.get_by_title("iv\\u200b", exact=True).click()
    assert page.get_by_label("Value", exact=True).inner_text() == "a\\u200b\\u00a0b"
    names = {*page.locator(".tree a .name").all_inner_texts()}
    assert names == {"iv\\u200b", "iv\\x5cu200b", "iv\\u{e0041}", "iv\\x20"}


def test_a_late_read_leaves_a_refused_draft(page, cluster, cache):
    cache.set("draft", "first")
    open_key(page, cluster, "draft")
    cache.set("draft", "theirs")
    held = hold(page, "**/v1/browse/value*")
    refresh(page)
    page.get_by_role("button", name="Edit").click()
    page.get_by_role("textbox").fill("mine")
    page.get_by_role("button", name="Save").click()
    refusal = page.get_by_text("the key has changed since you opened it")
    refusal.wait_for()
    wait_until(page, lambda: held)
    for release in held:
        release()
    page.get_by_text("There is a newer value.").wait_for()
    assert page.get_by_role("textbox").input_value() == "mine"
    assert refusal.is_visible()


def test_a_delete_whose_reply_is_lost_may_have_taken_effect(page, cluster, cache):
    cache.set("doomed", "x")
    open_key(page, cluster, "doomed")
    lose_replies(page, "**/v1/browse/change")
    page.get_by_role("button", name="Delete …").click()
    page.get_by_role("button", name="Delete", exact=True).click()
    page.get_by_text("may have taken effect").wait_for()
    page.get_by_text("The key no longer exists.").wait_for()


def test_the_last_of_20000_flat_keys_is_three_taps_away_on_a_phone(page, cluster, cache):
    for start in range(0, 20_000, 1000):
        cache.mset({f"flat{at}": at for at in range(start, start + 1000)})
    page.set_viewport_size(PHONE)
    page.goto(cluster.url("keys///flat"))
    page.locator(".total").get_by_text("20,000 keys", exact=True).wait_for()
    assert page.get_by_role("searchbox").bounding_box()["width"] > 0.8 * PHONE["width"]
    assert page.locator(".tree li").count() == 10
    page.get_by_role("button", name="flat18000 to flat19999").click()
    page.get_by_role("button", name="flat19800 to flat19999").click()
    assert page.evaluate(CUT_OFF) == []
    page.get_by_title("flat19999").click()
    assert page.get_by_label("Value", exact=True).inner_text() == "19999"


def test_a_stream_has_its_fields_apart_from_their_values(page, cluster, ordered):
    ordered.xadd("chat", {"msg": "hello world", "user": "Ada L"})
    open_key(page, cluster, "chat")
    assert value_of(page).locator("dt").all_inner_texts() == ["msg", "user"]
    assert value_of(page).locator("dd").all_inner_texts() == ["hello world", "Ada L"]


def test_a_cut_text_that_begins_like_json_is_shown_as_stored(page, cluster, cache):
    text = '{"level": "info"} the user has logged in\n' * 3000
    cache.mset({"logged": text, "json": '{"a":1}'})
    open_key(page, cluster, "logged")
    assert value_of(page).text_content() == text[: 100 * 1024]
    open_key(page, cluster, "json")
    assert value_of(page).text_content() == '{\n  "a": 1\n}'


def test_a_draft_is_kept_until_it_is_saved_or_cancelled(page, cluster, cache):
    cache.mset({"note1": "first", "note2": "second"})
    page.goto(cluster.url("keys///note"))
    page.get_by_title("note1").click()
    page.get_by_role("button", name="Edit").click()
    page.get_by_role("textbox").fill("mine")
    page.get_by_title("note2").click()
    value_of(page).get_by_text("second").wait_for()
    go_to(page, "Ring")
    page.go_back()
    page.get_by_title("note1").click()
    assert page.get_by_role("textbox").input_value() == "mine"
    page.get_by_role("button", name="Save").click()
    page.get_by_text("Saved.", exact=True).wait_for()
    assert cache.get("note1") == b"mine"

    page.get_by_role("button", name="Edit").click()
    page.get_by_role("textbox").fill("discarded")
    page.get_by_role("button", name="Cancel").click()
    for name, text in (("note2", "second"), ("note1", "mine")):
        page.get_by_title(name).click()
        value_of(page).get_by_text(text).wait_for()


@pytest.mark.parametrize("port", ["cache", "ordered"])
def test_every_job_of_a_long_queue_can_be_read(page, cluster, port, request):
    jobs = [f"job-{at}" for at in range(2500)]
    jobs[-1] = "x" * 5000 + "the end"
    request.getfixturevalue(port).rpush(f"{port}-jobs", *jobs)
    open_key(page, cluster, f"{port}-jobs")
    cells, seen = value_of(page).locator("td:last-child"), []
    while page.get_by_role("button", name="Next").is_enabled():
        last_start = len(seen)
        seen += cells.all_inner_texts()
        page.get_by_role("button", name="Next").click()
        value_of(page).get_by_text(jobs[len(seen)], exact=True).wait_for()
    assert "the end" not in cells.last.inner_text()
    cells.last.locator("summary").click()
    assert seen + [each.strip() for each in cells.all_inner_texts()] == jobs
    page.get_by_role("button", name="Previous").click()
    value_of(page).get_by_text(jobs[last_start], exact=True).wait_for()
    page.get_by_label("First index").fill("7")
    page.keyboard.press("Enter")
    wait_until(page, lambda: cells.first.inner_text() == "job-7")


def test_emoji_and_joiners_are_intact_and_an_escaped_name_can_be_searched(page, cluster, cache):
    text = "👩\u200d💻 ❤\ufe0f 🏳\ufe0f\u200d🌈 \u0645\u06cc\u200c\u0631\u0648\u0645"
    names = {"es\u200bc": "es\\u200bc", "es\xa0": "es\\u00a0", b"es\xa0": "es\\xa0"}
    names |= {"es\\x20*": "es\\x5cx20*", "es\U000e0041": "es\\u{e0041}"}
    cache.mset(dict.fromkeys(names, text))
    page.goto(cluster.url("keys///nothing"))
    for shown in names.values():
        search(page, shown)
        page.get_by_title(shown, exact=True).wait_for()
        assert page.locator(".tree a .name").all_inner_texts() == [shown]
    page.locator(".tree a").click()
    assert value_of(page).inner_text() == text


def test_the_size_of_a_list_does_not_depend_on_its_first_members(page, cluster, ordered):
    ordered.rpush("uneven", *["x"] * 300)
    for _ in range(12):
        ordered.rpush("uneven", "x" * 100_000)
    open_key(page, cluster, "uneven")
    page.locator(".key-facts").get_by_text("1.14 MiB with its key", exact=True).wait_for()


def test_named_clients_of_one_host_have_a_row_each(page, cluster):
    address = f"redis://{cluster['n1'].resp}"
    page.goto(cluster.url("ring"))
    with (
        redis.from_url(address, client_name="web") as web,
        redis.from_url(address, client_name="worker") as worker,
    ):
        for client in (web, worker):
            for _ in range(100):
                client.get("key")
        go_to(page, "Requests")
        names = {name.partition(" ")[2] for name, *_ in rows_of(page, "Busiest clients")}
        assert names >= {"web", "worker"}
        page.goto(cluster.url("node/n1"))
        assert {name for _, name, *_ in rows_of(page, "Clients")} >= {"web", "worker"}


def test_a_failed_search_is_repeated_until_it_succeeds(page, cluster, cache):
    cache.set("kept", "x")
    refusal = {"status": 503, "json": {"message": "no quorum"}}
    page.route("**/v1/browse/keys*", lambda route: route.fulfill(**refusal), times=1)
    page.goto(cluster.url("keys///kept"))
    page.get_by_text("You cannot see the keys now").wait_for()
    page.get_by_title("kept").wait_for()
    page.get_by_text("You cannot see the keys now").wait_for(state="detached")
