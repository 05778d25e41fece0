"""One URL for nodes, TLS and token: in `connect`, in commands, and beside a node."""

import traceback

import pytest
import trio

from cluster.cli import main as cli
from cluster.cli.shell import client_options
from cluster.client import connect
from cluster.client.methods.arguments import locate
from cluster.config import load
from cluster.errors import ConfigError, Unavailable
from cluster.net.tls.certificates import Certificates
from cluster.parsing.url import ClusterUrl, cluster_url
from tests.client.kit.fake_cluster import PATIENCE_S, town_of
from tests.client.kit.remote import WORLDS
from tests.kit.certificates import local_files

SECRET = "sesame"
"""It does not look like a token, so nothing masks it."""


def located(*seeds, token=None, tls=None):
    """Return the addresses and the access options that `connect` would use."""
    return locate(seeds, token=token, tls=tls, direct=None, mutual_auth=False)


def options(*flags, **variables):
    """Return the client options of a command with these flags and `HYPERCACHE_` variables."""
    environment = {f"HYPERCACHE_{name}": text for name, text in variables.items()}
    return client_options(vars(cli.parse_line(["status", *flags])), environment)


@pytest.mark.parametrize(
    ("text", "parts"),
    [
        ("hypercache://a", {}),
        (" HyperCache://a:7946/\n", {}),
        ("hypercache://a:1, [::1],[::1]:2", {"nodes": ("a:1", "[::1]:7946", "[::1]:2")}),
        ("hypercache://:t@a", {"token": "t"}),
        ("hypercache://default:57#x/y@z@a", {"token": "default:57#x/y@z"}),
        ("hypercache://Bearer%20a/b+c=,d@e%3F@a", {"token": "Bearer a/b+c=,d@e?"}),
        ("hypercaches://a", {"is_encrypted": True}),
        (
            "hypercaches://a/?tls_ca=/me@home/c%20a&tls_cert=c+1&tls_key=k",
            {"is_encrypted": True, "tls_ca": "/me@home/c a", "tls_cert": "c+1", "tls_key": "k"},
        ),
    ],
)
def test_the_parts_of_a_url(text, parts):
    assert cluster_url(text) == ClusterUrl(**{"nodes": ("a:7946",)} | parts)


@pytest.mark.parametrize(
    "text",
    [
        f"redis://a/{SECRET}@a",
        f"{SECRET}@a:1",
        f"hypercache:/{SECRET}@a:1",
        f"hypercache://{SECRET}@",
        f"hypercache://{SECRET}@a:0",
        f"hypercache://{SECRET}@a:1/0",
        f"hypercache://a:1/{SECRET}",
        f"hypercache://{SECRET}?{SECRET}@a",
        f"hypercache://{SECRET} {SECRET}@a",
        f"hypercache://{SECRET}@a,hypercache://{SECRET}@b",
        f"hypercache://{SECRET}@a?tls_ca=ca.pem",
        f"hypercaches://a?key={SECRET}",
        f"hypercaches://{SECRET}@a?tls_ca=",
        f"hypercaches://{SECRET}@a?tls_ca=a&tls_ca=b",
        f"hypercaches://{SECRET}@a?tls_key=k",
        "hypercache://@a",
    ],
)
def test_a_bad_url_is_refused_without_showing_its_token(text):
    for use in (
        lambda: located(text),
        lambda: located([text]),
        lambda: options("--url", text),
        lambda: options("--target", text),
        lambda: options(URL=text),
    ):
        with pytest.raises(ConfigError) as caught:
            use()
        assert SECRET not in "".join(traceback.format_exception(caught.value))


@pytest.mark.parametrize("token", ["default:57?x", "57?x=y", "a@b?c", "a/b?c"])
def test_a_question_mark_in_a_token_has_to_be_quoted(token):
    with pytest.raises(ValueError, match="%3F"):
        cluster_url(f"hypercaches://{token}@n1")


def test_a_url_in_the_wrong_place_does_not_show_its_token():
    url = f"hypercaches://a/{SECRET}@n1"
    for line in ([url], ["get", "k", url]):
        with pytest.raises(ConfigError) as caught:
            cli.parse_line(line)
        assert SECRET not in str(caught.value)


def test_no_repr_shows_the_token():
    url = f"hypercache://{SECRET}@a"
    assert located(url)[1].token == options(URL=url).token == SECRET
    assert SECRET not in repr([cluster_url(url), located(url), options(URL=url)])


def test_arguments_of_connect_come_before_the_url_and_seeds_before_the_variable(monkeypatch):
    monkeypatch.setenv("HYPERCACHE_URL", '"hypercache://t@a,b"')
    assert located() == located("hypercache://t@a", "b")
    seeds, access = located(token="mine", tls=local_files().ca)
    assert (seeds, access.token, access.tls is None) == (("a:7946", "b:7946"), "mine", False)
    seeds, access = located("c:1, d:1")
    assert (seeds, access.token) == (("c:1", "d:1"), None)


@pytest.mark.slow
def test_flags_come_before_the_url_and_other_variables_after_it():
    url = "hypercaches://t@a?tls_ca=ca&tls_cert=cert"
    others = {"TOKEN": "other", "TLS_CA": "ca2", "TLS_CERT": "cert2", "TLS_KEY": "key2"}

    def chosen(*flags, **variables):
        got = options(*flags, **variables)
        return (*got.targets, got.token, got.tls_ca, got.tls_cert, got.tls_key)

    assert chosen(URL=url, **others) == ("a:7946", "t", "ca", "cert", None)
    assert chosen(URL="hypercaches://a", **others) == ("a:7946", *others.values())
    assert chosen(URL="hypercaches://a") == ("a:7946", None, "", None, None)
    assert chosen("--token=mine", "--tls-ca=ca3", URL=url)[:3] == ("a:7946", "mine", "ca3")
    assert chosen("--target=b:1", URL=url) == ("b:1", None, None, None, None)
    assert chosen("--url", url, TARGET="b:1")[0] == "a:7946"
    assert chosen(URL="") == chosen()
    with pytest.raises(ConfigError, match="both name nodes"):
        options(URL=url, TARGET="b:1")
    with pytest.raises(ConfigError, match="both name nodes"):
        options("--url", url, "--target=b:1")


def test_a_node_ignores_the_variable():
    assert load([], {"HYPERCACHE_URL": "hypercaches://t@a"}) == load([], {})


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["trio", "asyncio", "threads"])
async def test_every_client_connects_with_tls_by_the_variable(kind, monkeypatch):
    files, connecting = local_files(), WORLDS.get(kind, connect)
    async with town_of("websocket", certificates=Certificates(files, "none")) as town:
        url = f"hypercaches://{','.join(town.addresses)}"
        monkeypatch.setenv("HYPERCACHE_URL", f"{url}?tls_ca={files.ca}")
        with trio.fail_after(3 * PATIENCE_S):
            async with connecting(timeout=PATIENCE_S) as cache:
                assert await cache.set("k", 1)
            async with connecting(url, timeout=PATIENCE_S, required=False) as cache:
                with pytest.raises(Unavailable, match="not trusted here"):
                    await cache.get("k")
