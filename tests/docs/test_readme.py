"""The README and the docs hold: their commands, and the names in their tables."""

import re
import shlex
import subprocess
from pathlib import Path

import pytest
import yaml

from chaos.__main__ import main as chaos
from cluster.cli.main import parse_line
from cluster.config import load

ROOT = Path(__file__).parents[2]
PAGES = sorted([*ROOT.glob("[CR]*.md"), ROOT / "tests/README.md", *(ROOT / "docs").rglob("*.md")])
README = (ROOT / "README.md").read_text()
FENCE = re.compile(r"^```(\w*)\n(.*?)^```$", re.MULTILINE | re.DOTALL)
END_OF_COMMAND = re.compile(r" (?:2?>>?|\|\|?) ")
TEST_COMMANDS = re.compile(r"^.* && \.venv/bin/pytest .*$", re.MULTILINE)


def shell_lines(text):
    """The commands of all shell examples; those on several lines as one."""
    blocks = [
        body.replace("\\\n", " ") for language, body in FENCE.findall(text) if language == "sh"
    ]
    return [line for block in blocks for line in block.splitlines() if line.strip()]


def ci_commands():
    done = subprocess.run(
        ["bash", str(ROOT / ".ci" / "run"), "--commands"],
        check=True,
        capture_output=True,
        text=True,
    )
    return done.stdout.splitlines()


@pytest.mark.slow
def test_ci_runs_the_test_commands_of_the_readme_before_it_installs_anything_else():
    shown = [step for line in TEST_COMMANDS.findall(README) for step in line.rsplit(" && ", 1)]
    run = ci_commands()
    python = run[0].split(" ", 1)[0]
    assert run == [
        step.replace(".venv", ".ci-venv").replace("python3.15", python) for step in shown
    ]
    script = (ROOT / ".ci" / "run").read_text()
    places = [
        script.index(f'bash -euo pipefail -c "${name}"')
        for name in ("set_up", "tests", "add_tools", "long_tests")
    ]
    assert places == sorted(places)
    assert "install" not in script[places[0] : places[-1]]


def test_the_workflow_runs_every_part_of_ci():
    workflow = yaml.safe_load((ROOT / ".github/workflows/checks.yml").read_text())
    jobs = workflow["jobs"]["change"]["strategy"]["matrix"]["parts"]
    (parts,) = re.findall(r"ALL_PARTS='(.*)'", (ROOT / ".ci/run").read_text())
    assert sorted(" ".join(jobs).split()) == sorted(parts.split())


def test_the_readme_starts_a_cluster_in_one_command():
    lines = shell_lines(README)
    (cluster,) = [line for line in lines if line.endswith("dev --nodes 3")]
    assert cluster.startswith("python3 -m venv .venv && ")
    assert " -e '.[quickstart]' " in cluster


@pytest.mark.slow
def test_nothing_advises_to_install_this_package_by_its_name():
    """It is on no index, where anybody could publish something else under this name."""
    sources = [
        path for top in ("actors", "cluster", "chaos") for path in (ROOT / top).rglob("*.py")
    ]
    advice = re.compile(
        r"\b(install|add)( -\S+)* ['\"]?hypercache(-cluster)?(\[\S*\])?(['\"`]|$)", re.MULTILINE
    )
    assert [path for path in (*PAGES, *sources) if advice.search(path.read_text())] == []


@pytest.mark.parametrize("page", PAGES, ids=lambda page: str(page.relative_to(ROOT)))
def test_every_hypercache_command_is_one_that_the_program_takes(page):
    for line in shell_lines(page.read_text()):
        command = END_OF_COMMAND.split(line.rpartition(" && ")[2])[0]
        words = shlex.split(command, comments=True)
        if not words or Path(words[0]).name != "hypercache":
            continue
        if words[1] == "node":
            assert load(words[2:], {}).node_id
        else:
            assert parse_line(words[1:]).command == words[1]


def test_contributors_are_shown_tests_that_their_options_select():
    lines = shell_lines((ROOT / "CONTRIBUTING.md").read_text())
    commands = [shlex.split(line, comments=True) for line in lines if "/pytest " in line]
    assert commands
    for _, *options, path in commands:
        assert (ROOT / path).exists()
        if options:
            assert f"pytest.mark.{options[-1]}" in (ROOT / path).read_text()


TUTORIAL = (ROOT / "docs" / "tutorial.md").read_text()
RUNS = re.findall(
    r"^\S+ -m chaos (run [^\n]*)$.*?exits\swith (\d+)", TUTORIAL, re.MULTILINE | re.DOTALL
)
SAID = {"0": "HELD", "1": "VIOLATED"}


def test_every_run_of_the_tutorial_says_how_it_exits():
    shown = [line for line in shell_lines(TUTORIAL) if " -m chaos run " in line]
    assert [command for command, _ in RUNS] == [line.partition(" chaos ")[2] for line in shown]
    assert {code for _, code in RUNS} <= set(SAID)


@pytest.mark.slow
@pytest.mark.parametrize(("command", "code"), RUNS)
def test_a_run_of_the_tutorial_exits_as_it_says(command, code, tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("TMPDIR", str(tmp_path))
    monkeypatch.setattr("tempfile.tempdir", None)
    assert chaos(shlex.split(command)) == int(code)
    first, second, *rest = capsys.readouterr().out.splitlines()
    assert first.endswith(SAID[code])
    assert " 3 nodes" in second
    assert (tmp_path / "report.html").stat().st_size > 0
    assert any("VIOLATED" in line for line in rest) == (SAID[code] == "VIOLATED")


@pytest.mark.slow
def test_every_file_that_the_architecture_names_exists():
    text = (ROOT / "docs" / "internals" / "architecture.md").read_text()
    tops = [ROOT / top for top in ("actors", "cluster", "chaos", "tests")]
    files = "".join(f"{path}\n" for top in tops for path in top.rglob("*.py"))
    names = set(re.findall(r"`((?:[a-z_]+/)*[a-z_]+\.py)`", text))
    for name in names - {"cluster/services/census.py"}:  # the reader writes this one
        assert f"/{name}\n" in files, f"{name} does not exist"


@pytest.mark.slow
def test_the_route_through_the_code_has_the_right_files_and_sizes():
    text = (ROOT / "docs" / "internals" / "architecture.md").read_text()
    rows = re.findall(r"^\| (.+) \| (.+) \| ([\d,]+) \| (.+) \|$", text, re.MULTILINE)
    assert len(rows) >= 12
    for part, folders, stated, route in rows:
        tops = [ROOT / "cluster" / each for each in re.findall(r"`(.+?)`", folders)]
        files = [path for top in tops for path in top.rglob("*.py")]
        lines = sum(path.read_bytes().count(b"\n") for path in files)
        assert int(stated.replace(",", "")) == pytest.approx(lines, rel=0.2), part
        for name in re.findall(r"`(.+?)`", route):
            assert sum(path.match(name) for path in files) == 1, f"{part}: {name}"
