"""Bugs from public trackers are found with default settings, and releases with a fix pass.

Each file named after an issue is a user's test. It runs in a new process, with pinned releases
in front of the installed ones. REDIS_URL names a port that this process holds without listening.
"""

import os
import shutil
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from tests.chaos.search.test_pytest import run_pytest

pytestmark = pytest.mark.nightly

CASES = [
    # The file, its packages, and the message of its failed assertion, or None if it must pass.
    ("kombu_305", "celery==5.7.0 kombu==5.7.0", "the task was lost"),
    ("celery_once_7", "celery-once==1.2.0", "the task was queued twice"),
    ("celery_once_7", "celery-once==3.0.1", None),
    ("redis_py_2624", "redis==4.5.1 async-timeout", "another command's reply"),
    ("redis_py_2624", "redis==4.5.5 async-timeout", None),
    ("redis_py_4121", "redis==8.0.0 async-timeout", "the connection has leaked"),
    ("redis_py_4121", "redis==8.2.1 async-timeout", None),
    ("rq_2061", "rq==1.16.1", "the job is listed as failed"),
    ("rq_2061", "rq==1.16.2", None),
    ("dramatiq_431", "dramatiq==2.2.1", "the message ran twice"),
    ("arq_482", "arq==0.26.1", "the retry ran early"),
    ("walrus_183", "walrus==0.9.2 redis==4.5.5 async-timeout", "the limiter raised TypeError"),
    ("walrus_183", "walrus==0.9.3 redis==4.5.5 async-timeout", None),
]


@pytest.mark.parametrize(("name", "packages", "message"), CASES)
def test_public_bug(name, packages, message, tmp_path, monkeypatch):
    install = [sys.executable, "-m", "pip", "install", "--no-deps", "--no-compile", "--target"]
    subprocess.run(
        [*install, tmp_path / "site-packages", *packages.split()], check=True, timeout=600
    )
    monkeypatch.setenv("PYTHONPATH", str(tmp_path / "site-packages"), prepend=os.pathsep)
    shutil.copy(Path(__file__).with_name(f"{name}.py"), tmp_path / "test_bug.py")
    with socket.socket() as held:
        held.bind(("127.0.0.1", 0))
        monkeypatch.setenv("REDIS_URL", "redis://{}:{}/0".format(*held.getsockname()))
        out = run_pytest(tmp_path, "--tb=short", "test_bug.py")
    if message is None:
        assert "1 passed" in out, out
    else:
        assert "1 failed" in out, out
        assert f"AssertionError: {message}" in out, out
        assert ("replay differed" in out, "replay passed" in out) == (False, False), out
