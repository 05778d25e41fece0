"""The notifications of a node to a service manager."""

import socket
import sys

import pytest
from loguru import logger

from cluster.process.service_manager import READY, STOPPING, notify
from tests.kit.sockets import unix_socket_path


@pytest.fixture
def manager():
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as manager:
        manager.settimeout(30)
        yield manager


async def test_states_reach_the_socket_of_the_service_manager(manager, monkeypatch):
    with unix_socket_path() as path:
        manager.bind(path)
        monkeypatch.setenv("NOTIFY_SOCKET", path)
        await notify(READY)
        await notify(STOPPING)
    assert [manager.recv(99), manager.recv(99)] == [b"READY=1\nSTATUS=", b"STOPPING=1"]


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has abstract names")
async def test_the_socket_may_have_an_abstract_name(manager, monkeypatch):
    manager.bind("")  # the system chooses an abstract name
    monkeypatch.setenv("NOTIFY_SOCKET", "@" + manager.getsockname()[1:].decode())
    await notify(READY)
    assert manager.recv(99) == READY


async def test_a_socket_that_is_gone_is_only_logged(monkeypatch):
    with unix_socket_path() as path:
        monkeypatch.setenv("NOTIFY_SOCKET", path)
    lines = []
    sink = logger.add(lines.append, format="{message}")
    await notify(READY)
    logger.remove(sink)
    [line] = lines
    assert "cannot send READY=1 to the service manager: No such file" in line
