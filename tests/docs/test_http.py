"""The requests for data in docs/reference/http.md do what the page says."""

import json
import re
import shlex
from pathlib import Path

import pytest

from actors.testing import virtual
from tests.management.http.test_batch_endpoints import asked

PAGE = (Path(__file__).parents[2] / "docs" / "reference" / "http.md").read_text()


def request_of(line):
    """Return the path and the other arguments for what curl sends."""
    words = iter(shlex.split(line)[1:])
    path, method, body, headers = "", "", None, []
    for word in words:
        if word == "-X":
            method = next(words)
        elif word in ("-d", "--data-binary"):
            body = next(words).encode()
        elif word == "-H":
            name, _, value = next(words).partition(": ")
            headers.append((name.lower().encode(), value.encode()))
        else:
            path = word.removeprefix("http://127.0.0.1:8946")
    assert path.startswith("/v1/"), word
    return path, {"method": method, "body": body, "headers": headers}


@pytest.mark.slow
@virtual()
async def test_every_example_does_what_the_page_says():
    examples = re.findall(r"^\$ (curl .*)\n([^$`\n]*)", PAGE, re.MULTILINE)
    assert len(examples) == 11
    async with asked(3) as (_, _, ask):
        for line, shown in examples:
            path, rest = request_of(line)
            status, answer = await ask(path, **rest)
            assert status == (200 if shown else 204), (line, answer)
            if isinstance(answer, bytes):
                assert answer.decode() == shown
            elif shown not in ("", "..."):
                assert answer == json.loads(shown)
