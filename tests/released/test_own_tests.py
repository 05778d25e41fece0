"""The run of a release's own tests reports whatever would make it prove nothing."""

import subprocess

import pytest

from tests.released.moved_modules import MOVED, with_new_imports
from tests.released.own_tests import problems_of, run_suites

FILES = {
    "test_some.py": """
import pytest

@pytest.fixture
def leak():
    yield
    raise OSError

def test_passes(): pass
def test_leaks(leak): pass
from json import loads
test_defined_elsewhere = loads

@pytest.mark.parametrize("number", [0, 1])
def test_changed(number): assert number
""",
    "test_moved.py": "import a_module_that_has_moved",
    "test_skipped.py": "import pytest\ndef test_skipped(): pytest.skip()",
}


@pytest.fixture
def release(tmp_path):
    (tmp_path / "tests").mkdir()
    (tmp_path / "pytest.ini").touch()
    for name, text in FILES.items():
        (tmp_path / "tests" / name).write_text(text)
    return tmp_path


@pytest.mark.slow
def test_failures_needless_exceptions_and_idle_suites_are_reported(release):
    suites = [*FILES, "gone/*"]
    exceptions = {"test_some.py::test_changed": "", "test_some.py::test_passes": ""}
    assert problems_of(run_suites(release, suites), suites, exceptions) == [
        "fails: test_moved.py::tests.test_moved",
        "fails: test_some.py::test_defined_elsewhere",
        "fails: test_some.py::test_leaks",
        "exception that does not fail: test_some.py::test_passes",
        "no test ran: test_skipped.py",
        "no test ran: gone/*",
    ]


@pytest.mark.slow
def test_an_aborted_run_is_an_error(release):
    (release / "tests" / "test_some.py").write_text(
        "def test_passes(): pass\ndef test_aborts(): raise KeyboardInterrupt"
    )
    with pytest.raises(subprocess.CalledProcessError):
        run_suites(release, ["test_some.py"])


def test_a_run_without_tests_is_reported(tmp_path):
    assert problems_of(run_suites(tmp_path, ["*"]), ["*"], {}) == ["no test ran: *"]


def test_imports_of_moved_modules_are_redirected(monkeypatch):
    moved = {
        "chaos.table.illnesses": "chaos.table.failures",
        "chaos.table": "chaos._selftest.failure_matrix",
        "cluster.client.machine.silence": "cluster.client.machine.probing",
    }
    monkeypatch.setitem(MOVED, "release", moved)
    source = "from chaos.table.illnesses import A\nfrom cluster.client.machine import silence\n"
    assert with_new_imports(source, "release").splitlines() == [
        "from chaos._selftest.failure_matrix.failures import A",
        "from cluster.client.machine import probing as silence",
    ]
