"""The command `replicas`: each replica's version of a key. Unlike a read, it repairs nothing."""

import argparse
import datetime as dt
from collections.abc import Mapping
from typing import Any, Final

from cluster.cli.asking import ask_all, bytes_argument, find_members, find_ring
from cluster.cli.commands.ordered_lookup import refuse_ordered
from cluster.cli.exits import DONE, NOT_FOUND, UNAVAILABLE
from cluster.cli.shell import Shell
from cluster.client import Stamp
from cluster.core.storage.clock import wall_ms_of

_COLUMNS: Final = ("node", "state", "stamp", "written", "expires", "bytes")
_FIELDS: Final = ("node", "state", "stamp", "expires_at_ms", "bytes", "error")


async def show_replicas(shell: Shell, arguments: argparse.Namespace) -> int:
    """Run the command."""
    key = bytes_argument("key", arguments.key)
    ring = await find_ring(shell, **key)
    owners = [each for each in await find_members(shell) if each.id in ring["owners"]]
    rows = []
    for answer in await ask_all(shell, owners, "record", version=True, **key):
        version = answer.body or {"state": "unknown", "error": answer.error}
        rows.append({**dict.fromkeys(_FIELDS), "node": answer.member.id, **version})
    has_value = any(row["state"] == "value" for row in rows)
    if not has_value:
        refuse_ordered(arguments.key)
    if shell.output.as_json:
        shell.output.json({"key": arguments.key, "partition": ring["partition"], "replicas": rows})
    else:
        shell.output.table(_COLUMNS, [_cells(row) for row in rows])
    if any(row["error"] for row in rows):
        return UNAVAILABLE
    return DONE if has_value else NOT_FOUND


def _cells(row: Mapping[str, Any]) -> list[Any]:
    state = f"{row['state']}: {row['error']}" if row["error"] else row["state"]
    written_ms = row["stamp"] and wall_ms_of(Stamp.parse(row["stamp"]))
    times = map(_time_text, (written_ms, row["expires_at_ms"]))
    return [row["node"], state, row["stamp"], *times, row["bytes"]]


def _time_text(wall_ms: int | None) -> str | None:
    if wall_ms is None:
        return None
    return dt.datetime.fromtimestamp(wall_ms / 1000, dt.UTC).isoformat(timespec="milliseconds")
