"""The log and its files are tested without Redis, and without importing other test files."""

import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[3]
FOLDERS = "tests/core/log", "tests/services/log_files"
LIST_IMPORTS = """
import runpy, sys
for path in sys.argv[1:]:
    runpy.run_path(path)
print(*sys.modules)
"""


def forbidden_imports(*paths):
    """Return what these files must not import, even indirectly."""
    command = [sys.executable, "-c", LIST_IMPORTS, *paths]
    modules = subprocess.check_output(command, cwd=ROOT, text=True, timeout=60).split()
    tests = {each for each in modules if each.startswith("tests.") and ".test_" in each}
    return tests | {"cluster.redis"}.intersection(modules)


@pytest.mark.slow
def test_the_tests_of_the_log_import_neither_redis_nor_other_tests():
    paths = [path for folder in FOLDERS for path in (ROOT / folder).rglob("*.py")]
    assert len(paths) > 10
    assert not forbidden_imports(*paths)


@pytest.mark.slow
def test_such_imports_are_found(tmp_path):
    (tmp_path / "bad.py").write_text("import cluster.redis, tests.test_folders")
    assert forbidden_imports(tmp_path / "bad.py") == {"cluster.redis", "tests.test_folders"}
