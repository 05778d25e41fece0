"""The table of permissions: docs, code and nodes agree, for every operation.

`KINDS` has the scopes of each identity, whose name is also its token. "some" may use only keys that
begin with `own:`, so it is refused the topics that tell of all keys.
"""

import re
from pathlib import Path

import pytest
from starlette.datastructures import Headers

from actors import NoSuchActor
from actors.testing import virtual
from cluster.config import Config
from cluster.core.identity.identity_resolver import ANONYMOUS
from cluster.core.messages.invalidations import Follow
from cluster.core.messages.operations import CallReport
from cluster.errors import ClusterError, Forbidden, Unauthorized
from cluster.gateway.access.access_control import Principal
from cluster.gateway.access.host_check import WebNames
from cluster.gateway.access.permissions import PAGES, REQUESTS, TOPICS, permission_of_page
from cluster.gateway.websocket import readers
from cluster.management.http.app import CONSOLE_ORDERS
from cluster.management.http.endpoints import ENDPOINTS
from cluster.management.http.event_stream import CONTENT_TYPE
from tests.gateway.kit.fake_node import fake_node
from tests.gateway.kit.identities import KINDS, known
from tests.management.http.test_actor import parse, send, served

DOC = (Path(__file__).parents[3] / "docs" / "reference" / "access.md").read_text()


def documented(heading):
    """Return a table of the docs: each name, with the scopes that it needs; None: anyone may
    use it.
    """
    table = DOC.partition(f"| {heading} | needs |\n|---|---|\n")[2].partition("\n\n")[0]
    found = {}
    for row in table.splitlines():
        _, names, needs, _ = row.split("|")
        needs = needs.strip()
        scopes = set() if needs == "known" else set(needs.split(", "))
        for name in re.findall(r"`([^`]+)`", names):
            assert name not in found
            found[name] = None if needs == "nothing" else scopes
    assert found
    return found


PAGES_SHOWN = documented("HTTP page")
TOPICS_SHOWN = documented("control topic")
REQUESTS_SHOWN = documented("request of a client")


def names_of(scopes):
    return {each.value for each in scopes}


@virtual()
async def test_every_topic_of_a_node_is_in_the_table_and_in_the_docs():
    async with fake_node() as node:
        topics = set(node.control._topics) | {"faults"}
    assert topics == set(TOPICS), "a new topic needs an entry in permissions.py"
    assert {name: names_of(each.scopes) for name, each in TOPICS.items()} == TOPICS_SHOWN


def test_every_page_is_in_the_table_and_in_the_docs():
    pages = {}
    for each in ENDPOINTS:
        if not each.topic:
            assert (each.method, each.path) in PAGES, "a new page needs an entry in permissions.py"
        permission = permission_of_page(each.method, each.path, each.topic)
        scopes = None if permission.is_open else names_of(permission.scopes)
        pages[f"{each.method} {each.path}"] = scopes
    assert pages == PAGES_SHOWN


def test_every_request_of_clients_is_in_the_table_and_in_the_docs():
    assert set(REQUESTS) == readers._REQUESTS | {Follow, CallReport}, (
        "a new request needs an entry in permissions.py"
    )
    assert {kind.__name__: names_of(scopes) for kind, scopes in REQUESTS.items()} == REQUESTS_SHOWN


@pytest.mark.slow
@pytest.mark.parametrize("who", ["", "wrong", *KINDS])
async def test_every_page_asks_who_it_is(who):
    """An identity with the permission is never refused for lack of it; others always are."""
    headers = f"Authorization: Bearer {who}\r\n" if who else ""
    async with served(identities=known()) as (_, get):
        for each in ENDPOINTS:
            needed = PAGES_SHOWN[f"{each.method} {each.path}"]
            path = each.path.replace("{key}", "own:k")
            if each.path in ("/internal/get", "/internal/set", "/internal/del"):
                path += "?key=own:k"
            expected = None
            if needed is not None and who not in KINDS:
                expected = 401
            elif (needed is not None and not needed <= set(KINDS[who])) or (
                who == "some" and each.topic == "merkle"
            ):
                expected = 403
            elif each.content == CONTENT_TYPE or each.topic == "drain":
                continue  # the one does not end, the other ends the node
            body = b"{}" if each.method == "POST" else b""
            reply = await get(path, each.method, headers, body)
            if expected is None:
                assert reply.status not in (401, 403), (each.path, reply.json)
            else:
                is_late = who == "wrong" and reply.status == 429  # it has failed too often
                assert reply.status == expected or is_late, each.path
                assert "own:k" not in reply.json["message"]


@pytest.mark.parametrize("who", ["", *KINDS])
@virtual()
async def test_every_topic_asks_who_it_is(who):
    async with fake_node(identities=known()) as node:
        authority = node.control.access_control.authority
        claim = authority.token_claim(who) if who else ANONYMOUS
        principal = Principal(authority, claim, "10.0.0.9:1", node.context.environment.wall_ms)
        for topic, needed in TOPICS_SHOWN.items():
            arguments = {"key": "own:k"} if topic == "record" else {}
            refused = None
            try:
                await node.control.answer_to(principal, topic, arguments, 1)
            except (Unauthorized, Forbidden) as error:
                refused = type(error)
            except ClusterError, NoSuchActor:
                refused = None  # it was let in, and asked something that this fake has not
            expected = None
            if not who:
                expected = Unauthorized
            elif not needed <= set(KINDS[who]) or (
                who == "some"
                and topic in ("merkle", "key_counts", "large_writes", "incidents", "backup_done")
            ):
                expected = Forbidden
            assert refused is expected, topic


@virtual()
async def test_a_topic_missing_from_the_table_needs_all_permissions():
    async with fake_node(identities=known()) as node:
        node.control._topics["new"] = node.control._topics["status"]
        authority = node.control.access_control.authority
        for who, refused in (("admin", True), ("some", True), ("all", False)):
            claim = authority.token_claim(who)
            principal = Principal(authority, claim, "10.0.0.9:1", node.context.environment.wall_ms)
            try:
                await node.control.answer_to(principal, "new", {}, 1)
            except Forbidden:
                assert refused
            else:
                assert not refused


@pytest.mark.slow
async def test_no_page_of_the_web_changes_anything():
    async with served() as (_, get):
        for each in ENDPOINTS:
            if each.method == "GET":
                continue
            for origin in ("null", "http://evil.example"):
                path = each.path.replace("{key}", "k")
                reply = await get(path, each.method, f"Origin: {origin}\r\n", b"{}")
                assert reply.status == 403, each.path


@pytest.mark.parametrize(
    ("scheme", "host", "others", "is_own"),
    [
        ("http", "127.0.0.1:8946", {}, True),
        ("http", "cache.example", {}, True),  # --allowed-host
        ("http", "127.0.0.1:8946", {"origin": "http://127.0.0.1:3000"}, False),  # another program
        ("http", "127.0.0.1:8946", {"origin": "null"}, False),
        ("http", "127.0.0.1:8946", {"origin": "http://evil.example"}, False),
        ("http", "127.0.0.1:8946", {"sec-fetch-site": "same-site"}, False),
        ("http", "evil.example:8946", {}, False),  # its name points here by now
        ("https", "cache.company.example", {}, True),  # the certificate has this name
        ("https", "127.0.0.1:8946", {"origin": "http://127.0.0.1:8946"}, False),
        ("http", "", {"origin": ""}, False),
    ],
)
def test_a_node_knows_its_own_page(scheme, host, others, is_own):
    names = WebNames(Config(allowed_hosts=("cache.example",)))
    headers = Headers({"host": host, "origin": f"{scheme}://{host}", **others})
    assert names.is_own_page(scheme, headers) is is_own


@pytest.mark.slow
async def test_the_console_may_send_its_own_requests_and_no_others():
    """Its own requests get as far as the check of the body, which is invalid here: 400."""
    async with served() as (_, get):
        own = "Host: 127.0.0.1:1\r\nOrigin: http://127.0.0.1:1\r\n"
        for each in ENDPOINTS:
            if each.method != "GET":
                reply = await get(each.path.replace("{key}", "k"), each.method, own, b"[]")
                is_for_console = (each.topic or each.path) in CONSOLE_ORDERS
                assert reply.status == (400 if is_for_console else 403), each.path


BROWSER = {"connection": "keep-alive", "accept-language": "en-US,en;q=0.5"}
"""Headers that browsers always send, and that a page cannot leave out."""


@pytest.mark.parametrize(
    ("host", "others", "is_foreign"),
    [
        ("evil.example:8946", {}, True),
        ("evil.example.", {}, True),
        ("1.2.3.4.evil.example", {}, True),
        ("localhost.evil.example", {"x-forwarded-for": "10.0.0.1"}, True),
        ("127.0.0.1:8946", {}, False),
        ("[::1]:8946", {}, False),
        ("localhost:8946", {}, False),
        ("hypercache:8946", {}, False),  # of Docker
        ("hypercache.default.svc:8946", {}, False),  # of Kubernetes
        ("cache.berlin.corp:8946", {}, False),  # of a company
        ("N1.example:8946", {}, False),  # --advertise
        ("cache.example", {}, False),  # --allowed-host
        ("cache.company.example", {"connection": "close"}, False),  # a proxy has passed it on
        ("cache.company.example", {"sec-fetch-mode": "cors"}, False),  # the page came by TLS
    ],
)
def test_browsers_may_ask_by_names_that_nobody_on_the_web_can_have(host, others, is_foreign):
    names = WebNames(Config(advertise="n1.example.:7946", allowed_hosts=("cache.example.",)))
    asked = Headers({**BROWSER, "host": host, **others})
    assert bool(names.foreign("http", asked)) is is_foreign
    assert not names.foreign("https", asked), "it has seen the certificate"
    program = Headers({"host": host, "connection": "keep-alive"})
    assert not names.foreign("http", program)


@pytest.mark.slow
async def test_no_page_of_the_web_reads_by_a_name_of_its_own():
    browser = "".join(f"{name}: {value}\r\n" for name, value in BROWSER.items())
    last = "GET /healthz HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n"

    async def answer(address, path, headers):
        first = f"GET {path} HTTP/1.1\r\n{headers}{browser}\r\n"
        return await send(address, (first + last).encode())

    async def status(*request):
        return parse(await answer(*request)).status

    evil, shown = "Host: evil.example\r\n", "Authorization: Bearer all\r\n"
    async with served() as (_, get):
        for path in ("/cluster/members", "/internal/get?key=k", "/v1/cache/k", "/metrics"):
            assert await status(get.address, path, evil) == 403
        assert b"--allowed-host evil.example" in await answer(get.address, "/cluster/ring", evil)
        assert await status(get.address, "/healthz", evil) == 200
        assert await status(get.address, "/cluster/members", "Host: localhost\r\n") == 200
    async with served(identities=known()) as (_, get):
        assert await status(get.address, "/cluster/members", evil + shown) == 200


@pytest.mark.slow
@pytest.mark.parametrize(
    ("site", "mode", "dest", "status"),
    [
        ("cross-site", "no-cors", "script", 403),
        ("same-site", "no-cors", "image", 403),  # from another port of this machine
        ("cross-site", "navigate", "iframe", 403),
        ("cross-site", "navigate", "document", 200),  # a followed link
        ("cross-site", "cors", "empty", 200),  # the browser keeps the answer from the page
        ("same-origin", "no-cors", "script", 200),
        ("none", "navigate", "document", 200),
    ],
)
async def test_no_page_of_another_site_has_an_answer_in_it(site, mode, dest, status):
    names = {"Site": site, "Mode": mode, "Dest": dest}
    browser = "".join(f"Sec-Fetch-{name}: {value}\r\n" for name, value in names.items())
    async with served() as (_, get):
        for path in ("/cluster/members", "/metrics", "/internal/keys"):
            reply = await get(path, headers=browser)
            assert reply.status == status, path
            assert reply.headers["cross-origin-resource-policy"] == "same-origin"
            assert reply.headers["x-content-type-options"] == "nosniff"
            assert reply.headers["content-security-policy"] == "frame-ancestors 'self'"
            assert "access-control-allow-origin" not in reply.headers
        assert (await get("/internal/get?key=k", headers=browser)).status == (
            403 if status == 403 else 404
        )
        assert (await get("/healthz", headers=browser)).status == 200
    async with served(identities=known("reader")) as (_, get):
        shown = f"{browser}Authorization: Bearer reader\r\n"
        assert (await get("/cluster/members", headers=shown)).status == 200
