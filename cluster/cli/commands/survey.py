"""Commands that inspect a cluster: status, ring, keys, replicas."""

import argparse
from collections.abc import Mapping, Sequence
from typing import Any, Final

import attrs

from cluster.cli.asking import (
    EACH_BY_ITSELF,
    ask_all,
    ask_member,
    bytes_argument,
    find_members,
    find_ring,
    first_answer,
)
from cluster.cli.commands.doctor import advice_with_target, take_survey
from cluster.cli.commands.keys import list_keys
from cluster.cli.commands.replicas import show_replicas
from cluster.cli.exits import DONE, UNAVAILABLE
from cluster.cli.parsing import Commands, checked
from cluster.cli.shell import Shell
from cluster.cli.terminal.quoting import quoted_key, unquoted, unquoted_prefix
from cluster.core.membership.restart import NOT_ASKED, with_verdict
from cluster.core.reserved_keys import database_label, split_name
from cluster.core.ring.waiting import (
    STALLED_ADVICE,
    rows_text,
    stalled_text,
    void_text,
    waiting_advice,
    waiting_text,
)
from cluster.errors import ClusterError
from cluster.management.active_faults import fault_text, merged
from cluster.management.diagnosis.answers import (
    Answer,
    database_text,
    holder_of_ordered,
    ordered_keys_at,
    ring_text,
)
from cluster.management.diagnosis.data_checks import check_ownership
from cluster.management.diagnosis.ordered_checks import log_text, logs_of
from cluster.management.diagnosis.situation import Situation
from cluster.parsing.values import between, size_text, whole

STATUS_COLUMNS: Final[Sequence[str]] = (
    *("node", "address", "state", "ring", "keys", "memory", "uptime", "release"),
    *("safe to restart", "disk"),
)
"""Columns for people, who see the memory limit beside the memory in use."""
PIPED_COLUMNS: Final[Sequence[str]] = (
    *("node", "address", "state", "ring", "records", "bytes", "uptime", "release"),
    *("safe to restart", "keys", "memory", "limit", "disk", "unsaved for"),
)
"""Columns for scripts: each keeps its name and place in later releases, and new ones are added
last."""
BEHIND_S: Final = 5.0
"""Age of unsaved changes from which on people are shown it."""
KEYS_LIMIT_MAX: Final = 1_000_000_000


def add_commands(commands: Commands) -> None:
    """Add the commands."""
    commands.add("status", _status, without_level=EACH_BY_ITSELF)

    ring = commands.add("ring", _ring, without_level=EACH_BY_ITSELF)
    ring.add_argument(
        "key",
        type=unquoted,
        metavar="KEY",
        nargs="?",
        help="also show the owners of this key, such as user:1 or 'ordered 0:celery'",
    )

    keys = commands.add("keys", list_keys, without_level=EACH_BY_ITSELF)
    keys.instead = "to list keys that match a pattern: --match 'user:*'"
    keys.add_argument(
        "--prefix",
        type=unquoted_prefix,
        metavar="TEXT",
        default=b"",
        help="only keys with this prefix",
    )
    keys.add_argument(
        "--match",
        metavar="GLOB",
        default="*",
        help="only keys matching this Redis pattern: * ? [a-z] [^a-z]",
    )
    keys.add_argument(
        "--limit",
        type=checked(between(whole, "1", str(KEYS_LIMIT_MAX))),
        default=KEYS_LIMIT_MAX,
        metavar="N",
        help="stop after N keys (default: all)",
    )

    replicas = commands.add("replicas", show_replicas, without_level=EACH_BY_ITSELF)
    replicas.add_argument("key", type=unquoted, metavar="KEY")


async def _status(shell: Shell, arguments: argparse.Namespace) -> int:
    answers = await _with_verdicts(shell, await ask_all(shell, await find_members(shell), "status"))
    holder = holder_of_ordered(answers)
    ordered = None
    if holder:
        (ordered,) = await ask_all(shell, [holder], "databases")
    databases = ordered.body["databases"] if ordered and ordered.body else []
    if shell.output.as_json:
        report = {"nodes": [answer.body or _silent_node_json(answer) for answer in answers]}
        if databases:
            report["databases"] = databases
        shell.output.json(report)
    else:
        logs = logs_of(answers)
        ordered_keys = {
            x.member.id: ordered_keys_at(x.member.id, databases, logs.values()) for x in answers
        }
        _print_statuses(shell, answers, ordered_keys)
        for row in databases:
            log = f"; {log_text(logs[row['database']])}" if row["database"] in logs else ""
            shell.output.remark(database_text(row) + log)
    if ordered and ordered.error:
        shell.output.remark(f"the ordered databases cannot be read: {ordered.error}")
    if any(answer.body and answer.body.get("role") == "coordinator" for answer in answers):
        await _remark_on_idle_nodes(shell, arguments)
    return DONE if any(answer.body for answer in answers) else UNAVAILABLE


async def _with_verdicts(shell: Shell, answers: list[Answer]) -> list[Answer]:
    """Let one node find out for all of them whether they are safe to restart."""
    asker = next(
        (x.member for x in answers if x.body and x.body["unsafe_reason"] == NOT_ASKED), None
    )
    if asker is None:
        return answers
    try:
        status = await ask_member(shell, asker, "status")
    except ClusterError as error:
        shell.output.remark(f"cannot tell which nodes are safe to restart: {error}")
        return answers
    needed = status["needed"] or {asker.id: status["unsafe_reason"]}
    return [
        attrs.evolve(x, body=x.body and with_verdict(x.member.id, x.body, needed)) for x in answers
    ]


def _silent_node_json(answer: Answer) -> dict[str, Any]:
    return {"node": answer.member.id, "error": answer.error, "seen_by_others": answer.member.state}


def _print_statuses(
    shell: Shell, answers: Sequence[Answer], ordered_keys: Mapping[str, int]
) -> None:
    """Print the table of the nodes, their warnings about open access, and injected faults."""
    if shell.output.for_people:
        has_disk = any((answer.body or {}).get("disk") for answer in answers)
        columns = STATUS_COLUMNS if has_disk else STATUS_COLUMNS[:-1]
        rows = [_row_for_people(x, ordered_keys[x.member.id])[: len(columns)] for x in answers]
    else:
        columns = PIPED_COLUMNS
        rows = [_row_for_scripts(answer) for answer in answers]
    padded = [row + [None] * (len(columns) - len(row)) for row in rows]
    shell.output.table(columns, padded)
    for answer in answers:
        body = answer.body or {}
        for text in filter(None, (body.get("open"), *body.get("lenient", ()))):
            shell.output.remark(f"{answer.member.id}: {text}")
    for row in merged(answer.body or answer.partial for answer in answers):
        shell.output.remark(f"injected fault: {fault_text(row)}")


async def _remark_on_idle_nodes(shell: Shell, arguments: argparse.Namespace) -> None:
    """Print the doctor's finding if keys lack replicas while nodes own none."""
    situation = Situation.of(await take_survey(shell))
    if not situation.nodes:
        return
    finding = check_ownership(situation)
    if not finding.ok:
        advice = advice_with_target(finding, arguments)
        shell.output.remark(f"WRONG: {finding.headline}: {finding.seen}; {advice}")


def _row_for_people(answer: Answer, ordered_keys: int) -> list[Any]:
    body = answer.body
    if body is None:
        return _status_row(answer, ())
    held = size_text(body["memory_bytes"])
    limit = body["memory_max"]
    memory = f"{held} of {size_text(limit)}" if limit else held
    return [*_status_row(answer, (body["keys"] + ordered_keys, memory)), _disk(body.get("disk"))]


def _disk(disk: Mapping[str, Any] | None) -> str | None:
    """Return the size of a journal, the free space on its disk, and what is wrong with that."""
    if disk is None:
        return None
    size = size_text(disk["bytes"])
    if "free_bytes" in disk:
        size += f" ({size_text(disk['free_bytes'])} free)"
    behind_s = disk["behind_s"]
    if disk["failure"]:
        return f"{size}, {disk['failure']}"
    if disk.get("is_full"):
        return f"{size}, no room for more data"
    return f"{size}, {behind_s:.0f}s behind" if behind_s > BEHIND_S else size


def _row_for_scripts(answer: Answer) -> list[Any]:
    body = answer.body
    if body is None:
        return _status_row(answer, ())
    disk = body.get("disk") or {"bytes": None, "behind_s": None}
    behind_s = None if disk["behind_s"] is None else f"{disk['behind_s']:.1f}s"
    more = body["keys"], body["memory_bytes"], body["memory_max"] or None, disk["bytes"], behind_s
    return [*_status_row(answer, (body["records"], body["bytes"])), *more]


def _status_row(answer: Answer, amounts: Sequence[Any]) -> list[Any]:
    """Return the cells of `status` for a node, including `amounts`; fewer if it is silent."""
    member, body = answer.member, answer.body
    if body is None:
        return [member.id, member.address, member.silence(answer.error)]
    state = _state(body)
    ring = ring_text(body["ring"], digits=8)
    uptime = f"{body['uptime_s']:.0f}s"
    restart = "yes" if body["safe_to_restart"] else f"no: {body['unsafe_reason']}"
    return [member.id, member.address, state, ring, *amounts, uptime, body["release"], restart]


def _state(body: Any) -> str:
    if not body["ready"]:
        return str(body["reason"])
    return "ready, owns nothing" if body.get("role") == "coordinator" else "ready"


async def _ring(shell: Shell, arguments: argparse.Namespace) -> int:
    database, key = split_name(arguments.key or b"")
    if database is not None:
        body = await find_ring(shell, database=str(database))
    else:
        asked = {} if arguments.key is None else bytes_argument("key", key)
        body = await find_ring(shell, **asked)
    if shell.output.as_json:
        shell.output.json(body)
        return DONE
    title = f"epoch {body['epoch']}, {body['phase']}, digest {body['digest']}"
    rows = [(x["id"], x["copies"], x["primaries"], x.get("weight")) for x in body["nodes"]]
    shell.output.table(["node", "copies", "primaries", "weight"], rows, title)
    for each in body["nodes"]:
        if each.get("void"):
            shell.output.line(void_text(each["id"]))
    if change := body.get("change"):
        total, to_go = progress_of(change)
        done = 100 * (total - to_go) // max(1, total)
        line = f"changing: {change['text']}; {done} % done"
        if waiting := waiting_line(change):
            line += f"; {waiting}"
        shell.output.line(line)
    if "owners" in body:
        shell.output.line(_owners_text(body, database))
    if database is None and key:
        await _remark_on_ordered_port(shell, key)
    return DONE


def _owners_text(body: Mapping[str, Any], database: int | None) -> str:
    text = f"partition {body['partition']}: {', '.join(body['owners'])}"
    return text if database is None else f"all keys of {database_label(database)} are in {text}"


async def _remark_on_ordered_port(shell: Shell, key: bytes) -> None:
    """Also name the owners of that key in the ordered databases, which the user may mean."""
    try:
        _, status = await first_answer(shell, "databases", {})
        for database in [row["database"] for row in status["databases"] if row.get("leader")]:
            owners = _owners_text(await find_ring(shell, database=str(database)), database)
            shell.output.remark(f"if you mean {quoted_key(key)} at the ordered port: {owners}")
    except ClusterError as error:
        shell.output.remark(f"the ordered databases cannot be read: {error}")


def progress_of(change: Mapping[str, Any]) -> tuple[int, int]:
    """Return how many replicas a ring change moves, and how many of them are left."""
    if change.get("moves"):
        return change["moves"], change["moves_to_go"]
    return change["partitions"], change["to_go"]  # it only compares


def waiting_line(change: Mapping[str, Any]) -> str:
    """Describe what blocks a ring change, with advice; empty if nothing does."""
    nodes, disks = change.get("waits_for", ()), change.get("waits_for_disks", ())
    if nodes or disks:
        return f"{waiting_text(nodes, disks)}: {waiting_advice(nodes)}"
    if rows := change.get("waits_for_rows"):
        return f"{rows_text(rows)} (see hypercache status)"
    stalled = stalled_text(change.get("stalled_s", 0))
    return f"{stalled}: {STALLED_ADVICE}" if stalled else ""
