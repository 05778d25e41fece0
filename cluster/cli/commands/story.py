"""The command `story`: a timeline of the recent problems and decisions of the running nodes."""

import argparse
import math
from collections.abc import Callable
from typing import Final, TypeAlias

from actors.calls import (
    ClockCheck,
    Episode,
    TimeOfDay,
    clock_warnings,
    episode_lines,
    gather,
    parse_time,
)
from cluster.cli.asking import EACH_BY_ITSELF, ask_all, find_members
from cluster.cli.exits import DONE, UNAVAILABLE
from cluster.cli.parsing import Commands, checked
from cluster.cli.shell import Shell
from cluster.errors import ConfigError
from cluster.management.control.story import story_episodes
from cluster.management.diagnosis.answers import Answer, time_text
from cluster.parsing.values import between, duration_s, whole
from cluster.services.vocabulary import VOCABULARY, Decision

LIMIT: Final = 50
LIMIT_MAX: Final = 100_000
_ENDS_OF_RUNS: Final = frozenset({Decision.PEER_RESTARTED.code, Decision.PEER_STOPPED.code})

_Moment: TypeAlias = Callable[[float, float], float]
"""Returns a wall-clock time, given the start of the period and the cluster's current time."""


def add_commands(commands: Commands) -> None:
    """Add the command."""
    story = commands.add("story", _story, without_level=EACH_BY_ITSELF)
    story.add_argument(
        "--limit",
        type=checked(between(whole, "1", str(LIMIT_MAX))),
        default=LIMIT,
        metavar="N",
        help=f"the last N lines (default: {LIMIT})",
    )
    text = "start of the period: an age (10m) or a UTC time (03:10, 2026-05-17T03:10)"
    story.add_argument("--since", type=checked(_moment), metavar="TIME", help=text)
    story.add_argument("--until", type=checked(_moment), metavar="TIME", help="end of the period")
    text = "also show routine repair, and each repeat of a problem, as --json always does"
    story.add_argument("--all", action="store_true", help=text)


def _moment(text: str) -> _Moment:
    if ":" not in text and "-" not in text[1:]:
        age_s = duration_s(text)
        return lambda _first_s, now_s: now_s - age_s
    time = parse_time(text)
    return time.within if isinstance(time, TimeOfDay) else lambda _first_s, _now_s: time


async def _story(shell: Shell, arguments: argparse.Namespace) -> int:
    answers = await ask_all(shell, await find_members(shell), "story")
    bodies = [each.body for each in answers if each.body is not None]
    # If the clocks differ, take the widest period, so that a wrong clock hides no lines.
    clocks_s = [each["now_s"] for each in bodies] or [shell.wall_s()]
    since_s = arguments.since(-math.inf, min(clocks_s)) if arguments.since else -math.inf
    until_s = arguments.until(since_s, max(clocks_s)) if arguments.until else math.inf
    if since_s > until_s:
        raise ConfigError("story: --since is later than --until")
    episodes = [episode for body in bodies for episode in story_episodes(body)]
    is_brief = not (arguments.all or shell.output.as_json)
    story = gather(episodes, VOCABULARY, arguments.limit, since_s, until_s, is_brief=is_brief)
    # Without a period, only a node that is known to have run before has lost anything.
    ended = {peer for each in episodes if each.code in _ENDS_OF_RUNS for peer in each.peers}
    gaps = {}
    for answer in answers:
        needs_past = bool(arguments.since or arguments.until) or answer.member.id in ended
        if gap := _gap_in(answer, episodes, since_s, needs_past=needs_past):
            gaps[answer.member.id] = gap
    for node, gap in gaps.items():
        shell.output.remark(f"{node} {gap}")
    warnings = [*clock_warnings((x["node"], ClockCheck(*x["clock"])) for x in bodies)]
    for each in warnings:
        shell.output.remark(each)
    if story.is_cut:
        shell.output.remark("earlier lines are omitted: see --limit N")
    if story.routine:
        shell.output.remark("routine repair is omitted: see --all")
    if shell.output.as_json:
        rows = [each.as_row() for each in story.episodes]
        shell.output.json(
            {"rows": rows, "is_cut": story.is_cut, "gaps": gaps, "warnings": warnings}
        )
    elif story.episodes:
        for line in episode_lines(story.episodes):
            shell.output.line(line)
    elif bodies and not story.routine:
        shell.output.remark("the responding nodes remember no events in this period")
    return DONE if bodies else UNAVAILABLE


def _gap_in(answer: Answer, episodes: list[Episode], since_s: float, *, needs_past: bool) -> str:
    """Say why decisions of a member are missing; empty if the period is complete."""
    if answer.body is None:
        return f"does not answer, so its decisions are missing: {answer.error}"
    if (until_s := answer.body["dropped_until_s"]) is not None and until_s >= since_s:
        return f"no longer has its decisions from before {time_text(int(until_s * 1000))}"
    starts = (x for x in episodes if x.code == Decision.STARTS.code and answer.member.id in x.nodes)
    for at_s in (each.since_s for each in starts):
        if needs_past and at_s > since_s:
            started = time_text(int(at_s * 1000))
            return f"started at {started}: any earlier decisions are only in trace files"
    return ""
