"""A test that is useless by mistake fails with advice, and a replay command fails again."""

import ast
import re
import shlex
import sys
from collections import defaultdict
from contextlib import ExitStack
from itertools import filterfalse
from pathlib import Path
from xml.etree import ElementTree as ET

import pytest

from chaos.errors import NotPossible
from chaos.search.swallowed import TOOL_IDS, ErrorTracer
from tests.chaos.search.test_pytest import run_pytest

pytestmark = pytest.mark.slow

SOURCE = Path(__file__).with_name("doubt_tests.py").read_text()


@pytest.mark.parametrize("runs", [2, pytest.param(None, marks=pytest.mark.nightly)])
def test_useless_tests_fail_with_their_advice_and_valid_ones_pass(tmp_path, runs):
    source = SOURCE.replace('"systematic_runs": None', f'"systematic_runs": {runs}')
    (tmp_path / "test_app.py").write_text(source)
    run_pytest(tmp_path, "--assert=plain", "--tb=short", "--junitxml=results.xml")
    advice = {
        node.name: ast.get_docstring(node)
        for node in ast.walk(ast.parse(SOURCE))
        if isinstance(node, ast.AsyncFunctionDef) and node.name.startswith("test_")
    }
    cases = ET.parse(tmp_path / "results.xml").iter("testcase")
    failures = defaultdict(str)
    for case in cases:
        failures[case.get("name").partition("[")[0]] += "".join(case.itertext())
    assert failures.keys() == advice.keys()
    wrong = {
        name: text
        for name, text in failures.items()
        if (advice[name] not in text if advice[name] else text)
    }
    assert not wrong, "\n\n".join(f"{name}\n{text}" for name, text in wrong.items())


def test_a_run_that_cannot_watch_for_swallowed_errors_says_so():
    with ExitStack() as stack:
        for tool in filterfalse(sys.monitoring.get_tool, TOOL_IDS):
            sys.monitoring.use_tool_id(tool, "rival")
            stack.callback(sys.monitoring.free_tool_id, tool)
        with pytest.raises(NotPossible, match=r"disable one of .*rival"):
            ErrorTracer(stack)


SET_ORDER = """
import os
import chaos

@chaos.test(seeds=1, nodes=1)
async def test_order(world):
    assert "PYTHONHASHSEED" not in os.environ or "REPLAY" in os.environ
    raise AssertionError("order " + "".join({*"abcdefghijklmnop"}))
"""


def test_a_replay_under_xdist_has_the_same_order_of_sets(tmp_path, monkeypatch):
    (tmp_path / "test_app.py").write_text(SET_ORDER)
    monkeypatch.delenv("PYTHONHASHSEED", raising=False)
    out = run_pytest(tmp_path, "-p", "xdist.plugin", "-n", "1")
    seed, arguments = re.search(r"replay: PYTHONHASHSEED=(\d+) pytest (.*)", out).groups()
    monkeypatch.setenv("PYTHONHASHSEED", seed)
    monkeypatch.setenv("REPLAY", "1")
    assert re.search(r"order \w{16}", out)[0] in run_pytest(tmp_path, *shlex.split(arguments))


def test_a_failure_says_if_the_hash_seed_is_unknown(tmp_path, monkeypatch):
    (tmp_path / "test_app.py").write_text(SET_ORDER)
    monkeypatch.delenv("PYTHONHASHSEED", raising=False)
    out = run_pytest(tmp_path)
    assert ("replay: pytest " in out, "has a random hash seed" in out) == (True, True), out
