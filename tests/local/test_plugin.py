"""The fixtures that other projects get, in a pytest of their own."""

import os
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from tests.process.kit.raw import PATIENCE_S

pytestmark = pytest.mark.process

ROOT = Path(__file__).parents[2]
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]

TESTS = """
import sys
import threading

import pytest


def test_nothing_is_loaded_before_a_fixture_is_used():
    ours = [name for name in sys.modules if name.split(".")[0] in ("cluster", "trio", "attrs")]
    assert sorted(ours) == ["cluster", "cluster.local", "cluster.local.plugin"]


@pytest.mark.parametrize("turn", range(2))
def test_each_test_has_an_empty_store(turn, hypercache, hypercache_address, hypercache_redis_url):
    import redis
    from cluster.client.blocking import connect

    assert hypercache.incr("n") == 1
    with connect(hypercache_address, timeout=60) as other:
        assert other.incr("n") == 2
    with redis.Redis.from_url(hypercache_redis_url) as client:
        assert client.get("n") == b"2"


@pytest.mark.parametrize("hypercache_options", [{"value_max": "1KiB"}])
def test_options(hypercache):
    from cluster.errors import ValueTooLarge

    with pytest.raises(ValueTooLarge):
        hypercache.set("k", b"x" * 2000)


def test_a_cluster(hypercache_cluster):
    assert [each.running for each in hypercache_cluster.nodes] == [True] * 3
    hypercache_cluster.nodes[0].stop()


def test_no_node_is_left_and_no_module_of_the_package_was_rewritten():
    assert "@pytest_ar" in globals()
    assert "@pytest_ar" not in vars(sys.modules["cluster.assembly.node"])
    assert [each for each in threading.enumerate() if each.name.startswith("cluster.local")] == []
"""


def test_a_project_has_the_fixtures_and_pays_only_if_it_uses_them(tmp_path):
    (tmp_path / "test_project.py").write_text(TESTS)
    # As pytest does for a distribution that is installed with a plugin.
    marking = "import pytest; pytest.register_assert_rewrite('cluster.assembly')"
    (tmp_path / "conftest.py").write_text(marking)
    (tmp_path / "pytest.ini").write_text("[pytest]\nfilterwarnings = error\n")
    plugin = PROJECT["entry-points"]["pytest11"]["hypercache"]
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", "-p", plugin],
        env={**os.environ, "PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        cwd=tmp_path, capture_output=True, text=True, timeout=PATIENCE_S, check=False,
    )  # fmt: skip
    assert "6 passed" in done.stdout, done.stdout + done.stderr
    assert done.returncode == 0
