"""The calls and commands that the pages on Redis name exist, with these arguments."""

import ast
import inspect
import re
import shlex
from pathlib import Path

import pytest

from cluster.cli.main import parse_line
from cluster.client import blocking

DOCS = Path(__file__).parents[2] / "docs"
GUIDE = (DOCS / "redis.md").read_text()
REFERENCE = (DOCS / "reference/redis.md").read_text()
TEXT = re.sub(r"^```.*?^```$", "", GUIDE + REFERENCE, flags=re.MULTILINE | re.DOTALL)
SPANS = sorted(set(re.findall(r"`([^`\n]+)`", TEXT)))
CALLS = [span for span in SPANS if re.match(r"[a-z_]+\([^)]", span)]
COMMANDS = [span for span in SPANS if span.startswith("hypercache ")]


def test_the_page_names_calls_and_commands():
    assert len(CALLS) > 15
    assert len(COMMANDS) > 3


@pytest.mark.parametrize("text", CALLS)
def test_a_call_takes_what_the_page_says(text):
    call = ast.parse(text, mode="eval").body
    given = {each.arg: None for each in call.keywords}
    if call.func.id == "connect":
        inspect.signature(blocking.connect).bind(*call.args, **given)
    else:
        method = getattr(blocking.Cache, call.func.id)
        inspect.signature(method).bind(None, *call.args, **given)


@pytest.mark.parametrize("text", COMMANDS)
def test_a_command_is_one_that_the_program_takes(text):
    words = shlex.split(text)[1:]
    assert parse_line(words).command == words[0]
