"""Workers get PostgreSQL's own errors. The tests are in `postgres_tests.py`."""

import os
import shutil
import socket
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from tests.chaos.workers.test_sqlalchemy import run_on

pytestmark = pytest.mark.nightly


@pytest.fixture
def port():
    if (initdb := shutil.which("initdb")) is None:
        pytest.skip("PostgreSQL's initdb is not on the path")
    pytest.importorskip("psycopg")
    with socket.create_server(("127.0.0.1", 0)) as free:
        port = free.getsockname()[1]
    with tempfile.TemporaryDirectory() as data:
        if user := "postgres" if os.geteuid() == 0 else None:  # it refuses to run as root
            shutil.chown(data, user)

        def run(*command):
            subprocess.run([*command, "-D", data], user=user, cwd=data, check=True, timeout=120)

        control = Path(initdb).resolve().with_name("pg_ctl")
        run(initdb, "-U", "postgres", "-A", "trust", "--no-sync")
        run(control, "start", "-w", "-l", "log", "-o", f"-p {port} -k {data} -h 127.0.0.1 -F")
        try:
            yield port
        finally:
            run(control, "stop", "-w", "-m", "immediate")


def test_lock_waits_behave_as_in_production(port, tmp_path):
    shutil.copy(Path(__file__).with_name("postgres_tests.py"), tmp_path / "test_bank.py")
    variables = {**os.environ, "PGPORT": str(port), "PGUSER": "postgres"}
    line = [sys.executable, "-m", "pytest", "-q", "--tb=short"]
    done = subprocess.run(
        line, cwd=tmp_path, env=variables, capture_output=True, text=True, timeout=120, check=False
    )
    assert done.returncode == 0, done.stdout
    assert "6 passed" in done.stdout


def test_sqlalchemy_with_each_driver(port):
    drivers = ("psycopg", "psycopg2", "psycopg_async", "asyncpg")
    urls = [f"postgresql+{each}://postgres@localhost:{port}/postgres" for each in drivers]
    assert "24 passed" in run_on(*urls)
