"""`hypercache actors`: the supervision tree of each member, or the state of one actor."""

import argparse
from collections.abc import Iterator, Mapping
from typing import Any, Final

from cluster.cli.asking import (
    EACH_BY_ITSELF,
    ask_all,
    ask_member,
    find_members,
    member_named,
    members_of,
)
from cluster.cli.exits import DONE, UNAVAILABLE
from cluster.cli.parsing import Commands
from cluster.cli.shell import Shell
from cluster.cli.terminal.output import Printer
from cluster.errors import Unavailable
from cluster.management.diagnosis.answers import SurveyedMember

_COLUMNS: Final = ("actor", "state", "mailbox", "peak", "oldest", "handled", "restarts", "note")


def add_commands(commands: Commands) -> None:
    """Add the command."""
    actors = commands.add("actors", _actors, without_level=EACH_BY_ITSELF)
    actors.add_argument("node", metavar="NODE", nargs="?", help="show only this member")
    text = "show this actor's state, for example failure_detector or hint_queue"
    actors.add_argument("actor", metavar="ACTOR", nargs="?", help=text)


async def _actors(shell: Shell, arguments: argparse.Namespace) -> int:
    members, output = await _members(shell), shell.output
    if arguments.node is not None:
        members = [member_named(members, arguments.node, "actors")]
    if arguments.actor is not None:
        body = await ask_member(shell, members[0], "actor", name=arguments.actor)
        _show_actor(output, body)
        return UNAVAILABLE if body["unanswered"] else DONE
    answers = await ask_all(shell, members, "actors")
    trees = {x.member.id: x.body for x in answers if x.body is not None}
    errors = {x.member.id: x.error for x in answers if x.body is None}
    if output.as_json:
        output.json({"nodes": trees, "errors": errors})
    elif trees:
        rows = [(node, *_cells(x)) for node, tree in trees.items() for x in _actors_in(tree)]
        output.table(("node", *_COLUMNS), rows)
    for node, reason in errors.items():
        output.remark(f"{node} does not answer: {reason}")
    return UNAVAILABLE if errors else DONE


async def _members(shell: Shell) -> list[SurveyedMember]:
    """Find the members, even if the actors that list them are stuck."""
    try:
        return await find_members(shell)
    except Unavailable:
        targets = [SurveyedMember(each, each) for each in shell.options.targets]
        answers = await ask_all(shell, targets, "members")
        if members := await members_of(shell, answers):
            return members
        reached = [
            SurveyedMember(x.partial["node"], x.member.address) for x in answers if x.partial
        ]
        if not reached:
            raise
        shell.output.remark("the actor peers does not answer, so only the targets are known")
        return reached


def _actors_in(tree: Mapping[str, Any]) -> Iterator[Mapping[str, Any]]:
    if "state" in tree:  # a supervisor's group has none
        yield tree
    for child in tree["children"]:
        yield from _actors_in(child)


def _cells(actor: Mapping[str, Any]) -> tuple[Any, ...]:
    asked = ", ".join(actor["waiting_on"])
    notes = (
        asked and f"waits for {asked}",
        actor["last_error"] and f"last crash: {actor['last_error']}",
    )
    return (
        actor["path"].split("/", 2)[2],
        actor["problem"] or actor["state"],
        actor["queue_len"] + actor["control_len"],
        actor["queue_peak"],
        _cell("oldest_s", round(actor["oldest_s"], 1) or None),
        actor["handled"],
        actor["restarts"],
        "; ".join(filter(None, notes)),
    )


def _show_actor(output: Printer, body: Mapping[str, Any]) -> None:
    if output.as_json:
        output.json(body)
        return
    output.table(_COLUMNS, [_cells(body["runtime"])])
    if body["unanswered"]:
        output.remark(body["unanswered"])
    if facts := body["facts"]:
        output.line("")
        output.table(("fact", "value"), [(_label(x), _cell(x, facts[x])) for x in facts])
    for title, table in body["tables"].items():
        rows = table["rows"]
        shown = f", the first {len(rows)} shown" if len(rows) < table["total"] else ""
        output.line(f"\n{title}: {table['total']:,}{shown}")
        if rows:
            output.table([*map(_label, rows[0])], [[*map(_cell, x, x.values())] for x in rows])


def _label(name: str) -> str:
    return name.removesuffix("_s").replace("_", " ")


def _cell(name: str, value: Any) -> Any:
    if isinstance(value, list):
        return ",".join(value) or None
    return f"{value:,.1f} s" if name.endswith("_s") and value is not None else value
