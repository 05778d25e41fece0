"""Runs the last release's own tests of public interfaces against today's code.

    python -m tests.released.own_tests [--release COMMIT] [--code COMMIT]

A change that breaks a program usually edits the test that would have noticed. So the tests, their
kits and the manual come from the release's commit, and only the product is replaced. Imports
of private modules that have moved are updated.
"""

# ruff: noqa: T201 - a command that prints its result, and lists long test names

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

FAILING_IN_0_10 = {
    "it expects the old output or advice of `mset -` or `clear`": (
        "cli/commands/test_clear.py::test_an_unclear_line_reaches_no_cluster",
        "cli/commands/test_data.py::test_pairs_come_from_standard_input",
    ),
    "its fake cache lacks the private `control`": (
        "cli/commands/test_data.py::test_a_key_with_white_space_around_it_must_be_quoted",
        "cli/commands/test_data.py::test_a_minus_is_standard_input",
        "cli/commands/test_data.py::test_a_quoted_key_may_hold_an_equals_sign",
        "cli/commands/test_data.py::test_a_touch_that_changes_nothing_says_so",
        "cli/commands/test_data.py::test_absent",
        "cli/commands/test_data.py::test_add",
        "cli/commands/test_data.py::test_arguments_that_are_not_utf8_are_stored_byte_for_byte",
        "cli/commands/test_data.py::test_bytes_come_from_standard_input",
        "cli/commands/test_data.py::test_commands_read_keys_as_they_are_listed",
        "cli/commands/test_data.py::test_delete_if_nobody_changed_it",
        "cli/commands/test_data.py::test_expire",
        "cli/commands/test_data.py::test_incr",
        "cli/commands/test_data.py::test_lists_are_read_however_an_editor_saves_them",
        "cli/commands/test_data.py::test_mget",
        "cli/commands/test_data.py::test_options_may_stand_between",
        "cli/commands/test_data.py::test_replace",
        "cli/commands/test_data.py::test_replace_a_value",
        "cli/commands/test_data.py::test_set_and_get",
        "cli/commands/test_data.py::test_the_life_of_a_value_that_only_its_program_can_read",
        "cli/commands/test_data.py::test_the_shared_options_may_stand_on_both_sides",
        "cli/commands/test_data.py::test_touch_and_delete",
        "cli/commands/test_data.py::test_touch_without_the_scope_to_read",
        "cli/commands/test_data.py::test_ttl",
        "cli/commands/test_data.py::test_ttl_for_ever",
    ),
    "it has a key prefix without a final separator": (
        "cli/commands/test_token.py::test_a_token_and_all_that_nodes_need_are_made_at_once",
        "redis/port/test_every_way.py::test_limited_tokens_are_refused_the_same_commands",
    ),
    "it expects the hits of an outage to be forgotten": (
        "client/test_limiting.py::test_a_lost_quorum_is_an_outage_and_hits_that_arrive_late_count_once",
    ),
    "it uses a `range` as its example of a result that cannot be cached": (
        "client/caching/test_caching.py::test_a_later_result_that_is_not_kept_is_told_about_once",
        "client/caching/test_caching.py::test_results_that_cannot_be_kept_are_told_about_once",
    ),
    "it expects the metrics of ordered pages and checkpoints": (
        "released/test_chaos.py::test_a_run_with_a_violation_and_a_failed_call",
    ),
    "it lists all commands or options, and there are new ones": (
        "config/test_config.py::test_as_json_is_plain",
        "config/test_config.py::test_every_option_can_come_from_each_source",
        "redis/port/test_every_way.py::test_the_table_has_every_command_on_a_key",
        "released/test_commands.py::test_every_command_is_compared",
    ),
    "it expects the old words of an error about a directory": (
        "local/test_shared_node.py::test_a_directory_that_is_not_for_this_node_is_left_as_it_is",
    ),
    "its fake node passes the fields of a private message by position": (
        "management/http/test_actor.py::test_every_endpoint_answers_and_is_described",
        "management/http/test_actor.py::test_internal_keys",
        "management/http/test_actor.py::test_refusals[/internal/keys?cursor=x-400-InvalidValue-cursor]",
    ),
    "it reads and writes several keys in one transaction on the cache port": (
        "redis/port/test_every_way.py::test_the_answers_are_the_same[0-all_in_multi]",
        "redis/port/test_transactions.py::test_a_failure_says_whether_keys_were_written",
        "redis/port/test_transactions.py::test_a_transaction_that_meets_a_limit_changes_nothing[others1]",
        "redis/port/test_transactions.py::test_commands_on_all_keys_answer_as_of_their_place",
        "redis/port/test_transactions.py::test_commands_that_are_too_much_for_a_coordinator_are_still_one_step[PING-others1]",
        "redis/port/test_transactions.py::test_many_keys",
        "redis/port/test_transactions.py::test_scripts_see_the_commands_before_them_and_run_again_after_a_change",
        "redis/port/test_transactions.py::test_watch_across_keys_is_refused_and_nothing_is_written",
    ),
    "its fake nodes answer `story` as release 0.9.0 does": (
        "cli/commands/test_story.py::test_a_node_that_started_after_the_period_began_is_named",
        "cli/commands/test_story.py::test_a_period_chooses_the_lines_by_the_clock_of_the_cluster",
        "cli/commands/test_story.py::test_an_uncorrected_clock_does_not_hide_the_lines_of_other_nodes",
        "cli/commands/test_story.py::test_each_node_whose_decisions_are_missing_is_named",
    ),
    "it imports the private results of `bench --growth`": (
        "released/test_bench.py::tests.released.test_bench",
    ),
    "it expects a `SET NX` with a long TTL to be protected": (
        "released/test_samples.py::test_data_directories_open_whole",
    ),
}
"""The tests of 0.10.0 that fail, by reason. Each has an upgrade step, or was undocumented."""
EXCEPTIONS = {
    "f38cb472c": {name: why for why, names in FAILING_IN_0_10.items() for name in names},
}
"""For each release, its tests that have to fail today, and why.

A name without `[...]` stands for all parameters. A new release starts without exceptions.
"""
LEFT_OUT = {
    "f38cb472c": (),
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
