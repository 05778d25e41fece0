"""The scripts of report and console declare each of their names, and only once."""

import pytest

from chaos.report.page import render
from cluster.management.http.console import FOLDER
from tests.chaos.report.sample import sample_run
from tests.chaos.report.test_page import Page
from tests.pages.script_names import faults_in

MODULE = "export const shown = 1; const hidden = 2; export function draw() { const inner = 3; }"


@pytest.mark.slow
def test_the_script_of_the_report():
    _, script = Page(render(sample_run(10))).texts["script"]
    assert faults_in({"report": script}) == []


@pytest.mark.slow
def test_the_modules_of_the_console():
    modules = {path.name: path.read_text() for path in FOLDER.glob("*.js")}
    assert "app.js" in modules
    assert faults_in(modules) == []


@pytest.mark.parametrize(
    ("script", "fault"),
    [
        ("function drawRow(a) {} function drawRow(b) {}", "drawRow is declared twice"),
        ("const { a: pen } = {}; class pen {}", "pen is declared twice"),
        ("import { draw } from './m.js'; function draw() {}", "draw is declared twice"),
        ("function f(a, [a]) {}", "a is declared twice"),
        ("function f() { drawRow(); }", "drawRow is unknown"),
        ("{ const a = 1; } `${a}`;", "a is unknown"),
        ("for (const a of []) {} [{ a }];", "a is unknown"),
        ("for (a of []) {}", "a is unknown"),
        ("const f = ({ a = name }) => a;", "name is unknown"),
        ("import { shown as a } from './m.js'; a + shown;", "shown is unknown"),
        ("import { hidden } from './m.js';", "hidden is not exported"),
        ("import { inner } from './m.js';", "inner is not exported"),
        ("function f() {", "is no JavaScript"),
    ],
)
def test_a_planted_fault_is_found(script, fault):
    (found,) = faults_in({"a.js": script, "m.js": MODULE})
    assert found.endswith(fault)
