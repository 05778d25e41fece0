"""Values of every type are shown in full, also while they change."""

import pytest

from cluster.client import connect
from tests.management.http.console.kit import (
    REDIS_PORTS,
    open_key,
    refresh,
    rows_of,
    running_cluster,
    value_of,
    wait_until,
)

pytestmark = pytest.mark.browser

NAMES = [f"m{at:04}" for at in range(2400)]
COLLECTIONS = {
    "hash": (
        lambda client, key: client.hset(key, mapping=dict.fromkeys(NAMES, 1)),
        lambda client, key, names: client.hdel(key, *names),
    ),
    "set": (
        lambda client, key: client.sadd(key, *NAMES),
        lambda client, key, names: client.srem(key, *names),
    ),
    "zset": (
        lambda client, key: client.zadd(key, {name: at // 7 for at, name in enumerate(NAMES)}),
        lambda client, key, names: client.zrem(key, *names),
    ),
    "list": (
        lambda client, key: client.rpush(key, *NAMES),
        lambda client, key, names: client.lpop(key, len(names)),
    ),
    "stream": (
        lambda client, key: [client.xadd(key, {"name": name}) for name in NAMES[:1000]],
        lambda client, key, names: client.xtrim(key, 1000 - len(names), approximate=False),
    ),
}
"""By type: how to fill a key, and how to remove the members at the start of its first page."""
NAME_CELLS = (
    "td:first-child:not([data-type=list] *, [data-type=stream] *), [data-type=list] td + td, dd"
)


@pytest.fixture(scope="module")
def cluster():
    with running_cluster(1, options=REDIS_PORTS) as running:
        yield running


@pytest.fixture(scope="module")
def clients(cluster):
    with cluster.redis() as cache, cluster.redis(ordered=True) as ordered:
        yield {"cache": cache, "ordered": ordered}


def names_on(page):
    return page.locator(".collection").locator(NAME_CELLS).all_text_contents()


def turn(page, action):
    """Call a function that leads to another page of members, and return these."""
    before = names_on(page)
    action()
    wait_until(page, lambda: names_on(page) != before)
    return names_on(page)


def remaining_pages(page):
    following, names = page.get_by_role("button", name="Next", disabled=False), []
    while following.count():
        names += turn(page, following.click)
    return names


def test_each_field_has_its_expiry(page, cluster, clients):
    client = clients["ordered"]
    client.hset("session", mapping={"a": 1, "b": 2})
    client.hexpire("session", 5 * 3600, "a")
    open_key(page, cluster, "session")
    cells = value_of(page).locator("td")
    assert cells.all_inner_texts() == ["a", "1", "expires in 5 h", "b", "2", "never"]
    assert "some fields expire" in page.inner_text(".key-facts")
    client.hexpire("session", 100, "b")
    refresh(page)
    page.locator(".key-facts").get_by_text("expires in 5 h").wait_for()
    assert page.get_by_title("session").get_by_text("5 h").is_visible()
    first = cells.last.inner_text()
    wait_until(page, lambda: cells.last.inner_text() != first)  # it counts down


def test_a_hash_with_expiries_has_one_size(page, cluster, clients):
    clients["ordered"].hset("sized", mapping=dict.fromkeys(NAMES[:1000], 1))
    clients["ordered"].hexpire("sized", 3600, *NAMES[:1000])
    page.goto(cluster.url("requests"))
    size = dict(rows_of(page, "Large keys"))["sized in database ordered 0"]
    open_key(page, cluster, "sized")
    assert f"{size} with its key" in page.inner_text(".key-facts")


def test_each_living_field_is_shown_once_while_others_expire(page, cluster, clients):
    client = clients["ordered"]
    client.hset("expiring", mapping=dict.fromkeys(NAMES, 1))
    open_key(page, cluster, "expiring")
    seen = names_on(page)
    client.hpexpire("expiring", 50, *NAMES[::2])
    wait_until(page, lambda: client.hlen("expiring") == len(NAMES) // 2)
    later = remaining_pages(page)
    assert sorted([*{*seen} - {*NAMES[::2]}, *later]) == NAMES[1::2]


@pytest.mark.parametrize(
    ("port", "kind"),
    [(x, y) for x in ("cache", "ordered") for y in COLLECTIONS if (x, y) != ("cache", "stream")],
)
def test_no_member_is_skipped_when_earlier_ones_are_removed(page, cluster, clients, port, kind):
    (fill, remove), key = COLLECTIONS[kind], f"{port}-{kind}"
    fill(clients[port], key)
    open_key(page, cluster, key)
    seen = names_on(page)
    remove(clients[port], key, seen[:500])
    second = turn(page, page.get_by_role("button", name="Next").click)
    assert turn(page, page.get_by_role("button", name="Previous").click) == seen[500:]
    later = remaining_pages(page)
    assert later[: len(second)] == second
    assert sorted(seen + later) == (NAMES[:1000] if kind == "stream" else NAMES)


@pytest.mark.parametrize("port", ["cache", "ordered"])
def test_previous_leads_to_the_elements_before_an_index(page, cluster, clients, port):
    clients[port].rpush(f"{port}-long", *range(5000))
    open_key(page, cluster, f"{port}-long")
    page.get_by_label("First index").fill("4990")
    assert turn(page, lambda: page.keyboard.press("Enter"))[0] == "4990"
    before = turn(page, page.get_by_role("button", name="Previous").click)
    assert len(before) > 500
    assert before == [str(at) for at in range(4990 - len(before), 4990)]


@pytest.mark.parametrize("port", ["cache", "ordered"])
def test_a_list_that_is_trimmed_on_its_second_page_is_shown_whole(page, cluster, clients, port):
    clients[port].rpush(f"{port}-trimmed", *NAMES)
    open_key(page, cluster, f"{port}-trimmed")
    turn(page, page.get_by_role("button", name="Next").click)
    clients[port].ltrim(f"{port}-trimmed", 0, 9)
    assert turn(page, lambda: refresh(page)) == NAMES[:10]


def test_a_large_dict_begins_as_text_and_binary_data_is_whole(page, cluster):
    async def store():
        async with connect(*cluster.nodes.addresses, timeout=60) as cache:
            users = {f"user{at}": {"name": "Ada " * 10} for at in range(3000)}
            await cache.set_many({"users": users, "image": b"\xff" * 10_239 + b"\x01"})

    cluster.run(store)
    open_key(page, cluster, "users")
    assert value_of(page).text_content().startswith("{\n  'user0': {\n    'name': 'Ada Ada")
    assert page.get_by_text("This is only a part of the value.").is_visible()
    open_key(page, cluster, "image")
    assert value_of(page).text_content().count("ff ") == 10_239
    assert page.get_by_text("This is only a part of the value.").count() == 0


def test_reloading_asks_only_while_an_edit_is_unsaved(page, browser, cluster, clients):
    clients["cache"].set("note", "first")
    open_key(page, cluster, "note")
    page.get_by_role("button", name="Edit").click()
    page.get_by_role("textbox").fill("lost")
    page.reload()
    assert len(browser.questions) == 1
    page.get_by_role("button", name="Edit").click()
    page.get_by_role("textbox").fill("saved")
    page.get_by_role("button", name="Save").click()
    page.get_by_text("Saved.", exact=True).wait_for()
    page.reload()
    assert len(browser.questions) == 1
