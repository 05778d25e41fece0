"""The pytest options and hooks for `chaos.test`.

Pytest loads this file in every project that has the package, even one with its own `chaos`. So it
is installed as `pytest_hypercache_chaos`, and imports nothing of ours.

The order of a set of strings depends on the interpreter's hash seed, and a random one cannot be
passed to a replay. So a session that has collected a simulated test ends before any fixture runs,
and starts again with a fixed seed. xdist does not collect before it starts its workers, so they
always get a random seed that has a number.
"""

import atexit
import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import pytest

SECTION = "Captured simulation call"
"""The report section with a test's summary. xdist passes it on to the controller."""
HASH_SEED = "PYTHONHASHSEED"
IS_OURS = "PYTEST_HYPERCACHE_HASH_SEED"
"""Marks a hash seed that this plugin has set, and that the tests' own subprocesses must not get."""

_environment = dict(os.environ)  # before a conftest or a plugin changes it
_hash_seed = "" if sys.flags.ignore_environment else _environment.get(HASH_SEED, "")
_hash_seed = _hash_seed if _hash_seed.isdecimal() else ""
if os.environ.pop(IS_OURS, None):
    os.environ.pop(HASH_SEED, None)
_restart_in = list[Path]()


@atexit.register  # this early, it runs after the project's own exit handlers
def _restart() -> None:
    for folder in _restart_in:
        os.chdir(folder)
        sys.stdout.flush()
        command = [sys.executable, *sys.orig_argv[1:]]
        environment = _environment | {HASH_SEED: "0", IS_OURS: "1"}
        if os.name == "posix":
            os.execve(sys.executable, command, environment)  # noqa: S606 - this program
        os._exit(subprocess.call(command, env=environment))  # noqa: S603 - this program


def pytest_addoption(parser: "pytest.Parser") -> None:
    """Add the options."""
    add = parser.getgroup("hypercache", "HyperCache simulations (chaos.test)").addoption
    add("--hypercache-seeds", type=int, metavar="N", help="try N seeds in each test")
    add("--hypercache-seed", type=int, metavar="SEED", help="run this seed, or start from it")
    add("--hypercache-faults", metavar="IDS", help="run once with only these random faults")
    add("--hypercache-trace", metavar="DIR", help="save the traces of each test's last run")


def pytest_configure(config: "pytest.Config") -> None:
    """Provide the hash seed for replay commands."""
    vars(config)["hypercache_hash_seed"] = _hash_seed


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_setupnodes() -> None:
    """Give the workers a hash seed that a replay command can name."""
    if not os.environ.get(HASH_SEED, "").isdecimal():
        os.environ.update({HASH_SEED: str(hash(HASH_SEED) % 2**32), IS_OURS: "1"})  # still random


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: "pytest.Config", items: "list[pytest.Item]") -> None:
    """Restart with a fixed hash seed, unless a debugger or another program has started pytest."""
    program, *arguments = sys.orig_argv[-len(config.invocation_params.args) - 1 :]
    is_command = Path(program).stem == "pytest" and (*arguments,) == config.invocation_params.args
    is_possible = is_command and not sys.flags.ignore_environment and "pydevd" not in sys.modules
    if is_possible and not (_hash_seed or config.option.collectonly) and any(map(_search, items)):
        if reporter := config.pluginmanager.get_plugin("terminalreporter"):
            reporter.write_line(f"restarting with {HASH_SEED}=0, so that simulated tests replay")
            config.pluginmanager.unregister(reporter)
        _restart_in.append(config.invocation_params.dir)
        pytest.exit("restarting")


def _search(item: "pytest.Item") -> "Callable[[pytest.Item], None] | None":
    function = item.function if isinstance(item, pytest.Function) else None
    return getattr(function, "__dict__", {}).get("hypercache_search")


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_protocol(item: "pytest.Item") -> None:
    """Search for a failing seed before pytest runs and reports a simulated test."""
    if search := _search(item):
        search(item)


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: "pytest.Item") -> None:
    """Prepare a run of a simulated test, before any of its fixtures."""
    if test := getattr(item, "hypercache_test", None):
        test.check_setup()


@pytest.hookimpl(tryfirst=True)
def pytest_fixture_setup(request: "pytest.FixtureRequest") -> None:
    """Guard the function-scoped fixtures of a simulated test."""
    if test := getattr(request.node, "hypercache_test", None):
        test.guard_fixture()


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_makereport(item: "pytest.Item", call: "pytest.CallInfo[None]") -> None:
    """Let a simulated test see each phase of its runs."""
    if test := getattr(item, "hypercache_test", None):
        test.phase_ended(call)


def pytest_terminal_summary(terminalreporter: "pytest.TerminalReporter") -> None:
    """Say what each passing simulated test has tested."""
    lines = sorted(
        f"{report.nodeid}: {text}"
        for report in terminalreporter.stats.get("passed", ())
        for title, text in getattr(report, "sections", ())
        if title == SECTION
    )
    if lines:
        terminalreporter.section("simulated tests")
        terminalreporter.line("\n".join(lines))
