"""Nothing of one user is left for the next. The tokens come from an identity provider."""

import secrets

import pytest

from tests.management.http.console.kit import go_to, hold, running_cluster, search, wait_until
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
    options = (
        "--auth-file",
        f"{folder}/auth.toml",
    )
    with running_cluster(2, options=options) as running:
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
