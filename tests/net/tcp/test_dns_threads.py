"""Look-ups of host names, in threads."""

import queue
import socket
import threading

import pytest

from cluster.net.tcp import dns_threads


def test_a_name_is_looked_up_again_after_there_was_no_thread_for_it(monkeypatch):
    def look_up(_host, _port, flags=0):
        if flags:
            raise socket.gaierror(socket.EAI_NONAME, "no number")
        return []

    def start(_thread):
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(dns_threads, "_places", look_up)
    found = queue.SimpleQueue()
    with monkeypatch.context() as patched:
        patched.setattr(threading.Thread, "start", start)
        dns_threads.find("nodes.example", 1, found.put)
    with pytest.raises(OSError, match="can't start new thread"):
        raise found.get(timeout=10)
    dns_threads.find("nodes.example", 1, found.put)
    assert found.get(timeout=10) == []


def test_a_name_that_no_resolver_takes_has_no_address():
    """A part of a host name has at most 63 characters."""
    found = queue.SimpleQueue()
    dns_threads.find("n" * 64 + ".example", 1, found.put)
    with pytest.raises(OSError, match="invalid host name"):
        raise found.get(timeout=10)
