"""The command `story`: what the running nodes have decided lately, in order of time."""

import argparse
import datetime as dt
from typing import Final

import attrs

from actors.calls import episode_lines, gather_kept
from cluster.cli.asking import EACH_BY_ITSELF, ask_all, find_members
from cluster.cli.exits import DONE, UNAVAILABLE
from cluster.cli.parsing import Commands, checked
from cluster.cli.shell import Shell
from cluster.core.messages.operations import FailureDetail
from cluster.management.control.story import story_entries
from cluster.management.diagnosis.answers import Answer
from cluster.parsing.values import between, whole

LIMIT: Final = 50
LIMIT_MAX: Final = 100_000


def add_commands(commands: Commands) -> None:
    """Add the command."""
    commands.add("story", _story, without_level=EACH_BY_ITSELF).add_argument(
        "--limit",
        type=checked(between(whole, "1", str(LIMIT_MAX))),
        default=LIMIT,
        metavar="N",
        help=f"the last N lines (default: {LIMIT})",
    )


async def _story(shell: Shell, arguments: argparse.Namespace) -> int:
    answers = await ask_all(shell, await find_members(shell), "story")
    bodies = [each.body for each in answers if each.body is not None]
    story = gather_kept(
        [entry for body in bodies for entry in story_entries(body)], arguments.limit
    )
    gaps = {each.member.id: gap for each in answers if (gap := _gap_in(each))}
    for node, gap in gaps.items():
        shell.output.remark(f"{node} {gap}")
    if story.is_cut:
        shell.output.remark("earlier lines are omitted: see --limit N")
    if shell.output.as_json:
        rows = [attrs.asdict(each) for each in story.episodes]
        shell.output.json({"rows": rows, "is_cut": story.is_cut, "gaps": gaps})
    elif story.episodes:
        for line in episode_lines(story.episodes):
            shell.output.line(line)
    elif bodies:
        shell.output.remark("the responding nodes have recorded no events since they started")
    return DONE if bodies else UNAVAILABLE


def _gap_in(answer: Answer) -> str:
    """Say why decisions of a member are missing; empty if it has told all since its start."""
    if answer.detail == FailureDetail.UNKNOWN_TOPIC:
        return "runs release 0.4.0 or earlier: its decisions are only in its trace file"
    if answer.body is None:
        return f"does not answer, so its decisions are missing: {answer.error}"
    if (until_s := answer.body["dropped_until_s"]) is not None:
        until = dt.datetime.fromtimestamp(until_s, dt.UTC)
        return f"no longer has its decisions from before {until:%Y-%m-%d %H:%M:%S} UTC"
    return ""
