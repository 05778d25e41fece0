"""The README, the tutorial and the examples print what they say."""

import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from cluster.launch import launch_cluster
from tests.process.kit.raw import PATIENCE_S
from tests.process.programs.test_your_project import CODE, environment, run

pytestmark = pytest.mark.process

ROOT = Path(__file__).parents[3]
TUTORIAL = (ROOT / "docs/tutorial.md").read_text()
STEP = re.compile(r"^```python\n(.*?)^```$|^((?:hypercache|kill) [^\n]*)", re.MULTILINE | re.DOTALL)
REDIS_PORTS = ("--resp", "127.0.0.1:0", "--resp-ordered", "127.0.0.1:0")
"""The options of a node at which `play` can run programs."""


async def play(program, node):
    """Run a program at this node; the comment after each `print` is what it prints."""
    addresses = {"7946": node.ws, "9946": node.resp, "10946": node.resp_ordered}
    ports = {shown: address.rpartition(":")[2] for shown, address in addresses.items()}
    moved = re.sub(r"\b\d+\b", lambda number: ports.get(number[0], number[0]), program)
    done = await run("-c", moved, env=environment())
    printed = re.findall(r"print\(.*\)  # (.*)", program)
    assert (done.stdout.decode().splitlines(), done.stderr) == (printed, b"")


async def test_the_tutorial_and_the_readme_print_what_they_say(tmp_path):
    async with launch_cluster(3, options=REDIS_PORTS, log_dir=tmp_path) as cluster:
        first, _, last = cluster.nodes
        shell = environment(HYPERCACHE_TARGET=first.ws, HYPERCACHE_TIMEOUT="20s")
        failed = []
        *steps, (_, after_restart) = STEP.findall(TUTORIAL)
        for program, line in steps:
            command, _, printed = line.partition("  # ")
            if program:
                await play(program, first)
            elif command.startswith("kill"):
                await last.kill()
            else:
                done = await run("-m", "cluster", *shlex.split(command)[1:], env=shell)
                assert not printed or done.stdout.decode() == printed + "\n", done.stderr
                failed += [command] * bool(done.returncode)
        assert failed == ["hypercache get greeting --consistency ALL", "hypercache doctor"]

        await last.restart()
        command, _, printed = after_restart.partition("  # ")
        done = await run("-m", "cluster", *command.split()[1:], env=shell)
        assert done.stdout.decode() == printed + "\n"

        await play(CODE.search((ROOT / "README.md").read_text())[1], first)


def test_the_example_scenario_holds_and_its_traces_can_be_read(tmp_path):
    (tmp_path / "docs").symlink_to(ROOT / "docs")
    page = (ROOT / "docs/examples/README.md").read_text()
    scenario_output, trace_output = [
        subprocess.check_output(
            f"{shlex.quote(sys.executable)} {line}",
            shell=True, cwd=tmp_path, env=environment(), text=True, timeout=PATIENCE_S,
        )
        for line in re.findall(r"^\.venv/bin/python (?!.*runserver)(.*)", page, re.MULTILINE)
    ]  # fmt: skip
    assert scenario_output.startswith("split_brain: HELD\n")
    assert re.match(r"\w+ took \d+ ms: \w+\n +\+0\.0 ms  n\d  ClientRequest", trace_output)
