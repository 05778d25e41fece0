"""Bugs are found in FastAPI and async Django applications, and their fixes hold."""

import re
import shlex
import shutil
from pathlib import Path

import pytest

from tests.chaos.search.test_pytest import run_pytest

pytestmark = pytest.mark.slow


@pytest.fixture
def project(tmp_path):
    shutil.copy(Path(__file__).with_name("asyncio_tests.py"), tmp_path / "test_app.py")
    return tmp_path


def story(output):
    return re.findall(r"^E +[\d.]+ s  .*", output, re.MULTILINE)


def test_bugs_are_found_at_the_applications_lines(project):
    out = run_pytest(project, "-W", "error", "--tb=short", "--hypercache-seeds=1")
    assert "4 failed, 4 passed in" in out, out
    assert len(re.findall(r"^FAILED \S+-bug\]", out, re.MULTILINE)) == 4
    assert [line for line in story(out) if not re.search("test_app.py:| started ", line)] == []


@pytest.mark.nightly
def test_failures_replay_in_a_new_process(project):
    out = run_pytest(project, "--tb=short", "-k", "bug")
    commands = re.findall(r"replay: .*?pytest (.*)", out)
    replays = [run_pytest(project, "--tb=short", *shlex.split(each)) for each in commands]
    assert (len(replays), story("".join(replays))) == (4, story(out))


@pytest.mark.nightly
def test_fixes_hold(project):
    out = run_pytest(project, "-W", "error", "-k", "fixed", "--hypercache-seeds=200")
    assert "4 passed, 4 deselected in" in out, out
