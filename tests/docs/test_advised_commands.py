"""Every `hypercache` command that the manual or a message names exists, and can be pasted."""

import ast
import re
from functools import cache
from pathlib import Path

import pytest

from cluster.cli.main import MODULES, PROGRAMS, declared_commands
from cluster.cli.shell import ClientOptions
from cluster.config import Config
from cluster.parsing.option_table import options_of

ROOT = Path(__file__).parents[2]
CALL = re.compile(r"(?<![\w=:@./\"-])(?:\S*bin/)?hypercache ([a-z][a-z-]*)((?: [^\s`;|()#]+)*)")
FLAG = re.compile(r"(?<= )--[a-z][a-z-]*")
END_OF_COMMAND = re.compile(r" -- | the | hypercache |[,.:] ")
PROSE = {"iloveyou", "option"}
"""Words that follow `hypercache` where it is no command: a weak password, and a key of metadata."""
FREE_ARGUMENT = re.compile(
    r"(?:--(?:target|advertise|allowed-host|tls-\w+|[\w-]*(?:file|dir))[ =]|chmod \S+ )X"
    r"|--(?:seed|bind) X(?! is | cannot )"
)
"""An advised address or path. Unlike names and numbers, it may have characters of the shell."""
BARE_IPV6 = re.compile(r"--[a-z-]+[ =]\[[0-9a-f]*:")


@cache
def flags_by_command():
    """Return the flags of each command; None for a program whose flags are not checked."""
    shared = {each.flag for each in options_of(ClientOptions)}
    found = dict.fromkeys([*PROGRAMS, "help"])
    found["node"] = {"--help", "--config", *(each.flag for each in options_of(Config))}
    for name, command in declared_commands(MODULES).items():
        found[name] = {"--help", *(names[0] for names, _ in command.arguments)}
        found[name] |= shared if command.run else set()
    return found


def missing_in(text):
    """Return the commands and flags of a text that do not exist."""
    known, missing = flags_by_command(), []
    for name, rest in CALL.findall(text):
        if name not in known:
            missing += [name] if name not in PROSE else []
        elif known[name] is not None:
            own = END_OF_COMMAND.split(rest)[0]
            missing += [f"{name} {flag}" for flag in FLAG.findall(own) if flag not in known[name]]
    return missing


def text_of_part(part):
    if isinstance(part, ast.Constant):
        return part.value
    return "Q" if ast.unparse(part.value).startswith("shlex.") else "X"


def texts_of(source):
    """Yield the strings of a module; an f-string is one, with X for each value, or Q if quoted."""
    for each in ast.walk(ast.parse(source)):
        if isinstance(each, ast.JoinedStr):
            yield "".join(map(text_of_part, each.values))
        elif isinstance(each, ast.Constant) and isinstance(each.value, str):
            yield each.value


@pytest.mark.slow
def test_all_that_is_advised_exists():
    patterns = ("README.md", "docs/**/*.md", "docs/**/*.yml", "cluster/**/*.js")
    patterns += ("actors/**/*.py", "chaos/**/*.py", "cluster/**/*.py")
    missing, calls = [], 0
    for path in (path for pattern in patterns for path in ROOT.glob(pattern)):
        text = path.read_text()
        if "hypercache " in text:
            text = "\n".join(texts_of(text)) if path.suffix == ".py" else text
            calls += len(CALL.findall(text))
            missing += [f"{path.relative_to(ROOT)}: {each}" for each in missing_in(text)]
    assert calls > 300
    assert not missing, "\n".join(missing)


@pytest.mark.slow
def test_addresses_and_paths_in_advice_are_quoted_for_the_shell():
    unquoted = []
    for path in ROOT.glob("cluster/**/*.py"):
        texts = texts_of(path.read_text())
        unquoted += [each for each in texts if FREE_ARGUMENT.search(each) or BARE_IPV6.search(each)]
    for path in [ROOT / "README.md", *ROOT.glob("docs/**/*.md")]:
        unquoted += filter(BARE_IPV6.search, path.read_text().splitlines())
    assert not unquoted


def test_a_false_command_or_flag_is_noticed():
    assert missing_in("run `hypercache plan join n4 --commit`, with --seed") == []
    assert missing_in("run `hypercache empty`") == ["empty"]
    assert missing_in("$ .venv/bin/hypercache plan join n4 --now") == ["plan --now"]
