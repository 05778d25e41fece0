"""Runs the last release's own tests of public interfaces against today's code.

    python -m tests.released.own_tests [--release COMMIT] [--code COMMIT]

A change that breaks a program usually edits the test that would have noticed. So the tests, their
kits and the manual come from the release's commit, and only the product is replaced. Imports
of private modules that have moved are updated.
"""

# ruff: noqa: T201 - a command that prints its result

import argparse
import os
import shutil
import subprocess
import sys
import tempfile
from fnmatch import fnmatchcase
from pathlib import Path
from xml.etree import ElementTree as ET

import pytest

from tests.process.cluster.test_rolling_upgrade import LAST_RELEASE, ROOT
from tests.released.moved_modules import with_new_imports

PRODUCT = ("actors", "chaos", "cluster")
SUITES = (
    "actors/messaging/*",
    "actors/runtime/*",
    "actors/test_cli.py",
    "actors/test_harness.py",
    "chaos/workers/*",
    "cli/backups/test_backup.py",
    "cli/commands/*",
    "cli/test_main.py",
    "client/caching/test_*",
    "client/methods/*",
    "client/test_alike.py",
    "client/test_flask.py",
    "client/test_guessed_calls.py",
    "client/test_limiting.py",
    "client/test_url.py",
    "cluster/requests/test_atomic.py",
    "cluster/requests/test_client_prefix.py",
    "cluster/requests/test_operations.py",
    "config/*",
    "django/*",
    "local/*",
    "management/http/test_actor.py",
    "management/http/test_*_endpoints.py",
    "redis/port/test_every_way.py",
    "redis/port/test_transactions.py",
    "released/*",
    "test_errors.py",
)
"""Patterns of files in the release's `tests/`."""
MARKERS = "not (swarm or nightly or soak or browser)"
TIMEOUT_S = 3600
HANG_S = 300
"""A test that takes this long ends the run with its traceback."""

REWORDED = (
    "client/methods/test_methods.py::test_bad_arguments_are_refused_before_anything_is_sent",
    "client/methods/test_methods.py::test_of_a_batch_all_is_stored_but_what_is_too_large",
    "cluster/requests/test_atomic.py::test_counters",
    "cluster/requests/test_operations.py::test_invalid_keys_and_values_raise_and_store_nothing",
    "management/http/test_actor.py::test_refusals[/internal/get?key=-400-InvalidKey-1 to 1024]",
    (
        "management/http/test_batch_endpoints.py::test_a_bad_batch_is_refused_as_a_whole"
        "[get_many-body3-1 to 1024]"
    ),
    "management/http/test_data_endpoints.py::test_refusals[cache/-PUT---400-1 to 1024]",
    "management/http/test_data_endpoints.py::test_refusals[path3-GET---400-1 to 1024]",
    (
        "management/http/test_data_endpoints.py::test_refusals"
        "[cache/k?ttl=-PUT--v-400-ttl must be a number of 0.001 to 3153600000]"
    ),
)
EXCEPTIONS = {
    "3d62ef34": {
        "actors/test_cli.py::test_bad_arguments_are_refused": (
            "it expects `--slow FILE` to be refused, which now works"
        ),
        **dict.fromkeys(REWORDED, "it quotes an error message that has been reworded"),
        "chaos/workers/test_workers.py::test_a_hanging_worker_fails_with_its_stack": (
            "it expects two workers to hang on one `threading.Lock`, which each now has to itself"
        ),
        "chaos/workers/test_workers.py::test_code_that_did_not_run_cannot_pass": (
            "it expects a worker's thread to be refused, which now runs"
        ),
        "chaos/workers/test_workers.py::test_what_cannot_be_simulated_is_refused": (
            "it expects threads and asyncio to be refused, which now run"
        ),
        "client/methods/test_lock_line.py::test_slow_nodes_get_a_release_once": (
            "it counts requests, and a long lock now takes one more to confirm itself"
        ),
        "client/methods/test_methods.py::test_the_deadline_is_kept_and_told": (
            "it expects the error to say that the node had the request, which a client cannot know"
        ),
        "django/test_django_redis.py::test_a_failed_request_leaves_no_lock_behind": (
            "it expects `Timeout` after one failed request, which the lock now retries"
        ),
        "local/test_plugin.py::test_a_project_has_the_fixtures_and_pays_only_if_it_uses_them": (
            "it expects the import hook that kept pytest from rewriting our asserts, "
            "which broke the import hooks of other packages"
        ),
    },
}
"""For each release, its tests that have to fail today, and why no correct program notices.

A name without `[...]` stands for all parameters. A new release starts without exceptions.
"""
LEFT_OUT = {
    "3d62ef34": (
        # It takes the lock's new stamp for a waiter's mark, which races with the real mark.
        "client/methods/test_lock_line.py::test_every_kind_of_client_lets_a_waiter_go_first",
        # Their fake driver refuses every `replace`, with which a lock now confirms itself.
        "client/methods/test_lock.py::test_a_second_block_is_refused",
        "client/methods/test_lock.py::test_each_call_of_a_decorated_function",
        "client/methods/test_lock.py::test_wherever_a_signal_handler_raises",
        # It writes right after a kill, and times out if the client happens to choose that node.
        "cli/commands/test_story.py::test_it_is_the_story_of_the_trace_files",
        # Depending on the order of tasks, it sends Ctrl-C twice, which ends pytest.
        "cli/backups/test_backup.py::test_ctrl_c_ends_an_import_between_two_portions",
    ),
}
"""For each release, prefixes of the tests that would hang or fail only sometimes, and why."""


def unpack(commit, folder, *paths):
    packed = subprocess.check_output(["git", "archive", commit, *paths], cwd=ROOT)
    subprocess.run(["tar", "-x", "-C", folder], input=packed, check=True)


def combine(release, code, folder):
    """Fill a folder with a release, but with the product of the commit `code` or the checkout."""
    unpack(release, folder)
    for package in PRODUCT:
        shutil.rmtree(folder / package)
        if code:
            unpack(code, folder, package)
        else:
            shutil.copytree(ROOT / package, folder / package)
    if not code:
        for file in (folder / "tests").rglob("*.py"):
            file.write_text(with_new_imports(file.read_text(), release))


def run_suites(folder, suites, *arguments):
    """Run tests in a folder. Return whether each one passed, leaving out those that are skipped."""
    report = folder / "report.xml"
    found = {each for suite in suites for each in (folder / "tests").glob(suite)}
    files = sorted(each.relative_to(folder) for each in found if each.match("test_*.py"))
    if not files:
        return {}
    options = ("-q", "--tb=short", "--show-capture=no", "--continue-on-collection-errors")
    options += ("-o", f"faulthandler_timeout={HANG_S}", "-o", "faulthandler_exit_on_timeout=true")
    options += (f"--junitxml={report}",)
    ended = subprocess.run(
        [sys.executable, "-m", "pytest", "-m", MARKERS, *options, *arguments, *files],
        cwd=folder,
        env=os.environ | {"PYTHONPATH": str(folder)},  # also for the programs that tests start
        timeout=TIMEOUT_S,
        check=False,
    )
    codes = pytest.ExitCode
    if ended.returncode not in {codes.OK, codes.TESTS_FAILED, codes.NO_TESTS_COLLECTED}:
        ended.check_returncode()
    passed = {}
    for case in ET.parse(report).iter("testcase"):
        tags = {each.tag for each in case}
        if (has_failed := not tags.isdisjoint({"failure", "error"})) or "skipped" not in tags:
            # A file that cannot be imported has no class name. `file` may be that of a decorator.
            module = (case.get("classname") or case.get("name")).removeprefix("tests.")
            name = f"{module.replace('.', '/')}.py::{case.get('name')}"
            passed[name] = passed.get(name, True) and not has_failed  # a teardown counts separately
    return passed


def problems_of(passed, suites, exceptions):
    """Return a line for each unexpected failure, needless exception and suite that did not run."""
    failed = {name for name, has_passed in passed.items() if not has_passed}
    failed = {name if name in exceptions else name.partition("[")[0] for name in failed}
    files = {name.partition("::")[0] for name in passed}
    idle = [each for each in suites if not any(fnmatchcase(file, each) for file in files)]
    return [
        *(f"fails: {name}" for name in sorted(failed - exceptions.keys())),
        *(f"exception that does not fail: {name}" for name in sorted(exceptions.keys() - failed)),
        *(f"no test ran: {suite}" for suite in idle),
    ]


def main():
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--release", default=LAST_RELEASE, help="the commit with the tests")
    parser.add_argument("--code", help="the commit with the product; default: the checkout")
    given, for_pytest = parser.parse_known_args()
    for_pytest += [f"--deselect=tests/{each}" for each in LEFT_OUT.get(given.release, ())]
    with tempfile.TemporaryDirectory() as folder:
        combine(given.release, given.code, Path(folder))
        passed = run_suites(Path(folder).resolve(), SUITES, *for_pytest)
    problems = problems_of(passed, SUITES, EXCEPTIONS.get(given.release, {}))
    print(f"{sum(passed.values())} of {len(passed)} tests of {given.release} passed")
    print(*problems or ["no problems"], sep="\n")
    return bool(problems)


if __name__ == "__main__":
    sys.exit(main())
