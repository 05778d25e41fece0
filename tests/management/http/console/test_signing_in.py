"""Nothing of one user is left for the next. The tokens come from an identity provider."""

import secrets

import pytest
import redis

from tests.management.http.console.kit import (
    REDIS_PORTS,
    go_to,
    hold,
    on_own_hosts,
    rows_of,
    running_cluster,
    search,
    value_of,
    wait_until,
)
from tests.management.http.console.provider import running_provider

pytestmark = pytest.mark.browser

KEY, VALUE = "payroll", "the secret figure"


@pytest.fixture(scope="module")
def provider():
    with running_provider() as running:
        yield running


@pytest.fixture(scope="module")
def cluster(provider, tmp_path_factory):
    folder = tmp_path_factory.mktemp("confidential")
    for name, text in (
        ("auth.toml", provider.auth_file_text()),
        ("peer.secret", secrets.token_hex(32)),
    ):
        (folder / name).write_text(text)
        (folder / name).chmod(0o600)
    options = ("--auth-file", f"{folder}/auth.toml", *REDIS_PORTS)
    with running_cluster(2, options=options, binds=on_own_hosts(2)) as running:
        yield running


@pytest.fixture
def token(page, provider, cluster):
    """Signs in an administrator, who finds a key and opens its value."""
    token = provider.issue("read", "write", "admin")
    headers = {"authorization": f"Bearer {token}"}
    assert page.request.put(
        f"http://{cluster['n1'].http}/v1/cache/{KEY}", data=VALUE, headers=headers
    ).ok
    page.goto(cluster.url("keys"))
    sign_in(page, token)
    search(page, KEY[:3])
    page.get_by_title(KEY).click()
    page.get_by_text(VALUE).wait_for()
    return token


def sign_in(page, token):
    page.get_by_label("Token", exact=True).fill(token)
    page.keyboard.press("Enter")


def sign_out(page):
    page.get_by_role("button", name="Sign out …").click()
    page.get_by_role("button", name="Sign out", exact=True).click()
    page.get_by_text("This cluster requires a token.").wait_for()


def assert_nothing_is_left(page):
    typed = page.locator("input, textarea").evaluate_all("all => all.map((each) => each.value)")
    for secret in (KEY[:3], VALUE, "confidential"):
        assert secret not in f"{page.content()} {page.url} {typed}"


def sign_in_as_guest(page, provider):
    sign_in(page, provider.issue("read", key_prefixes=["guest:"]))
    page.locator("#summary").get_by_text("2 of 2 nodes up").wait_for()


def test_signing_out_discards_values_and_the_addresses_that_name_keys(page, provider, token):
    go_to(page, "Ring")
    page.go_back()
    page.get_by_text(VALUE).wait_for()
    sign_out(page)
    assert_nothing_is_left(page)
    assert page.inner_text("main") == ""
    sign_in_as_guest(page, provider)
    page.go_back()
    page.get_by_role("table", name="Members").wait_for()
    assert_nothing_is_left(page)


def test_another_token_discards_the_options_of_another_node(page, provider, cluster, token):
    page.goto(cluster.url("node/n2"))
    page.get_by_role("row", name="--auth-file").get_by_text("confidential").wait_for()
    page.get_by_role("button", name="Sign out …").click()
    sign_in_as_guest(page, provider)
    assert_nothing_is_left(page)
    page.get_by_role("link", name="n2", exact=True).click()
    page.get_by_text("Permission denied").first.wait_for()
    assert_nothing_is_left(page)


def test_an_expired_token_discards_the_page_and_its_open_question(page, provider, token):
    page.get_by_role("button", name="Delete …").click()
    del provider.identities[token]
    page.get_by_text("The node rejected this token").wait_for()
    assert_nothing_is_left(page)
    assert page.evaluate("sessionStorage.length") == 0


def test_a_late_reply_is_not_shown_to_the_next_user(page, provider, token):
    held = hold(page, "**/v1/browse/value*")
    page.get_by_role("button", name="Refresh").click()
    wait_until(page, lambda: held)
    sign_out(page)
    sign_in_as_guest(page, provider)
    go_to(page, "Keys")
    held[0]()
    page.locator(".total").get_by_text("no keys").wait_for()
    assert_nothing_is_left(page)


def test_signing_out_needs_no_connection(page, token):
    page.context.set_offline(True)
    page.get_by_role("button", name="Sign out …").click()
    page.get_by_role("button", name="Sign out", exact=True).click()
    assert_nothing_is_left(page)


def test_an_outage_of_the_provider_does_not_sign_out(page, provider, token):
    provider.is_down = True
    try:
        page.get_by_role("alert").get_by_text("token verifier").wait_for()
    finally:
        provider.is_down = False
    page.locator("#summary").get_by_text("2 of 2 nodes up").wait_for()
    assert page.get_by_text(VALUE).is_visible()


def test_a_token_in_curly_quotes_is_invalid(page, provider, cluster):
    page.goto(cluster.url("ring"))
    token = provider.issue("read")
    sign_in(page, f"“{token}”")
    page.get_by_text("This token is invalid: it contains the character “").wait_for()
    sign_in(page, token)
    page.get_by_text("2 nodes own the keys").wait_for()


def test_a_reader_is_offered_no_actions_and_its_cards_keep_their_titles(page, provider, cluster):
    def changing(route):
        change = {"text": "n3 joins", "moves": 2, "moves_to_go": 1, "to_go": 1, "waits_for": []}
        route.fulfill(json=route.fetch().json() | {"change": change})

    page.goto(cluster.url("node/n2"))
    sign_in(page, provider.issue("read"))
    for title in ("Clients", "Options"):
        card = page.locator(".card", has=page.get_by_role("heading", name=title))
        card.get_by_text("Permission denied").wait_for()
    assert page.get_by_role("button", name="Stop n2").count() == 0
    go_to(page, "Requests")
    page.get_by_text("Permission denied").wait_for()
    assert page.get_by_role("heading", name="Busiest clients").is_visible()
    page.route("**/cluster/partitions", changing)
    go_to(page, "Ring")
    page.get_by_text("Ring change in progress").wait_for()
    page.get_by_text("you need the scope admin").wait_for()
    assert page.get_by_role("main").get_by_role("button").count() == 0


def test_signing_out_discards_a_draft(page, provider, cluster, token):
    page.get_by_role("button", name="Edit").click()
    page.get_by_role("textbox").fill("confidential")
    sign_out(page)
    sign_in(page, token)
    go_to(page, "Keys")
    page.get_by_title(KEY).click()
    page.get_by_label("Value", exact=True).get_by_text(VALUE).wait_for()


@pytest.fixture(scope="module")
def tenants(provider, cluster):
    """Two tenants have a large key, a hot key and a queue each. Returns the prefixes of one."""
    token = provider.issue("read", "write")
    with (
        redis.from_url(f"redis://:{token}@{cluster['n1'].resp}") as cache,
        redis.from_url(f"redis://:{token}@{cluster['n1'].resp_ordered}") as ordered,
    ):
        for tenant in ("shop", "bank"):
            cache.set(f"{tenant}:photo", "x" * 500_000)
            ordered.rpush(f"{tenant}:jobs", *range(5000))
        cache.mset({"shop:cart": "tea", "bank:cart": "gold"})
    return ["shop:", "redis-db16:shop:"]


def test_a_tenant_finds_and_changes_only_its_own_keys(page, provider, cluster, tenants):
    page.goto(cluster.url("keys"))
    sign_in(page, provider.issue("read", "write", key_prefixes=tenants))
    page.locator(".total").get_by_text("3 keys", exact=True).wait_for()
    page.get_by_title("shop:jobs").get_by_text("5,000 items").click()
    page.get_by_role("button", name="Next").click()
    page.get_by_role("button", name="Previous", disabled=False).wait_for()
    page.get_by_title("shop:cart").click()
    page.get_by_role("button", name="Edit").click()
    page.get_by_role("textbox").fill("coffee")
    page.get_by_role("button", name="Save").click()
    value_of(page).get_by_text("coffee").wait_for()
    assert "bank" not in page.content()
    assert page.get_by_role("link", name="Follow a read").count() == 0, "that needs admin"

    search(page, "bank")
    page.get_by_text("No key matches.").wait_for()
    for address, name in (("YmFuazpjYXJ0", "bank:cart"), ("YmFuazpqb2Jz/16", "bank:jobs")):
        page.goto(cluster.url(f"keys/{address}"))
        page.get_by_role("heading", name=name).wait_for()
        page.get_by_text("You may not see this value").wait_for()
        assert value_of(page).count() == 0


def test_a_tenant_sees_only_its_own_requests_and_queues(page, provider, cluster, tenants):
    def is_listed():
        if len(rows_of(page, "Large keys")) < 3:  # a node may reuse an earlier search
            return page.get_by_role("button", name="Refresh").click()
        return True

    page.goto(cluster.url("requests"))
    sign_in(page, provider.issue("read", key_prefixes=tenants))
    page.get_by_role("region", name="Busiest clients").get_by_text("Permission denied").wait_for()
    wait_until(page, is_listed)
    names = [name.split()[0] for name, _ in rows_of(page, "Large keys")]
    assert names == ["shop:photo", "shop:jobs", "shop:cart"]
    slow = page.get_by_role("table", name="Slow requests")
    slow.get_by_text("shop:jobs").first.wait_for()
    assert "bank" not in page.content()
    assert "could not be looked up" not in slow.inner_text()
    assert slow.locator("a[href^='#/request/']").count() == 0, "their pages need admin"
    go_to(page, "Overview")
    assert [name for name, *_ in rows_of(page, "Queues")] == ["shop:jobs in database ordered 0"]
    assert "bank" not in page.content()


@pytest.mark.usefixtures("tenants")
def test_an_administrator_without_the_scope_read_sees_no_key(page, provider, cluster):
    page.goto(cluster.url("keys"))
    sign_in(page, provider.issue("admin"))
    page.get_by_text("You may not see the keys").wait_for()
    go_to(page, "Requests")
    for title in ("Hot keys", "Large keys", "Slow requests"):
        page.get_by_role("region", name=title).get_by_text("Permission denied").wait_for()
    page.get_by_role("table", name="Busiest clients").wait_for()
    assert "shop:" not in page.content()


def test_the_console_of_another_host_asks_for_its_own_token(page, provider, cluster, token):
    other = f"http://{cluster['n2'].http}/"
    page.goto(cluster.url("node/n1"))
    page.get_by_role("button", name="Stop n1").click()
    with page.expect_request(f"{other}cluster/overview") as asked:
        page.get_by_role("dialog").get_by_role("link", name=other).click()
    assert {"authorization", "referer"}.isdisjoint(asked.value.all_headers())
    page.get_by_text("This cluster requires a token.").wait_for()
    sign_in(page, token)
    page.get_by_text("seen from n2").wait_for()
    sign_out(page)
    page.goto(cluster.url())
