"""The report as one HTML file: self-contained, of bounded size, and safe from hostile strings.

A page has two scripts: the first holds the data as JSON, the second the code.
"""

import base64
import hashlib
import json
import re
from html.parser import HTMLParser
from importlib import resources

import attrs
import pytest

from chaos.history.operations import Action, History, OperationOutcome
from chaos.history.result import RunEvent
from chaos.history.violation import Violation
from chaos.report.page import SCRIPTS, embedded, render, write
from cluster.management.http.console import FOLDER
from tests.chaos.report.sample import sample_run

HOSTILE = "</script><script>alert(1)</script><!-- {{data}} {{script}} ' \" & \u2028 \ud800 \\u003c"
SIZE_MAX_BYTES = 5_000_000


class Page(HTMLParser):
    """The tags of a page with their attributes, and the text of its scripts and styles."""

    def __init__(self, text):
        super().__init__()
        self.tags = []
        self.texts = {"script": [], "style": [], "title": []}
        self.inside = ""
        self.feed(text)
        self.close()

    def handle_starttag(self, tag, attributes):
        self.tags.append((tag, dict(attributes)))
        if tag in self.texts:
            self.texts[tag].append("")
            self.inside = tag

    def handle_endtag(self, _tag):
        self.inside = ""

    def handle_data(self, text):
        if self.inside:
            self.texts[self.inside][-1] += text

    @property
    def code(self):
        return self.texts["script"][1]

    @property
    def data(self):
        return json.loads(self.texts["script"][0])


def hostile_run():
    history = History()
    number = history.begin("c1", Action.SET, HOSTILE, at_s=1.0, level="QUORUM", value=HOSTILE)
    operation = history.end(
        number, 2.0, OperationOutcome.UNKNOWN, error=HOSTILE, stamp=HOSTILE, chain=1
    )
    return attrs.evolve(
        sample_run(100),
        scenario=HOSTILE,
        error=HOSTILE,
        command=HOSTILE,
        digest=HOSTILE,
        trace_dir=HOSTILE.replace("\ud800", "\udc80"),  # the surrogate that a path can have
        history=history,
        violations=(Violation(HOSTILE, HOSTILE, HOSTILE, 1.0, (operation,), (HOSTILE,)),),
        events=(RunEvent(at_s=1.0, kind="fault", text=HOSTILE, subjects=(HOSTILE,)),),
        members=((0.0, HOSTILE, HOSTILE),),
        counters={HOSTILE: 1.0},
    )


@pytest.fixture(scope="module")
def page():
    return Page(render(sample_run()))


@pytest.mark.slow
def test_hostile_strings_stay_data():
    page = Page(render(hostile_run()))
    usual = Page(render(sample_run(100)))
    assert [tag for tag, _ in page.tags] == [tag for tag, _ in usual.tags]
    assert page.code == usual.code
    data = page.data
    assert data["head"]["scenario"] == HOSTILE
    assert data["violations"][0]["text"] == HOSTILE
    assert data["operations"]["rows"][0].count(HOSTILE) == 4, "key, value, error and stamp"
    assert data["counters"] == [[HOSTILE, 1.0]]
    assert page.texts["title"] == [f"violated: {HOSTILE}, seed 7"]


def test_a_shell_reads_the_folder_of_the_traces_as_one_word():
    run = attrs.evolve(sample_run(10), trace_dir="my $(traces)'")
    files = Page(render(run)).data["head"]["trace_files"]
    assert files == """'my $(traces)'"'"''/*.trace"""


def test_a_page_with_hostile_strings_can_be_written(tmp_path):
    write(hostile_run(), tmp_path / "report.html")
    assert "alert(1)" in (tmp_path / "report.html").read_text(encoding="utf-8")


def test_the_file_is_the_page(tmp_path):
    write(sample_run(50), tmp_path / "report.html")
    assert (tmp_path / "report.html").read_text(encoding="utf-8") == render(sample_run(50))


def test_a_folder_that_is_not_there_is_an_error(tmp_path):
    with pytest.raises(FileNotFoundError):
        write(sample_run(10), tmp_path / "nowhere" / "report.html")


@pytest.mark.slow
def test_it_needs_nothing_from_elsewhere(page):
    text = render(sample_run())
    assert "://" not in text
    assert not re.search(r"[\"'(=]\s*//\w", text)
    assert "@import" not in text
    assert set(re.findall(r"url\((.)", text)) == {"#"}
    for tag, attributes in page.tags:
        assert tag not in {"link", "iframe", "img", "object", "embed", "base", "form"}
        assert not {"src", "href", "style", "action"} & attributes.keys()
        assert not [name for name in attributes if name.startswith("on")]


@pytest.mark.slow
def test_the_policy_lets_our_style_and_script_run_and_nothing_else(page):
    (policy,) = [
        attributes["content"]
        for tag, attributes in page.tags
        if tag == "meta" and attributes.get("http-equiv") == "Content-Security-Policy"
    ]
    digests = [
        base64.b64encode(hashlib.sha256(text.encode()).digest()).decode()
        for text in (page.texts["style"][0], page.code)
    ]
    style, script = (f"'sha256-{digest}'" for digest in digests)
    assert policy == f"default-src 'none'; style-src {style}; script-src {script}"


@pytest.mark.slow
def test_the_style_begins_with_that_of_the_console(page):
    assert page.texts["style"][0].startswith((FOLDER / "base.css").read_text())


def test_every_script_of_the_package_is_on_the_page(page):
    files = {file.name for file in resources.files("chaos.report").iterdir()}
    assert {name for name in files if name.endswith(".js")} == set(SCRIPTS)
    script = page.code
    for name in SCRIPTS:
        assert resources.files("chaos.report").joinpath(name).read_text("utf-8") in script


@pytest.mark.parametrize(
    "word", ["innerHTML", "outerHTML", "insertAdjacentHTML", "document.write", "eval(", "fetch("]
)
def test_scripts_make_no_markup_out_of_text(page, word):
    assert word not in page.code


def test_scripts_look_up_only_elements_that_the_page_has_or_makes(page):
    script = page.code
    there = {attributes["id"] for _, attributes in page.tags if "id" in attributes}
    made = set(re.findall(r"id: \"([\w-]+)\"", script)) | set(
        re.findall(r"number\(\"([\w-]+)\"", script)
    )
    wanted = set(re.findall(r"getElementById\(\"([\w-]+)\"\)", script))
    assert wanted
    assert wanted <= there | made
    assert set(re.findall(r"url\(#([\w-]+)\)", script + page.texts["style"][0])) <= there


@pytest.mark.parametrize("action", list(Action))
def test_every_action_has_a_shape(page, action):
    shapes = re.search(r"const STRIPES = \{(.*?)\};", page.code, re.DOTALL)
    assert re.search(rf"\b{action}: \[\[", shapes[1])


def test_an_error_of_a_script_is_told_before_anything_else_can_fail(page):
    script = page.code
    assert script.index('addEventListener("error"') < script.index("JSON.parse(")


@pytest.mark.slow
def test_equal_runs_make_equal_pages():
    assert render(sample_run(300)) == render(sample_run(300))


@pytest.mark.swarm
def test_a_long_run_makes_a_page_of_bounded_size():
    assert len(render(sample_run(40_000)).encode()) < SIZE_MAX_BYTES


def test_numbers_that_json_has_no_word_for_are_refused():
    with pytest.raises(ValueError, match="JSON"):
        embedded({"value": float("nan")})
