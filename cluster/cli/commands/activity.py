"""Commands that show who uses a cluster, and how: clients, hot-keys, large-keys, slow-requests."""

import argparse
import time
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Final, TypeAlias

from cluster.cli.asking import EACH_BY_ITSELF, ask_all, find_members, find_ring, first_answer
from cluster.cli.commands.keys import NO_QUORUM
from cluster.cli.exits import DONE, UNAVAILABLE
from cluster.cli.parsing import Commands, checked
from cluster.cli.shell import Shell
from cluster.client.control.answers import bytes_of, lacks_quorum
from cluster.core.messages.operations import FailureDetail
from cluster.core.reserved_keys import shown_name
from cluster.core.telemetry.calls import SLOW_S
from cluster.errors import ClusterError, Unavailable
from cluster.parsing.values import between, whole

RATES: Final = ("reads_per_s", "writes_per_s")
CLIENT_COLUMNS: Final = ("node", "address", "identity", "connected_s", "in_flight", "protocol")
LIMIT: Final = 20
LIMIT_MAX: Final = 100
"""Most rows that a node sends."""

ROUNDS_MAX: Final = 30
"""How often a busy node is asked again that has searched only a part of its keys."""

EXPLAINED_MAX: Final = 5
"""Slow requests whose cause is looked up. For each of them, all nodes search their traces."""

Row: TypeAlias = Mapping[str, Any]


def add_commands(commands: Commands) -> None:
    """Add the commands."""
    commands.add("clients", _clients, without_level=EACH_BY_ITSELF)
    for name, run in (
        ("hot-keys", _hot_keys),
        ("large-keys", _large_keys),
        ("slow-requests", _slow_requests),
    ):
        commands.add(name, run, without_level=EACH_BY_ITSELF).add_argument(
            "--limit",
            type=checked(between(whole, "1", str(LIMIT_MAX))),
            default=LIMIT,
            metavar="N",
            help=f"maximum number of rows (default: {LIMIT})",
        )


async def _clients(shell: Shell, _: argparse.Namespace) -> int:
    bodies = await _ask(shell, "clients")
    rows = [{"node": body["node"], **row} for body in bodies for row in body["clients"]]
    return _show(shell, bodies, CLIENT_COLUMNS, rows)


async def _hot_keys(shell: Shell, arguments: argparse.Namespace) -> int:
    bodies = await _ask(shell, "hot_keys", limit=arguments.limit)
    rows = busiest_keys(bodies)[: arguments.limit]
    return _show(shell, bodies, ("key", *RATES), rows)


async def _large_keys(shell: Shell, arguments: argparse.Namespace) -> int:
    bodies = await _ask(shell, "large_keys", limit=arguments.limit)
    rows = _largest(bodies)[: arguments.limit]
    code = _show(shell, bodies, ("key", "bytes"), rows)
    if bodies and lacks_quorum(await find_ring(shell), {body["node"] for body in bodies}):
        shell.output.remark(NO_QUORUM)
        return UNAVAILABLE
    return UNAVAILABLE if any(body.get("gaps") for body in bodies) else code


async def _slow_requests(shell: Shell, arguments: argparse.Namespace) -> int:
    bodies = await _ask(shell, "slow_requests", limit=arguments.limit)
    requests = slowest_requests(bodies)[: arguments.limit]
    causes = await _causes_of(shell, requests)
    rows = [
        {
            "client": "",
            "reason": "",
            **row,
            "at": time.strftime("%H:%M:%S", time.localtime(row["at_ms"] / 1000)),
            "cause": causes[row["chain"]],
        }
        for row in requests
    ]
    columns = ("took_s", "at", "node", "op", "level", "outcome", "key_count", "chain", "keys")
    return _show(shell, bodies, (*columns, "client", "cause"), rows)


async def _causes_of(shell: Shell, requests: Sequence[Row]) -> dict[str, str]:
    """Return by chain why a request has failed, or else where the time of a slow one went."""
    causes = {row["chain"]: row.get("reason", "") for row in requests}
    slow = [row["chain"] for row in requests if row["took_s"] >= SLOW_S]
    for chain in [each for each in slow if not causes[each]][:EXPLAINED_MAX]:
        try:
            _, body = await first_answer(shell, "sequence", {"chain": f"0x{chain}"})
        except Unavailable:  # nodes have just listed the request, so they are only slow
            shell.output.remark(f"no node explained request {chain} in time: raise --timeout")
            continue
        except ClusterError as error:
            shell.output.remark(f"the causes of slow requests are missing: {error}")
            break
        causes[chain] = body.get("why", "")
    return causes


async def _ask(shell: Shell, topic: str, **arguments: int) -> list[Any]:
    """Return the answers of all nodes that give one, and name the others."""
    answers = await ask_all(shell, await find_members(shell), topic, **arguments)
    for _ in range(ROUNDS_MAX):
        again = [each.member for each in answers if each.detail == FailureDetail.UNFINISHED]
        if not again:
            break
        more = {each.member.id: each for each in await ask_all(shell, again, topic, **arguments)}
        answers = [more.get(each.member.id, each) for each in answers]
    for each in answers:
        if each.body is None and each.member.is_owner:
            shell.output.remark(f"node {each.member.id} is {each.member.silence(each.error)}")
        for gap in (each.body or {}).get("gaps", ()):
            shell.output.remark(f"keys may be missing: {gap}")
    return [each.body for each in answers if each.body is not None]


def _show(shell: Shell, bodies: Sequence[Any], columns: Sequence[str], rows: Sequence[Row]) -> int:
    if shell.output.as_json:
        shell.output.json({"rows": rows})
    elif bodies:
        cells = [[_cell(column, row[column]) for column in columns] for row in rows]
        shell.output.table([column.replace("_", " ") for column in columns], cells)
    return DONE if bodies else UNAVAILABLE


def _cell(column: str, value: Any) -> Any:
    if column == "key":
        return shown_name(bytes_of(value))
    return b" ".join(_cell("key", each) for each in value) if column == "keys" else value


def busiest_keys(bodies: Iterable[Any]) -> list[Row]:
    """Add up the answers to `hot_keys`, in which each node counts its share; the hottest first."""
    found: dict[bytes, Row] = {}
    for row in (row for body in bodies for row in body["keys"]):
        before = found.get(key := bytes_of(row["key"]), {})
        rates = {name: round(before.get(name, 0) + row[name], 2) for name in RATES}
        found[key] = {**row, **rates}
    return sorted(found.values(), key=lambda row: -sum(row[name] for name in RATES))


def slowest_requests(bodies: Iterable[Any]) -> list[Row]:
    """Return the slow requests, each with the `node` that coordinated it, or else listed it."""
    rows = [
        {**row, "node": row.get("coordinator") or body["node"]}
        for body in bodies
        for row in body["requests"]
    ]
    longest: dict[str, Row] = {}  # a call and its request may both be listed
    for row in sorted(rows, key=lambda row: -float(row["took_s"])):
        longest.setdefault(row["chain"], row)
    return list(longest.values())


def _largest(bodies: Iterable[Any]) -> list[Row]:
    """Return the largest replica of each key, the largest first."""
    found: dict[bytes, Row] = {}
    for row in sorted((x for body in bodies for x in body["keys"]), key=lambda x: -x["bytes"]):
        found.setdefault(bytes_of(row["key"]), row)
    return list(found.values())
