"""The pytest options and hooks for `chaos.test`.

Pytest loads this file in every project that has the package, even one with its own `chaos`. So it
is installed as `pytest_hypercache_chaos`, and imports nothing of ours.
"""

import pytest

SECTION = "Captured simulation call"
"""The report section with a test's summary. xdist passes it on to the controller."""


def pytest_addoption(parser: "pytest.Parser") -> None:
    """Add the options."""
    add = parser.getgroup("hypercache", "HyperCache simulations (chaos.test)").addoption
    add("--hypercache-seeds", type=int, metavar="N", help="try N seeds in each test")
    add("--hypercache-seed", type=int, metavar="SEED", help="run this seed, or start from it")
    add("--hypercache-faults", metavar="IDS", help="run once with only these random faults")
    add("--hypercache-trace", metavar="DIR", help="save the traces of each test's last run")


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_protocol(item: "pytest.Item") -> None:
    """Search for a failing seed before pytest runs and reports a simulated test."""
    function = item.function if isinstance(item, pytest.Function) else None
    if search := getattr(function, "__dict__", {}).get("hypercache_search"):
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
