"""`hypercache sync`: members compare their replicas with all others now, and repair differences.

The members do this one after the other, since each comparison serves both sides. A member that is
silent and owns nothing has been replaced or removed: it is skipped, unless it was named.
"""

import argparse
from typing import Any, Final

from cluster.cli.asking import (
    EACH_BY_ITSELF,
    ask_all,
    find_members,
    find_ring,
    member_named,
)
from cluster.cli.exits import DONE, UNAVAILABLE
from cluster.cli.parsing import Commands
from cluster.cli.shell import Shell

COMPARED: Final = frozenset(("clean", "settled", "repaired"))
"""Outcomes after which no known difference is left; after all others, some are."""


def add_commands(commands: Commands) -> None:
    """Add the command."""
    sync = commands.add("sync", _sync, without_level=EACH_BY_ITSELF)
    sync.add_argument(
        "node", metavar="NODE", nargs="?", help="compare only this member with all others"
    )


async def _sync(shell: Shell, arguments: argparse.Namespace) -> int:
    await find_ring(shell)  # without a ring there is nothing to compare
    members = await find_members(shell)
    if arguments.node is not None:
        members = [member_named(members, arguments.node, "sync")]
    rows: list[dict[str, Any]] = []
    for member in members:
        (answer,) = await ask_all(shell, [member], "sync")
        if answer.body is None and not member.is_owner and arguments.node is None:
            continue
        if answer.body is None:
            rows.append({"of": member.id, "node": None, "outcome": member.silence(answer.error)})
        else:
            rows += [{"of": member.id, **each} for each in answer.body["peers"]]
    if shell.output.as_json:
        shell.output.json({"comparisons": rows})
    else:
        columns = ("node", "with", "outcome", "divergent", "pulled", "pushed", "took", "reason")
        shell.output.table(columns, [_cells(row) for row in rows])
    return DONE if all(row["outcome"] in COMPARED for row in rows) else UNAVAILABLE


def _cells(row: dict[str, Any]) -> list[Any]:
    names = ("of", "node", "outcome", "divergent", "pulled", "pushed", "took_s", "reason")
    return [row.get(name) for name in names]
