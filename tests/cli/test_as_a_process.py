"""The command as a shell runs it: Ctrl-C, a closed pipe, no terminal, a full disk."""

import os
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
GUARD_S = 60


def start(*arguments, **streams):
    environment = {name: os.environ[name] for name in os.environ if name != "PYTHONUNBUFFERED"}
    command = [sys.executable, "-m", "cluster", *arguments]
    return subprocess.Popen(command, cwd=ROOT, env=environment, stderr=subprocess.PIPE, **streams)


@pytest.fixture
def silent():
    """Listen for connections, and never answer."""
    with socket.socket() as listener:
        listener.bind(("127.0.0.1", 0))
        listener.listen()
        listener.settimeout(GUARD_S)
        yield listener


@pytest.mark.slow
@pytest.mark.parametrize("command", [("get", "k"), ("status",)])
def test_ctrl_c_ends_it_without_a_traceback(silent, command):
    target = f"127.0.0.1:{silent.getsockname()[1]}"
    with start(*command, "--target", target, "--timeout", "1h") as process:
        accepted, _ = silent.accept()
        with accepted:
            process.send_signal(signal.SIGINT)
            _, complaint = process.communicate(timeout=GUARD_S)
    assert (process.returncode, complaint) == (130, b"")


@pytest.mark.slow
def test_a_reader_that_has_left_is_no_error():
    with start("--help", stdout=subprocess.PIPE) as process:
        process.stdout.close()
        assert process.stderr.read() == b""
        assert process.wait(GUARD_S) == 0


@pytest.mark.slow
@pytest.mark.skipif(not Path("/dev/full").exists(), reason="needs /dev/full")
def test_a_full_disk_is_told():
    with Path("/dev/full").open("wb") as full, start("--version", stdout=full) as process:
        _, complaint = process.communicate(timeout=GUARD_S)
    assert process.returncode == 3
    assert complaint == b"hypercache: the output cannot be written: No space left on device\n"
