"""Clients and commands without the names that only Unix has. None of this runs on Windows."""

import errno
import select
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from cluster import local
from cluster.net.tcp.bind import bound_address
from cluster.net.tcp.error_texts import system_text
from cluster.net.tcp.polling import FAILED, READABLE, WRITABLE, SelectPoll
from tests.kit.certificates import local_files


@pytest.mark.process
def test_clients_and_commands_work_and_the_rest_says_why_not(tmp_path):
    files = local_files()
    with local.node(trace=tmp_path / "node.trace"):
        pass
    with (
        local.node(tls_cert=files.cert, tls_key=files.key, tls_ca=files.ca) as node,
        socket.socket() as closed,
    ):
        closed.bind(("127.0.0.1", 0))
        program = sys.executable, Path(__file__).with_name("program.py")
        line = [*program, node.address, files.ca, bound_address(closed)]
        ended = subprocess.run(line, cwd=tmp_path, capture_output=True, timeout=300, check=False)
    assert (ended.returncode, b"Traceback" in ended.stderr) == (0, False), ended.stderr.decode()


def test_select_reports_events_as_poll_does_and_outlives_a_closed_socket():
    poll = SelectPoll()
    one, other = socket.socketpair()
    with one, other:
        poll.register(one.fileno(), READABLE | WRITABLE)
        poll.register(other.fileno(), READABLE)
        assert poll.poll(0) == [(one.fileno(), WRITABLE)]
        other.send(b"!")
        assert poll.poll(0) == [(one.fileno(), READABLE | WRITABLE)]
    assert poll.poll(0) == []


def test_select_is_called_as_windows_needs_it(monkeypatch):
    """Windows refuses three empty lists, and reports a failed connect in the third list."""

    def refusing(reading, writing, failing, _timeout_s):
        assert reading or writing or failing
        return [], [], failing

    monkeypatch.setattr(select, "select", refusing)
    poll = SelectPoll()
    assert poll.poll(0) == []
    poll.register(7, WRITABLE)
    assert poll.poll(0) == [(7, FAILED)]


def test_errors_of_windows_are_named(monkeypatch):
    monkeypatch.setitem(errno.errorcode, 10061, "WSAECONNREFUSED")
    assert system_text(OSError(10061, "Unknown error")) == "WSAECONNREFUSED"
    error = OSError(errno.EINVAL, "refused")
    error.winerror = 1225
    assert system_text(error) == "refused"
