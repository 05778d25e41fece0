"""A node refuses unprotected ports and files before it binds anything."""

import socket
from contextlib import closing
from pathlib import Path

import pytest
import trio

from cluster.assembly import boots
from cluster.config import load
from cluster.errors import ConfigError
from cluster.gateway.access.exposed_ports import CREATE_CREDENTIALS
from cluster.process.descriptors import ConnectionBudget
from tests.kit.certificates import Office

STRICT = '[peer]\nsecret_file = "peer.secret"\n'
WITHOUT_SECRET = f"{STRICT}required = false\n"
ANONYMOUS = f'{STRICT}[anonymous]\nscopes = ["read"]\n'
TLS = "--tls-cert node.pem --tls-key node.key --tls-ca ca.pem"
NAMES = {"here": ["127.0.1.1", "::1"], "both": ["127.0.0.1", "10.0.0.1"], "localhost": ["10.0.0.1"]}


@pytest.fixture(autouse=True)
def machine(tmp_path, monkeypatch):
    """Work in a folder with identities, know only `NAMES`, and open no port."""
    look_up = socket.getaddrinfo

    def looked_up(host, port, family=0, kind=0, protocol=0, flags=0):
        name = host.decode() if isinstance(host, bytes) else host
        flags |= socket.AI_NUMERICHOST
        hosts = NAMES.get(name, [name])
        return [x for each in hosts for x in look_up(each, port, family, kind, protocol, flags)]

    async def no_listeners(*_):
        return []

    monkeypatch.setattr(socket, "getaddrinfo", looked_up)
    monkeypatch.setattr(boots, "open_http", no_listeners)
    monkeypatch.setattr(boots, "open_resp", no_listeners)
    monkeypatch.setattr(boots, "check_parser", lambda _: None)
    monkeypatch.setattr(boots, "plugins_of", lambda _: None)
    monkeypatch.chdir(tmp_path)
    Path("auth.toml").write_text(STRICT)
    Path("peer.secret").write_text("s" * 64)


@pytest.fixture
def certificates(tmp_path):
    office = Office(tmp_path)
    office.files("node")
    Path("ca.pem").write_text(Path(office.ca).read_text())


def opened(line):
    config = load([*line.split(), "--advertise", "n1:7946"], {})
    return closing(trio.run(boots.Boots.open, config, ConnectionBudget()))


def refusal(line):
    """Return the error of a node with these options, or "" if it would start."""
    try:
        with opened(line):
            return ""
    except ConfigError as error:
        return str(error)


def reload(node):
    for each in node._files._followed:
        each.read()()


@pytest.mark.parametrize("flag", ["--bind", "--http", "--resp", "--resp-ordered"])
@pytest.mark.parametrize(
    "host", ["0.0.0.0", "0", "[::]", "10.0.0.1", "[fd00::1]", "both", "localhost", "unknown"]
)
def test_every_port_beyond_loopback_needs_credentials_or_an_explicit_choice(flag, host):
    port = f"{flag} {host}:1"
    said = refusal(f"{port} --data-dir data")
    assert said.startswith(port)
    assert CREATE_CREDENTIALS in said
    assert not Path("data").exists()
    assert refusal(f"{port} --auth-file auth.toml") == refusal(f"{port} --insecure") == ""


@pytest.mark.parametrize("host", ["127.0.0.1", "127.0.0.2", "[::1]", "here"])
def test_loopback_needs_nothing(host):
    Path("auth.toml").write_text(WITHOUT_SECRET)
    assert refusal(f"--bind {host}:1") == refusal(f"--bind {host}:1 --auth-file auth.toml") == ""


def test_a_transport_is_local_only_at_an_address_that_says_so():
    assert not refusal("--transport my:Transport --bind 127.0.0.1:1")
    assert CREATE_CREDENTIALS in refusal("--transport my:Transport --bind here:1")


@pytest.mark.parametrize(
    ("rules", "part"), [(WITHOUT_SECRET, "required = false"), (ANONYMOUS, "[anonymous]")]
)
def test_permissive_identities_need_an_explicit_choice_at_startup_and_on_reload(rules, part):
    line = "--http 0.0.0.0:1 --auth-file auth.toml"
    with opened(line) as strict, opened(f"{line} --insecure") as insecure:
        before = strict._identities.authority.rules
        Path("auth.toml").write_text(rules)
        with pytest.raises(ConfigError, match="--insecure"):
            reload(strict)
        assert strict._identities.authority.rules is before
        reload(insecure)
        assert insecure._identities.authority.rules != before
    assert f"remove {part}" in refusal(line)


@pytest.mark.slow
@pytest.mark.usefixtures("certificates")
def test_tls_suffices_only_if_every_caller_needs_a_certificate():
    line = f"--bind 0.0.0.0:1 {TLS}"
    for options in ("none", "optional", "required --tls-mode prefer"):
        assert CREATE_CREDENTIALS in refusal(f"{line} --tls-client-auth {options}")
    assert not refusal(f"{line} --tls-client-auth required")
    assert not refusal(f"{line} --tls-mode prefer --auth-file auth.toml")


@pytest.mark.slow
@pytest.mark.usefixtures("certificates")
@pytest.mark.parametrize("name", ["auth.toml", "peer.secret", "node.key", "node.pem", "ca.pem"])
def test_world_writable_files_are_refused_at_startup_and_on_reload(name):
    line = f"--auth-file auth.toml {TLS} --insecure"
    with opened(line) as node:
        Path(name).chmod(0o602)
        assert any(each.is_to_be_read() or each.is_to_be_read() for each in node._files._followed)
        with pytest.raises(ConfigError, match=f"can change {name}"):
            reload(node)
        assert f"can change {name}" in refusal(line)
        Path(name).chmod(0o600)
        reload(node)
