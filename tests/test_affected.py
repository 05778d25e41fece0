"""`.ci/affected.py` finds the tests that a change can affect."""

import importlib.util
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow  # it needs ruff, which the fast tests do not install

ROOT = Path(__file__).parents[1]
FILES = {
    "pyproject.toml": "",
    ".importlinter": "",
    "README.md": "",
    "shop/__init__.py": "",
    "shop/prices.py": "",
    "shop/cart.py": "def total():\n    from shop import prices",
    "shop/server.py": "",
    "chaos/scenarios/storm.py": "",
    "chaos/runner/scenario.py": "",
    "tests/test_cart.py": "import shop.cart",
    "tests/test_scenarios.py": "import chaos.runner.scenario",
    "tests/test_pages.py": "HERE = __file__",
    "tests/served/conftest.py": "COMMAND = '-m', 'shop.server'",
    "tests/served/test_server.py": "",
}


def git(*arguments):
    settings = "-c", "user.name=A", "-c", "user.email=a@example.org", "-c", "commit.gpgsign=false"
    subprocess.run(["git", *settings, *arguments], check=True, capture_output=True)


@pytest.fixture
def script(tmp_path, monkeypatch):
    """The script as a module, pointed at a small repository in the current directory."""
    monkeypatch.chdir(tmp_path)
    for name, text in FILES.items():
        Path(name).parent.mkdir(parents=True, exist_ok=True)
        Path(name).write_text(text)
    git("init")
    git("add", ".")
    git("commit", "-m", "Begin")
    spec = importlib.util.spec_from_file_location("affected", ROOT / ".ci" / "affected.py")
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    module.ROOT = tmp_path
    return module


def chosen(script, since="HEAD"):
    return {test.stem for test in script.affected_tests(script.changed_files(since))}


@pytest.mark.parametrize(
    ("edited", "users"),
    [
        ("shop/prices.py", {"test_cart"}),
        ("shop/server.py", {"test_server"}),
        ("shop/__init__.py", {"test_cart", "test_server"}),
        ("chaos/scenarios/storm.py", {"test_scenarios"}),
        ("tests/test_new.py", {"test_new"}),
        ("README.md", set()),
    ],
)
def test_a_file_affects_its_users_and_the_tests_that_read_files(script, edited, users):
    Path(edited).write_text("# edited")
    assert chosen(script) == users | {"test_pages"}


@pytest.mark.parametrize("edited", ["pyproject.toml", ".importlinter"])
def test_settings_affect_all_tests(script, edited):
    Path(edited).write_text("# edited")
    assert chosen(script) == {"tests"}


def test_a_moved_module_affects_all_tests(script):
    git("mv", "shop/cart.py", "shop/basket.py")
    assert chosen(script) == {"tests"}


def test_a_commit_counts_if_it_came_after_the_named_one(script):
    Path("shop/prices.py").write_text("# edited")
    git("commit", "-am", "Edit")
    assert chosen(script) == set()
    assert chosen(script, since="HEAD~") == {"test_cart", "test_pages"}


def test_all_checks_run_and_each_failure_is_named(script, monkeypatch):
    Path("README.md").write_text("# edited")
    monkeypatch.setattr(sys, "argv", ["affected.py"])
    script.passes = lambda tool, *_: tool == "ruff"
    with pytest.raises(SystemExit, match="FAILED: lint-imports, mypy, pytest"):
        script.main()


def test_the_loaders_and_their_folders_exist(script):
    for folder, loader in script.LOADERS.items():
        assert (ROOT / folder).is_dir()
        assert (ROOT / loader).is_file()
