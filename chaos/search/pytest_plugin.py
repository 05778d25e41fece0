"""The pytest options and hooks for `chaos.test`.

Pytest loads this file in every project that has the package, even one with its own `chaos`. So it
is installed as `pytest_hypercache_chaos`, and imports ours only for a simulated test.

The order of a set of strings depends on the interpreter's hash seed, so a replay command names it
if it is known: from the environment, or because this plugin has drawn it for xdist's workers.
"""

import os
import sys
from collections.abc import Callable
from importlib import import_module

import pytest

SECTION = "Captured simulation call"
"""The report section with a test's summary. xdist passes it on to the controller."""
HASH_SEED = "PYTHONHASHSEED"
IS_OURS = "PYTEST_HYPERCACHE_HASH_SEED"
"""Marks a hash seed that this plugin has set, and that the tests' own subprocesses must not get."""

_hash_seed = "" if sys.flags.ignore_environment else os.environ.get(HASH_SEED, "")
if os.environ.pop(IS_OURS, None):
    os.environ.pop(HASH_SEED, None)


def pytest_addoption(parser: "pytest.Parser") -> None:
    """Add the options."""
    add = parser.getgroup("hypercache", "HyperCache simulations (chaos.test)").addoption
    add("--hypercache-seeds", type=int, metavar="N", help="try N seeds in each test")
    add("--hypercache-seed", type=int, metavar="SEED", help="run this seed, or start from it")
    add("--hypercache-faults", metavar="IDS", help="run once with only these random faults")
    add("--hypercache-trace", metavar="DIR", help="save the traces of each test's last run")


def pytest_configure(config: "pytest.Config") -> None:
    """Provide the hash seed for replay commands."""
    vars(config)["hypercache_hash_seed"] = _hash_seed if _hash_seed.isdecimal() else ""


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_setupnodes() -> None:
    """Give the workers a hash seed that a replay command can name."""
    if not os.environ.get(HASH_SEED, "").isdecimal():
        os.environ.update({HASH_SEED: str(hash(HASH_SEED) % 2**32), IS_OURS: "1"})  # still random


def pytest_collection_finish(session: "pytest.Session") -> None:
    """Add the hooks that guard fixtures, if a simulated test is going to run."""
    if any(map(_search, session.items)):
        import_module("chaos.search.fixture_guard").add_hooks(session.config)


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
