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

UNSAFE_IN_0_9 = {
    "it exports without `--prefix` although its token has `key_prefixes`": (
        "cli/backups/test_backup.py::test_a_client_exports_and_imports_what_it_may_use",
    ),
    "it imports into a cluster with keys without choosing what happens to them": (
        "cli/backups/test_backup.py::test_a_compressed_file_gives_what_is_readable",
        "cli/backups/test_backup.py::test_a_damaged_or_truncated_file_gives_what_is_whole",
        "cli/backups/test_backup.py::test_an_export_that_lacks_a_majority_ends_and_goes_on_later",
        "cli/backups/test_backup.py::test_ctrl_c_ends_an_import_between_two_portions",
        "cli/backups/test_backup.py::test_values_of_every_kind_come_back_byte_for_byte",
    ),
    "it fakes or imports a private part that has changed": (
        "chaos/workers/test_sqlite.py::test_a_pause_does_not_count_towards_the_limit_of_a_lock_wait",
        "chaos/workers/test_threads.py::test_an_error_of_a_map_that_is_never_read_causes_a_warning",
        "cli/backups/test_backup.py::test_expiry_is_exact_unless_nodes_are_older",
        "cli/backups/test_backup.py::test_keys_that_nodes_refuse_are_named_and_all_others_stored",
        "cli/commands/test_data.py::test_incr_counts_on_from_what_set_has_written",
        "cli/commands/test_data.py::test_replace",
        "cli/commands/test_data.py::test_replace_a_value",
        "cli/commands/test_dev.py::test_a_killed_node_is_started_again_if_asked_until_it_stops_cleanly",
        "cli/commands/test_dev.py::test_redis_clients_are_offered_the_ordered_port_first",
        "cli/commands/test_dev.py::test_the_first_commands_can_be_pasted_if_the_temporary_folder_has_a_blank",
        "cli/commands/test_story.py::tests.cli.commands.test_story",
        "client/methods/test_atomic.py::test_an_update_that_others_always_overtake_ends",
        "client/methods/test_expire.py::test_the_tags_that_nodes_tell_are_those_of_their_requests",
        "config/test_config.py::test_a_node_that_is_open_to_others_says_so_until_that_is_confirmed",
        "django/test_django_redis.py::test_a_lost_reply_leaves_no_lock_behind",
        "management/http/test_actor.py::test_a_balancer_can_ask_whether_the_node_is_cut_off",
        "released/test_commands.py::tests.released.test_commands",
    ),
    "it quotes a message that has been reworded": (
        "cli/commands/test_clear.py::test_a_prefix_then_a_redis_database_then_all",
        "cli/commands/test_doctor.py::test_a_node_that_is_open_to_everybody_is_told_of_and_is_no_fault",
        "cli/commands/test_token.py::test_a_file_may_have_been_saved_by_any_editor",
        "client/test_limiting.py::test_a_rate_limit_refuses_invalid_arguments",
        "config/test_config.py::test_a_bad_file_is_refused",
    ),
    "it uses `WATCH` across keys on the cache port, which is refused": (
        "cli/commands/test_doctor.py::test_redis_transactions_that_need_one_step_for_several_keys",
        "redis/port/test_transactions.py::test_a_transaction_without_memory_changes_nothing",
        "redis/port/test_transactions.py::test_commands_that_are_too_much_for_a_coordinator_are_still_one_step",
        "redis/port/test_transactions.py::test_nil_means_that_nothing_was_written",
    ),
    "it passes `key` without `name` to `cached`, which is refused": (
        "cli/commands/test_replicas.py::test_cached_and_serialized_values_are_shown",
        "client/caching/test_caching.py::test_a_result_in_use_is_renewed_before_it_ends_and_nobody_waits",
        "client/caching/test_caching.py::test_a_slow_function_is_called_once_if_its_timeout_covers_it",
        "client/caching/test_caching.py::test_keys_that_are_too_long_are_told_about_once",
        "client/caching/test_caching.py::test_methods_name_their_objects_themselves",
        "client/caching/test_caching.py::test_one_caller_takes_over_from_a_call_that_hangs",
        "client/caching/test_caching.py::test_the_old_result_is_there_at_once_while_a_new_one_is_worked_out",
        "client/caching/test_traps.py::test_two_functions_with_the_same_custom_key_get_a_warning",
        "cluster/requests/test_client_prefix.py::test_locks_loads_limits_and_the_near_cache_are_behind_the_prefix",
    ),
    "it expects an invalidation that may miss results to succeed": (
        "client/caching/test_equal_arguments.py::test_all_spellings_are_invalidated_below_a_decorator_that_inserts_an_argument",
        "client/caching/test_invalidate_all.py::test_a_client_that_may_use_only_its_package_invalidates_its_own_results",
    ),
    "it expects methods of different classes to share a key": (
        "client/caching/test_options.py::test_ignored_parameters_are_left_out",
        "client/caching/test_traps.py::test_a_subclass_that_shares_an_ignored_self_gets_one_warning",
    ),
    "it stores with a `timeout` and no `ttl`, which is refused": (
        "client/methods/test_loading.py::test_a_timeout_that_covers_one_loader_is_enough_if_nothing_is_stored",
        "client/methods/test_loading.py::test_waiting_is_bounded",
        "client/methods/test_loading_anyway.py::test_nodes_that_say_nothing_cost_a_caller_one_timeout_at_most",
        "client/methods/test_methods.py::test_the_deadline_is_kept_and_told",
        "client/test_guessed_calls.py::test_a_load_whose_timeout_looks_like_a_ttl_is_reported",
        "client/test_guessed_calls.py::test_a_timeout_in_place_of_a_ttl_is_reported",
        "local/test_faults.py::test_the_work_is_done_and_its_answer_is_lost",
    ),
    "it tests the truth or the class of the result of `delete`, or lists all methods": (
        "client/test_guessed_calls.py::test_a_result_of_delete_that_0_8_0_pickled_loads_as_a_stamp",
        "client/test_guessed_calls.py::test_delete_returns_a_plain_stamp",
        "client/test_guessed_calls.py::test_results_are_true_if_the_call_succeeded",
        "cluster/requests/test_client_prefix.py::test_every_method_stays_behind_the_prefix",
    ),
    "it uses a pattern in the old syntax, which is refused": (
        "client/test_guessed_calls.py::test_redis_patterns_are_reported",
    ),
    "it relies on a rate limit's key, which now includes the window": (
        "client/test_guessed_calls.py::test_two_windows_on_one_counter_are_reported",
        "client/test_limiting.py::test_a_burst_at_two_clients_gets_exactly_the_limit_with_few_requests",
        "client/test_limiting.py::test_a_burst_of_many_users_is_counted_or_refused",
        "client/test_limiting.py::test_a_cancelled_hit_does_not_delay_or_double_the_others",
        "client/test_limiting.py::test_a_hit_waits_out_a_short_overload",
        "client/test_limiting.py::test_a_huge_cost_does_not_overflow_the_counter",
        "client/test_limiting.py::test_a_lost_quorum_is_an_outage_and_hits_that_arrive_late_count_once",
        "client/test_limiting.py::test_an_old_ballot_is_not_taken_for_a_longer_window",
        "client/test_limiting.py::test_limits_whose_names_begin_alike_count_apart",
        "client/test_limiting.py::test_refused_users_return_after_a_shortened_window",
        "client/test_limiting.py::test_repeated_refusals_send_one_request_per_second_and_notice_a_reset",
    ),
    "it expects a file that is not UTF-8 to be read": (
        "config/test_config.py::test_a_comment_may_be_in_any_encoding_and_a_value_may_not",
    ),
    "it expects a Django lock to be unrenewed, and `delete_pattern` to delete it": (
        "django/test_django_redis.py::test_random_calls_have_the_results_of_django_redis",
    ),
    "it expects a warning where `clear` now raises an error": (
        "django/test_django_redis.py::test_the_check_command_warns_about_overlapping_caches",
    ),
    "it gives a token to nodes that check none, which is refused": (
        "management/http/test_batch_endpoints.py::test_a_bad_argument_of_a_list_is_refused",
        "management/http/test_batch_endpoints.py::test_a_bad_batch_is_refused_as_a_whole",
        "management/http/test_batch_endpoints.py::test_a_list_has_the_keys_of_the_whole_cluster",
        "management/http/test_batch_endpoints.py::test_a_list_names_silent_nodes_and_has_no_deleted_key",
        "management/http/test_batch_endpoints.py::test_an_answer_has_room_for_so_many_bytes_of_values",
        "management/http/test_batch_endpoints.py::test_few_values_are_read_together_until_they_prove_small",
        "management/http/test_batch_endpoints.py::test_only_the_first_page_waits_for_an_owner_that_hangs",
        "management/http/test_batch_endpoints.py::test_rows_from_get_many_can_be_stored_with_set_many",
    ),
    "it uses a real service or subprocess in a simulation without `allow_real`": (
        "chaos/workers/test_asyncio.py::test_a_connection_of_a_driver_in_c_is_reported",
        "chaos/workers/test_asyncio.py::test_a_real_server_has_time_to_answer_and_is_reported",
        "chaos/workers/test_escapes.py::test_a_connection_from_before_the_run_is_reported",
        "chaos/workers/test_escapes.py::test_a_datagram_is_reported",
        "chaos/workers/test_escapes.py::test_a_fork_is_reported_and_its_child_is_not_simulated",
        "chaos/workers/test_escapes.py::test_a_new_connection_is_reported_under_the_name_that_was_used",
        "chaos/workers/test_escapes.py::test_a_refused_connection_is_reported_even_if_the_error_is_caught",
        "chaos/workers/test_escapes.py::test_a_subprocess_is_reported",
        "chaos/workers/test_escapes.py::test_simulated_work_and_the_scenarios_own_connections_are_no_escapes",
        "chaos/workers/test_escapes.py::test_the_list_is_bounded",
    ),
    "it compares a worker's clock readings exactly": (
        "chaos/workers/test_clocks.py::test_workers_and_the_scenario_have_one_clock_and_other_threads_the_real_one",
        "chaos/workers/test_threads.py::test_an_older_lock_excludes_threads_but_not_workers",
        "chaos/workers/test_threads.py::test_each_worker_gets_its_own_copy_of_an_older_pool",
    ),
    "it signals the test process from a worker, which was undocumented and is now simulated": (
        "chaos/workers/test_neighbours.py::test_a_signal_handlers_exception_ends_a_run_that_is_stuck",
        "chaos/workers/test_neighbours.py::test_a_signal_handlers_exception_ends_the_run_wherever_it_is_raised",
    ),
    "its fake nodes answer as those of a release before 0.9.0 did": (
        "cli/commands/test_activity.py::test_a_node_that_has_searched_only_some_keys_is_asked_again",
        "cli/commands/test_doctor.py::test_a_change_that_goes_on_is_no_illness",
        "cli/commands/test_doctor.py::test_a_coordinator_that_has_gone_is_no_illness",
        "cli/commands/test_doctor.py::test_a_healthy_cluster",
        "cli/commands/test_doctor.py::test_a_slow_answer_is_no_wrong_clock",
        "cli/commands/test_doctor.py::test_a_slow_node_is_named_unless_one_answer_alone_was_late",
        "cli/commands/test_doctor.py::test_every_illness_is_found_alone_and_has_an_advice",
        "cli/commands/test_doctor.py::test_of_many_nodes_only_a_few_are_described",
        "cli/commands/test_doctor.py::test_of_two_clocks_nobody_can_tell_which_is_wrong",
        "cli/commands/test_doctor.py::test_pops_that_can_lose_a_task_get_the_option",
        "cli/commands/test_doctor.py::test_the_command",
        "cli/commands/test_drain.py::test_it_does_not_wait_in_vain",
        "cli/commands/test_survey.py::test_status_of_nodes_of_the_last_release",
        "cli/commands/test_survey.py::test_status_says_who_may_be_restarted",
        "cli/commands/test_top.py::test_a_curve_shows_the_greatest_rate_of_each_part_of_the_last_ten_minutes",
        "cli/commands/test_top.py::test_a_ring_change_is_shown_as_it_moves",
        "cli/commands/test_top.py::test_direct_requests_are_not_shown_as_calls",
        "cli/commands/test_top.py::test_keys_cannot_control_the_terminal",
        "cli/commands/test_top.py::test_the_load_of_each_node_is_shown_unless_its_release_does_not_measure_it",
        "cli/commands/test_top.py::test_the_page_begins_with_the_figures_of_all_nodes_and_with_what_is_wrong",
        "cli/commands/test_top.py::test_the_requests_of_a_client_at_all_nodes_add_up_and_its_name_stays_text",
        "client/methods/test_atomic.py::test_a_conflict_of_levels_is_written_at_the_higher_one",
        "client/methods/test_expire.py::test_a_node_that_may_know_it_is_waited_for",
        "client/methods/test_expire.py::test_an_expire_that_times_out_names_the_nodes_of_an_older_release",
        "client/methods/test_expire.py::test_an_unsent_expire_waits_for_the_only_node_that_supports_it",
        "client/methods/test_expire.py::test_old_nodes_are_not_asked_and_the_caller_is_told",
        "client/methods/test_expire.py::test_while_nodes_are_upgraded_the_new_ones_do_it",
        "test_errors.py::test_a_text_counts_only_if_an_old_node_sends_no_detail",
    ),
    "it expects `hot-keys` or `top` to show the rates of one node": (
        "cli/commands/test_activity.py::test_of_each_hot_key_the_busiest_node_counts",
        "cli/commands/test_top.py::test_of_each_key_the_busiest_node_counts",
    ),
    "it has a table header or a plural key in an option file": (
        "config/test_config.py::test_one_start_tells_the_first_five_mistakes_and_where_each_was_made",
        "config/test_config.py::test_usual_ways_to_write_an_option_in_a_file",
    ),
    "it expects both names of a metric": (
        "released/test_chaos.py::test_a_run_with_a_violation_and_a_failed_call",
    ),
}
"""The tests of 0.9.0 that fail, by reason. Each has an upgrade step, or was undocumented."""
EXCEPTIONS = {
    "5791e9e5": {name: why for why, names in UNSAFE_IN_0_9.items() for name in names},
}
"""For each release, its tests that have to fail today, and why.

A name without `[...]` stands for all parameters. A new release starts without exceptions.
"""
LEFT_OUT = {
    "5791e9e5": (),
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
