"""The requests for data in docs/http.md do what the page says."""

import json
import re
import shlex
from pathlib import Path

from actors.testing import virtual
from tests.gateway.http.test_batch_endpoints import asked

PAGE = (Path(__file__).parents[2] / "docs" / "http.md").read_text()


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


@virtual()
async def test_every_example_does_what_the_page_says():
    lines = re.findall(r"^curl .*/v1/.*$", PAGE, re.MULTILINE)
    answers = {}
    async with asked(3) as (_, _, ask):
        for line in lines:
            path, rest = request_of(line)
            status, answer = await ask(path, **rest)
            assert status in (200, 204), (line, answer)
            answers[path.partition("?")[0]] = answer
    assert len(lines) == 11
    assert answers["/v1/cache/greeting"] == b"hello"
    assert answers["/v1/cache/visits"] == 5
    [results] = re.findall(r"^{\"results\": .*$", PAGE, re.MULTILINE)
    assert answers["/v1/get_many"] == json.loads(results)
    [page] = re.findall(r"^{\"keys\": .*$", PAGE, re.MULTILINE)
    assert answers["/v1/cache"].keys() == json.loads(page).keys()
