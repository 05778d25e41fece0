"""Host names and their addresses."""

import socket

import pytest
import trio

from cluster.net.tcp.dns import addresses_of, is_name
from tests.kit.threads import refuse_a_thread


@pytest.mark.parametrize(
    ("address", "name"),
    [("10.0.0.1:1", False), ("[::1]:1", False), ("[fe80::1%eth0]:1", False), ("n1:1", True)],
)
def test_names_are_told_from_addresses(address, name):
    assert is_name(address) is name


async def test_a_name_that_no_resolver_takes_stands_for_nothing():
    """A part of a host name has at most 63 characters."""
    assert await addresses_of("n" * 64 + ".example:7946") == []


async def test_a_name_is_unknown_while_no_thread_can_start(monkeypatch):
    refuse_a_thread(monkeypatch)
    assert await addresses_of("localhost:7946") == []
    assert await addresses_of("localhost:7946") == ["localhost:7946"]


@pytest.mark.parametrize(
    ("hosts", "found"),
    [
        (["10.0.0.3", "10.0.0.2", "10.0.0.2", "fd00::1"], ["10.0.0.2:7946", "10.0.0.3:7946"]),
        (["10.0.0.2", "fd00::2", "fd00::1"], ["[fd00::1]:7946", "[fd00::2]:7946"]),
        (["127.0.0.1", "::1"], ["all.example:7946"]),  # one machine
        ([], []),
    ],
)
async def test_a_name_may_stand_for_several_machines(hosts, found, monkeypatch):
    """Only the family with more addresses counts, since a machine may have one of each."""

    async def look_up(_host, port, **_):
        if not hosts:
            raise socket.gaierror(-2, "unknown")
        return [
            (socket.AF_INET6 if ":" in each else socket.AF_INET, 1, 6, "", (each, port))
            for each in hosts
        ]

    monkeypatch.setattr(trio.socket, "getaddrinfo", look_up)
    assert await addresses_of("all.example:7946") == found
