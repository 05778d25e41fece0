"""The console's page of keys in a real Chromium; see `test_console_in_browser`."""

import json
import sys

import pytest
import trio
from trio.from_thread import run

from cluster.client import connect
from cluster.launch import launch_cluster
from tests.kit.browser import in_browser
from tests.management.http.test_console_in_browser import CUT_OFF, EVIL, PHONE

pytestmark = pytest.mark.browser

LARGE = 12345678901234567890
KEYS = {
    **{f"user:{number}": {"name": "Ada"} for number in range(1, 251)},
    "cart:1": {b"apple": b"2", EVIL.encode(): EVIL.encode()},
    "config": json.dumps({"id": LARGE, EVIL: [1.0]}),
    "large": "x" * (1 << 20),
    "redis-db1:dj:1": b"in database 1",
    b"bin\xff": b"\0\xffA",
    f"{EVIL}:1": 1,
    f"{EVIL}:2": 2,
}


def keys_page(browser, **options):
    page = browser.page(**options)
    page.get_by_role("link", name="Keys", exact=True).click()
    return page


def search(page, text):
    page.get_by_role("searchbox").fill(text)
    page.keyboard.press("Enter")


def value_of(page, key):
    """Select a key of the tree; returns the text of its value."""
    page.get_by_title(key, exact=True).click()
    page.get_by_role("heading", name=key, exact=True).wait_for()
    return page.get_by_label("Value", exact=True).inner_text()


def browse(browser):
    page = keys_page(browser)
    page.locator(".total").get_by_text(f"{len(KEYS)} keys", exact=True).wait_for()
    listings = []
    page.on("request", lambda each: "/browse/keys" in each.url and listings.append(each))
    page.get_by_title("cart:1").get_by_text("hash").wait_for()
    assert value_of(page, "cart:1").split("\n")[1:] == [f"{EVIL}\t{EVIL}", "apple\t2"]
    assert value_of(page, "config") == f'{{\n  "id": {LARGE},\n  "{EVIL}": [\n    1.0\n  ]\n}}'
    assert value_of(page, "bin\\xff").split() == ["00", "ff", "41", "..A"]
    assert len(value_of(page, "large")) == 100 * 1024
    page.get_by_text("This is only a part of the value.").wait_for()
    assert page.get_by_role("button", name="Edit").count() == 0
    page.get_by_role("button", name=EVIL).click()
    assert value_of(page, f"{EVIL}:1") == "1"
    assert page.locator("main img").count() == 0, "keys and values stay text"

    page.get_by_role("button", name="user: 250 keys").click()
    users = page.locator(".tree a .name", has_text="user:")
    assert users.all_inner_texts() == [f"user:{number}" for number in range(1, 201)]
    page.get_by_role("button", name="Show 50 more").click()
    assert users.count() == 250
    assert not listings, "choosing a key does not list the keys again"

    search(page, "dj:1")
    page.get_by_role("button", name="Database 1").wait_for()
    assert value_of(page, "dj:1") == "in database 1"
    page.get_by_label("Redis database").select_option("2")
    page.get_by_text("No key matches in database 2.").wait_for()
    page.go_back()
    page.reload()
    page.get_by_label("Value", exact=True).get_by_text("in database 1").wait_for()
    assert page.get_by_role("searchbox").input_value() == "dj:1"
    page.get_by_role("link", name="Show its owners on the ring").click()
    page.get_by_text("Partition ").first.wait_for(state="attached")
    assert page.get_by_label("Find the owners of a key").input_value() == "dj:1"
    assert page.get_by_label("Redis database").input_value() == "1"

    phone = keys_page(browser, viewport=PHONE, is_mobile=True)
    value_of(phone, "cart:1")
    assert phone.evaluate(CUT_OFF) == []
    phone.get_by_role("link", name="← Keys").click()
    phone.get_by_title("config").get_by_text("string").wait_for()
    assert phone.evaluate(CUT_OFF) == []


def edit(page, text):
    page.get_by_role("textbox").fill(text)
    page.get_by_role("button", name="Save").click()


def change(browser, cache):
    page = keys_page(browser)
    value_of(page, "cart:1")
    page.get_by_role("button", name="Set expiry").click()
    page.get_by_label("Expires in").fill("3")
    page.get_by_label("Unit").select_option("hours")
    page.get_by_role("button", name="Save").click()
    page.get_by_title("cart:1").get_by_text("3 h").wait_for()

    page.get_by_role("button", name="Edit").click()
    edit(page, '["pear"]')
    page.get_by_text("Nothing was changed: a hash must remain").wait_for()
    edit(page, '{"pear": "1"}')
    page.get_by_label("Value", exact=True).get_by_text("pear").wait_for()
    assert run(cache.get, "cart:1") == {b"pear": b"1"}
    assert 2 * 3600 < run(cache.ttl, "cart:1") < 3 * 3600

    page.get_by_role("button", name="Edit").click()
    run(cache.set, "cart:1", "theirs")
    edit(page, '{"plum": "1"}')
    page.get_by_text("the key has changed since you opened it").wait_for()
    assert page.get_by_role("textbox").input_value() == '{"plum": "1"}', "the user's text stays"
    page.get_by_role("button", name="Cancel").click()
    page.get_by_label("Value", exact=True).get_by_text("theirs").wait_for()

    run(cache.set, "cart:1", "theirs again")
    page.get_by_role("button", name="Delete …").click()
    page.get_by_role("button", name="Delete", exact=True).click()
    anyway = page.get_by_role("button", name="Delete it anyway")
    anyway.wait_for()
    assert run(cache.get, "cart:1") == "theirs again"
    anyway.click()
    page.get_by_title("cart:1").get_by_text("gone").wait_for()
    assert run(cache.get, "cart:1") is None


def miss_the_majority(browser):
    page = keys_page(browser)
    page.get_by_text("too few replicas answer. No answer from n2, n3.").wait_for()


async def test_keys_are_found_read_and_changed():
    async with launch_cluster(3) as nodes, connect(*nodes.addresses, timeout=60) as cache:
        await cache.set_many(KEYS)
        address = nodes.nodes[0].http
        assert await in_browser(address, browse) == []
        assert await in_browser(address, change, cache) == []
        for node in nodes.nodes[1:]:
            await node.kill()
        assert await in_browser(address, miss_the_majority) == []


def only_read(browser, token):
    page = browser.page()
    page.get_by_label("Token", exact=True).fill(token)
    page.keyboard.press("Enter")
    page.get_by_role("link", name="Keys", exact=True).click()
    assert value_of(page, "k") == "v"
    page.get_by_text("To change this key, you need the scope write.").wait_for()
    assert page.get_by_role("button", name="Delete").count() == 0


async def test_a_reader_is_offered_no_changes(tmp_path):
    file, tokens = tmp_path / "auth.toml", {}
    for scope in ("read", "write"):
        make = [sys.executable, "-m", "cluster", "token", scope, "--scopes", scope, "--file", file]
        tokens[scope] = (await trio.run_process(make, capture_stdout=True)).stdout.decode().strip()
    async with launch_cluster(1, options=("--auth-file", str(file))) as nodes:
        async with connect(*nodes.addresses, token=tokens["write"], timeout=60) as cache:
            await cache.set("k", "v")
        assert await in_browser(nodes.nodes[0].http, only_read, tokens["read"]) == []


def look_at_ordered(browser):
    page = keys_page(browser)
    page.get_by_role("button", name="Database ordered 0").wait_for()
    page.get_by_title("log").get_by_text("stream").wait_for()
    assert value_of(page, "log").split("\n")[1:] == ["1-1\t", "n", EVIL]
    page.get_by_text("Only Redis clients change the keys of an ordered database.").wait_for()
    assert page.get_by_role("button", name="Delete").count() == 0
    assert "Invalid Date" not in page.locator(".key-facts").inner_text()


async def test_keys_of_an_ordered_database_are_only_shown():
    stream = {"type": "stream", "value": [["1-1", "n", EVIL]], "last_id": "1-1"}
    line = json.dumps({"database": 16, "key": "log", **stream}).encode()
    async with launch_cluster(1) as nodes:
        load = [sys.executable, "-m", "cluster", "import", "-", "--target", *nodes.addresses]
        await trio.run_process(load, stdin=line)
        assert await in_browser(nodes.nodes[0].http, look_at_ordered) == []
