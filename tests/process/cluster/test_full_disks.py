"""Real nodes on small volumes refuse a Celery backlog early, and let a worker drain it."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = [pytest.mark.process, pytest.mark.nightly]

UNSHARE = ["unshare", "--map-root-user", "--mount"]


def test_a_backlog_fills_three_disks_and_drains_after_a_restart(tmp_path):
    mount = [*UNSHARE, "mount", "-t", "tmpfs", "disk", tmp_path]
    if not shutil.which("unshare") or subprocess.call(mount):
        pytest.skip("needs unshare, to mount a tmpfs")
    program = [sys.executable, "-m", "tests.process.kit.full_disks", tmp_path, "6", "10000"]
    subprocess.run([*UNSHARE, *program], cwd=Path(__file__).parents[3], check=True, timeout=500)
