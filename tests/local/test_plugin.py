"""The fixtures that other projects get, in a pytest of their own."""

import os
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from tests.process.kit.raw import PATIENCE_S

pytestmark = pytest.mark.process

ROOT = Path(__file__).parents[2]
PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())

TESTS = """
import sys
import threading

import pytest


def test_nothing_is_loaded_before_a_fixture_is_used():
    ours = [name for name in sys.modules if name.split(".")[0] in ("cluster", "trio", "attrs")]
    assert ours == []
    assert [each for each in sys.meta_path if "hypercache" in type(each).__module__] == []


@pytest.mark.parametrize("tool", ["freezegun.freeze_time", "time_machine.travel"])
def test_nodes_keep_the_true_time(tool, request):
    import pkgutil, time, redis

    freeze, now = pkgutil.resolve_name(tool), time.time()
    with freeze("2024-01-01", tick=False):
        url = request.getfixturevalue("hypercache_redis_url").removesuffix("0") + "16"
        cache = request.getfixturevalue("hypercache")
        cache.set("short", 1, ttl=0.01)
        cache.set("long", 1, ttl=3600)
    with freeze("2100-01-01", tick=False), redis.from_url(url, socket_timeout=60) as queue:
        assert queue.blpop("jobs", 0.1) is None
        assert cache.get_many(["short", "long"]) == {"long": 1}
        assert now - 1 < queue.time()[0] < now + 3600


@pytest.mark.parametrize("turn", range(2))
def test_each_store_is_empty(turn, hypercache, hypercache_address, hypercache_redis_url, request):
    import redis
    from cluster.client.blocking import connect

    assert hypercache.incr("n") == 1
    with connect(hypercache_address, timeout=60) as other:
        assert other.incr("n") == 2
    with redis.Redis.from_url(hypercache_redis_url) as client:
        assert client.get("n") == b"2"
    with redis.Redis.from_url(request.getfixturevalue("hypercache_ordered_redis_url")) as client:
        assert client.incr("n") == 1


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


def run_pytest(project, site, *arguments, code=0):
    """Run the tests of a project, with the files of the wheel in a directory of their own."""
    wheel = PROJECT["tool"]["hatch"]["build"]["targets"]["wheel"]
    for source, name in wheel["force-include"].items():
        shutil.copy(ROOT / source, site / name)
    for name in wheel["packages"]:
        (site / name).symlink_to(ROOT / name)
    (project / "pytest.ini").write_text("[pytest]\nfilterwarnings = error\n")
    plugin = PROJECT["project"]["entry-points"]["pytest11"]["hypercache"]
    done = subprocess.run(
        [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", "-p", plugin, *arguments],
        env={**os.environ, "PYTHONPATH": os.pathsep.join([str(site), *sys.path]),
             "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
        cwd=project, capture_output=True, text=True, timeout=PATIENCE_S, check=False,
    )  # fmt: skip
    assert done.returncode == code, done.stdout + done.stderr
    return done.stdout


def test_a_project_has_the_fixtures_and_pays_only_if_it_uses_them(tmp_path, tmp_path_factory):
    (tmp_path / "test_project.py").write_text(TESTS)
    # As pytest does for a distribution that is installed with a plugin.
    marking = "import pytest; pytest.register_assert_rewrite('cluster')"
    (tmp_path / "marking.py").write_text(marking)
    assert "8 passed" in run_pytest(tmp_path, tmp_path_factory.mktemp("site"), "-p", "marking")


@pytest.mark.parametrize("name", ["cluster", "actors"])
def test_a_project_may_have_our_names_until_it_uses_a_fixture(name, tmp_path, tmp_path_factory):
    (tmp_path / f"{name}.py").write_text("K = 3")
    (tmp_path / "test_it.py").write_text(
        f"import {name}\ndef test_own(): assert {name}.K == 3\ndef test_ours(hypercache): pass"
    )
    said = run_pytest(tmp_path, tmp_path_factory.mktemp("site"), code=1)
    assert "1 passed, 1 error" in said
    assert f"{name}.py hides HyperCache's package" in said
