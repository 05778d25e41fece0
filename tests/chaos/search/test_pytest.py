"""`chaos.test` in another project, together with Django, pytest-trio and xdist."""

import os
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

import chaos

pytestmark = pytest.mark.slow

PLUGIN = Path(chaos.__file__).parent / "search" / "pytest_plugin.py"


def run_pytest(folder, *arguments):
    shutil.copy(PLUGIN, folder / "plugin.py")
    line = [sys.executable, "-m", "pytest", "-q", "-p", "plugin", *arguments]
    environment = os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    done = subprocess.run(
        line, cwd=folder, env=environment, capture_output=True, text=True, timeout=600, check=False
    )
    return done.stdout + done.stderr


def test_failures_are_shrunk_and_replay_in_a_new_process(tmp_path):
    shutil.copy(Path(__file__).with_name("project_tests.py"), tmp_path / "test_shop.py")
    plugins = "-p", "pytest_trio.plugin", "-o", "trio_mode=true", "-p", "xdist.plugin", "-n", "1"
    out = run_pytest(tmp_path, *plugins)
    assert "3 failed, 2 passed, 1 skipped, 1 error" in out, out
    assert "cannot use the cache's" in out
    assert "test_shop.py::test_transactions_wait_and_roll_back: 2 seeds, 2 faults" in out
    assert "warning: seed 1 passed, but now fails" in out
    assert "assert 40 == 20" in out
    queries = re.findall(r"^E .* s  (c\d  (?:UPDATE|COMMIT|SELECT))", out, re.MULTILINE)
    assert queries == [*["c1  UPDATE", "c1  COMMIT"] * 2, "c2  SELECT"]
    assert "warning: the replay passed: c1 sent another request" in out
    [fault] = set(re.findall(r"[\d.]+ s  c1 was killed .* at test_shop.py:\d+", out))

    command = re.search(r"replay: .*?pytest (.*redelivery.*)", out)[1]
    again = run_pytest(tmp_path, *shlex.split(command), "--hypercache-trace=kept")
    assert (fault in again, "assert 40 == 20" in again) == (True, True), again
    assert list(tmp_path.glob("kept/*/c1.trace"))


def test_the_plugin_imports_nothing_in_other_projects(tmp_path):
    check = "assert not {'actors', 'chaos', 'cluster', 'trio'} & sys.modules.keys()"
    (tmp_path / "test_other.py").write_text(f"import sys\ndef test_it(): {check}")
    assert "1 passed" in run_pytest(tmp_path)


def test_mistakes_are_refused():
    async def scenario(world): ...

    with pytest.raises(TypeError):
        chaos.test(lambda world: world)
    with pytest.raises(ValueError, match="seeds"):
        chaos.test(scenario, seeds=0)
    with pytest.raises(RuntimeError, match="plugin"):
        chaos.test(scenario)()
