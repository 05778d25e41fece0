"""Listening: both families behind `[::]`, all addresses of a name, and refusals."""

import errno
import socket

import pytest
import trio

from cluster.net.addresses import format_address
from cluster.net.tcp.bind import fix_of, open_listeners
from cluster.net.tcp.error_texts import system_text
from tests.kit.sockets import further_loopbacks, is_address_here


@pytest.fixture
def opened():
    """Sockets that are closed after the test."""
    sockets = []
    yield sockets
    for each in sockets:
        each.close()


def resolve_names_to(monkeypatch, *addresses):
    """Let every host name resolve to these addresses."""

    async def look_up(host, port, **_):
        return [
            (socket.AF_INET6 if ":" in each else socket.AF_INET, 1, 6, "", (each, port))
            for each in addresses
        ]

    monkeypatch.setattr(trio.socket, "getaddrinfo", look_up)


async def connects(host, port):
    async with await trio.open_tcp_stream(host, port):
        return True


@pytest.mark.parametrize("dual", [True, False])
async def test_every_interface_of_ipv6_takes_ipv4_too(dual, opened, monkeypatch):
    if not is_address_here("::1"):
        pytest.skip("this machine has no IPv6 loopback")
    monkeypatch.setattr(socket, "has_dualstack_ipv6", lambda: dual)
    opened += await open_listeners("[::]:0", backlog=5)
    assert len(opened) == (1 if dual else 2)
    [port] = {each.getsockname()[1] for each in opened}
    assert await connects("127.0.0.1", port)
    assert await connects("::1", port)


async def test_a_name_is_bound_at_all_its_addresses_on_one_port(opened, monkeypatch):
    [second] = further_loopbacks(1)
    resolve_names_to(monkeypatch, "127.0.0.1", second)
    opened += await open_listeners("both.example:0", backlog=5)
    hosts, ports = zip(*(each.getsockname()[:2] for each in opened), strict=True)
    assert hosts == ("127.0.0.1", second)
    assert len(set(ports)) == 1


async def test_an_address_that_this_machine_lacks_is_left_out_unless_it_is_the_only_one(
    opened, monkeypatch
):
    resolve_names_to(
        monkeypatch, "192.0.2.1", "127.0.0.1"
    )  # the first is for documentation, RFC 5737
    opened += await open_listeners("both.example:0", backlog=5)
    assert [each.getsockname()[0] for each in opened] == ["127.0.0.1"]
    resolve_names_to(monkeypatch, "192.0.2.1")
    with pytest.raises(OSError, match=r".") as caught:
        await open_listeners("gone.example:0", backlog=5)
    assert caught.value.errno == errno.EADDRNOTAVAIL
    assert "no interface" in fix_of(caught.value, "--bind")


async def test_a_taken_port_is_refused_and_leaves_nothing_open(opened, monkeypatch):
    [second] = further_loopbacks(1)
    opened += await open_listeners(format_address(second, 0), backlog=5)
    port = opened[0].getsockname()[1]
    resolve_names_to(monkeypatch, "127.0.0.1", second)
    with pytest.raises(OSError, match="in use") as caught:
        await open_listeners(f"both.example:{port}", backlog=5)
    assert "another port with --http" in fix_of(caught.value, "--http")
    resolve_names_to(monkeypatch, "127.0.0.1")
    opened += await open_listeners(f"one.example:{port}", backlog=5)


def test_reasons_of_lookups_are_not_those_of_the_system():
    assert system_text(socket.gaierror(2, "name unknown")) == "name unknown"
    assert system_text(OSError(errno.EADDRINUSE, "words of a library")) == "Address already in use"
