"""The examples of the guides for programmers print what their comments say."""

import re
import shlex

import pytest

from cluster.launch import launch_cluster
from tests.process.programs.test_tutorial import REDIS_PORTS, play
from tests.process.programs.test_your_project import CODE, ROOT, environment, run

pytestmark = pytest.mark.process

PAGES = (
    *("client.md", "cached-functions.md", "locks.md", "guarantees.md"),
    *("redis.md", "queues.md", "reference/redis.md"),
)


async def test_the_python_examples_print_what_they_say(tmp_path):
    """They run as one program, since an example continues with the client of the one before."""
    text = "".join((ROOT / "docs" / page).read_text() for page in PAGES)
    program = "".join(CODE.findall(text))
    assert program.count("print(") > 30
    async with launch_cluster(1, options=REDIS_PORTS, log_dir=tmp_path) as cluster:
        await play(program, cluster.nodes[0])


@pytest.mark.nightly
async def test_the_commands_print_what_they_say(tmp_path):
    page = (ROOT / "docs/reference/commands.md").read_text()
    examples = re.findall(r"^hypercache (.*)  # (.*\n)", page, re.MULTILINE)
    assert examples
    async with launch_cluster(1, log_dir=tmp_path) as cluster:
        shell = environment(HYPERCACHE_TARGET=cluster.nodes[0].ws, HYPERCACHE_TIMEOUT="20s")
        for command, shown in examples:
            done = await run("-m", "cluster", *shlex.split(command), env=shell)
            assert done.stdout.decode() == shown, done.stderr
