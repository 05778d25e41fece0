"""No useless simulated test passes silently, and valid ones pass under `-W error`."""

import json
import re
import shutil
from collections import defaultdict
from pathlib import Path
from types import SimpleNamespace

import pytest

from tests.chaos.search.test_pytest import run_pytest

pytestmark = pytest.mark.slow

RECORDER = """
import json

def note(nodeid, *more):
    with open("notes.jsonl", "a") as file:
        print(json.dumps([nodeid.rpartition("::test_")[2], *more]), file=file)

def pytest_runtest_logreport(report):
    if report.when == "call" or report.failed:
        note(report.nodeid, report.outcome, report.longreprtext)

def pytest_warning_recorded(warning_message, nodeid):
    note(nodeid, warning_message.category.__name__, str(warning_message.message))
"""
FAILED, PASSED = {"failed"}, {"passed"}


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    folder = tmp_path_factory.mktemp("project")
    shutil.copy(Path(__file__).with_name("verdict_tests.py"), folder / "test_app.py")
    (folder / "conftest.py").write_text(RECORDER)
    output = run_pytest(folder, "-W", "error", "--assert=plain", "--tb=short")
    outcomes, texts = defaultdict(set), defaultdict(str)
    for line in (folder / "notes.jsonl").read_text().splitlines():
        name, outcome, text = json.loads(line)
        outcomes[name].add(outcome)
        texts[name] += text
    return SimpleNamespace(outcomes=outcomes, texts=texts, output=output)


def test_outcomes(project):
    expected = {
        "faults_are_never_started": (FAILED, "async with"),
        "faults_end_before_the_workers_run": (FAILED, "nothing to hit"),
        "worker_is_paused_before_it_runs": (FAILED, "c1 never ran"),
        "worker_uses_asyncio": (FAILED, "asyncio client"),
        "faults_are_forgotten": (FAILED, "no fault reached"),
        "faults_need_more_nodes": (FAILED, "no fault reached"),
        "faults_need_the_cache": (FAILED, "no fault reached"),
        "fault_comes_too_late": (FAILED, "no fault reached"),
        "fault_matches_no_frame": (FAILED, "no fault reached"),
        "argument_is_invalid": (FAILED, "InvalidValue was raised at test_app.py:"),
        "node_refuses_the_call": (FAILED, "WrongValue"),
        "client_is_closed": (FAILED, "Unavailable"),
        "cached_function_is_never_cached": (FAILED, "InvalidKey"),
        "worker_uses_a_real_server": (FAILED, "allow_real"),
        "first_seed_fails_in_tear_down": (FAILED, "--hypercache-seed=1 "),
        "random_faults": (PASSED, ""),
        "placed_fault": (PASSED, ""),
        "without_the_cache": (PASSED, ""),
        "known_bug": ({"skipped"}, ""),
        "known_bug_is_fixed": (FAILED, "XPASS"),
        "expected_failure_is_fixed": (FAILED, "Unexpected success"),
        "fixture_fills_the_cache": (PASSED, ""),
        "fixture_checks_the_cache": (FAILED, "cannot be read after the run"),
        "timeout[setup]": (FAILED, "Timeout"),
        "timeout[call]": (FAILED, "Timeout"),
        "timeout[teardown]": (FAILED, "Timeout"),
        "timeouts_have_ended_the_search": (PASSED, ""),
        "timeout_in_our_hook": (FAILED, "Timeout"),
        "the_fixture_still_works": (PASSED, ""),
    }
    wrong = {
        name: (project.outcomes[name], project.texts[name])
        for name, (outcome, word) in expected.items()
        if project.outcomes[name] != outcome or word not in project.texts[name]
    }
    assert wrong == {}
    assert project.outcomes.keys() == expected.keys()
    assert "random fault" not in project.texts["timeout[call]"]


def test_a_pass_says_what_was_tested(project):
    lines = dict(re.findall(r"^test_app.py::test_(\w+): (.*)$", project.output, re.MULTILINE))
    assert re.fullmatch(
        r"2 seeds, 2 faults \(lose_replies 2\) at test_app.py:\d+; 4 cache calls, 2 failed"
        "; 1 worker at a time; 2 systematic runs covered 1 of 1 fault point",
        lines["random_faults"],
    )
    assert lines["placed_fault"].startswith(
        "2 seeds, 2 faults (placed by the test 2); 2 cache calls, 2 failed"
    )
