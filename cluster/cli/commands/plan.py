"""`hypercache plan` and `hypercache cancel`: preview, begin or cancel a ring change.

The node that is asked makes the plan, and refuses impossible ones. With `--commit` the command runs
until the ring has changed; if it is stopped earlier, the change continues.
"""

import argparse
from collections.abc import Mapping
from typing import Any, Final

import trio

from cluster.cli.commands.ring_change import ask_any, follow
from cluster.cli.exits import DONE
from cluster.cli.parsing import Commands
from cluster.cli.shell import Shell
from cluster.errors import ConfigError, Unavailable
from cluster.parsing.values import size_text

KINDS: Final = ("join", "leave", "remove", "replace", "weight")
AGAIN_S: Final = 1.0
"""Pause before planning a change again that cannot begin yet."""
DECIDE_S: Final = 15.0
"""Time limit for the decision: even a slow majority decides within 10 s."""
NO_LEVEL: Final = "ring changes use their own consensus protocol"


def add_commands(commands: Commands) -> None:
    """Add the commands."""
    plan = commands.add("plan", _plan, without_level=NO_LEVEL)
    plan.add_argument(
        "kind",
        metavar="CHANGE",
        choices=KINDS,
        help=f"what to do with the nodes: {', '.join(KINDS)}",
    )
    plan.add_argument(
        "nodes",
        metavar="NODE",
        nargs="+",
        help="node ids; for weight, n1=2.0, or just n1 to use that node's --weight",
    )
    plan.add_argument(
        "--with",
        dest="successors",
        action="append",
        default=[],
        metavar="NODE",
        help="for replace: the new node; repeat it for each old one",
    )
    plan.add_argument(
        "--commit",
        action="store_true",
        help="start the change and wait until all replicas have moved",
    )
    plan.add_argument("--wait", action="store_true", help="wait until the change can start")
    plan.add_argument(
        "--accept-data-loss",
        action="store_true",
        help="remove nodes even if this loses writes that only they have",
    )
    plan.add_argument(
        "--force", action="store_true", help="accept fewer replicas or insufficient memory"
    )
    commands.add("cancel", _cancel, without_level=NO_LEVEL)


async def _plan(shell: Shell, arguments: argparse.Namespace) -> int:
    request = _change_request(arguments)
    if arguments.commit:
        limit_s = max(DECIDE_S, shell.options.timeout_s)
        made = await _when_possible(shell, "change", request, limit_s, waits=arguments.wait)
        if not shell.output.as_json:
            _show(shell, made)
        await follow(shell, made)
    else:
        limit_s = shell.options.timeout_s
        made = await _when_possible(shell, "plan", request, limit_s, waits=arguments.wait)
        if not shell.output.as_json:
            _show(shell, made)
            shell.output.remark("nothing has changed yet; begin the change with --commit")
    if shell.output.as_json:
        shell.output.json(made)
    elif arguments.commit:
        shell.output.line(f"done: {made['text']}")
        for each in made["leave"]:
            shell.output.remark(
                f"{each} owns no keys any more; stop it with hypercache drain {each}"
            )
    return DONE


async def _when_possible(
    shell: Shell, topic: str, request: Mapping[str, Any], timeout_s: float, *, waits: bool
) -> Any:
    """Return a node's answer to a request; if `waits`, repeat it while a node refuses for now."""
    last_reason = ""
    while True:
        try:
            return await ask_any(shell, shell.options.targets, topic, request, timeout_s)
        except Unavailable as refusal:
            is_unreachable = refusal.__cause__ is not None
            if not waits or is_unreachable:
                raise
            if str(refusal) != last_reason:
                last_reason = str(refusal)
                shell.output.remark(f"waiting: {last_reason}")
        await trio.sleep(AGAIN_S)


async def _cancel(shell: Shell, _: argparse.Namespace) -> int:
    limit_s = max(DECIDE_S, shell.options.timeout_s)
    body = await ask_any(shell, shell.options.targets, "cancel", {}, limit_s)
    if shell.output.as_json:
        shell.output.json(body)
    else:
        shell.output.line("cancelled: the ring is as it was before the change")
    return DONE


def _change_request(arguments: argparse.Namespace) -> dict[str, Any]:
    """Return the arguments of the control topics; lists are sent as text.

    Raises:
        ConfigError: `--with` is missing, or does not fit this kind of change.
    """
    kind, nodes = arguments.kind, arguments.nodes
    is_replacement = kind == "replace"
    if len(arguments.successors) != (len(nodes) if is_replacement else 0):
        raise ConfigError(
            "plan: each member is replaced by one node: hypercache plan replace OLD --with NEW, "
            "or replace OLD1 OLD2 --with NEW1 --with NEW2"
        )
    if is_replacement:
        pairs = zip(nodes, arguments.successors, strict=True)
        request = {"replace": ",".join(f"{old}={new}" for old, new in pairs)}
    elif kind == "weight":
        request = {"weights": ",".join(nodes)}
    else:
        request = {kind: ",".join(nodes)}
    switches = {"accept_data_loss": arguments.accept_data_loss, "force": arguments.force}
    return request | {name: True for name, is_set in switches.items() if is_set}


def _show(shell: Shell, made: Mapping[str, Any]) -> None:
    """Print the table of loads, and the total amount of data that moves."""
    size = size_text if shell.output.for_people else int
    rows = [
        (
            each["id"],
            each["copies"],
            each["copies_after"],
            each["receives"],
            size(each["bytes"]),
            size(each["bytes_after"]),
        )
        for each in made["nodes"]
    ]
    moved = f"{made['text']}: {made['moves']} replicas move, about {size_text(made['bytes'])}"
    columns = ("node", "copies", "after", "gets", "bytes", "after, about")
    shell.output.table(columns, rows)
    shell.output.remark(moved)
    for each in made["costs"]:
        shell.output.remark(f"accepted: {each}")
    if made["lost_partitions"]:
        shell.output.remark(f"accepted: writes may be lost in {made['lost_partitions']} partitions")
