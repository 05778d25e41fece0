"""The code of docs/install.md and docs/testing.md works as it is pasted."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
import trio

from cluster.launch import launch_cluster
from tests.process.kit.raw import PATIENCE_S, PATIENT

pytestmark = pytest.mark.process

ROOT = Path(__file__).parents[3]
PAGE = (ROOT / "docs" / "install.md").read_text()
CODE = re.compile(r"^```python\n(.*?)^```$", re.MULTILINE | re.DOTALL)
[SERVICE] = CODE.findall(PAGE)
MORE_TESTS, *SCRIPTS = CODE.findall((ROOT / "docs" / "testing.md").read_text())


def environment(**variables):
    """Return the environment for a program from the page."""
    return {**os.environ, "PYTHONPATH": os.pathsep.join([PATIENT, str(ROOT)]), **variables}


async def run(*command, **options):
    with trio.fail_after(PATIENCE_S):
        return await trio.run_process(
            [sys.executable, *command],
            capture_stdout=True,
            capture_stderr=True,
            check=False,
            **options,
        )


async def test_a_service_uses_a_node(tmp_path):
    async with launch_cluster(1, log_dir=tmp_path / "nodes") as cluster:
        node = cluster.nodes[0].ws
        done = await run("-c", SERVICE, env=environment(CACHE_NODES=node))
        assert (done.stdout, done.stderr) == (b"{'name': 'Ada'} 2\n", b"")


async def test_a_service_starts_and_serves_without_the_cache(tmp_path):
    (tmp_path / "service.py").write_text(SERVICE.replace('cache.get("visits:ada")', '"-"'))
    done = await run("service.py", cwd=tmp_path, env=environment(CACHE_NODES="127.0.0.1:1"))
    assert done.stdout.count(b"not counted: ") == 3
    assert done.stdout.endswith(b"{'name': 'Ada'} -\n")
    assert done.stderr == b""


async def test_a_script_needs_no_server(tmp_path):
    script = "".join(SCRIPTS).replace("/var/lib/shop", str(tmp_path))
    done = await run("-c", script, env=environment())
    assert (done.stdout, done.stderr) == (b"hello\n1\n", b"")


def test_the_fixtures_give_tests_nodes(tmp_path):
    (tmp_path / "test_more.py").write_text(MORE_TESTS)
    (tmp_path / "pytest.ini").write_text("[pytest]\n")
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", "-p", "pytest_hypercache_cluster"],
        env=environment(PYTEST_DISABLE_PLUGIN_AUTOLOAD="1"),
        cwd=tmp_path, capture_output=True, text=True, timeout=PATIENCE_S, check=False,
    )  # fmt: skip
    assert "2 passed" in done.stdout, done.stdout
