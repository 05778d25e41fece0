"""Describes the logs of ordered databases, and checks them for `hypercache doctor`."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

from cluster.core.reserved_keys import database_label
from cluster.management.diagnosis.advice import as_consequence, for_failing_disks, when_settled
from cluster.management.diagnosis.answers import Answer, database_text
from cluster.management.diagnosis.findings import Check, Finding, judged, named
from cluster.management.diagnosis.node_answers import DAY_S, age_text
from cluster.management.diagnosis.redis_checks import long_scripts
from cluster.management.diagnosis.situation import Presence, Situation
from cluster.parsing.values import size_text

LAG_S_MAX: Final = 5.0
"""An owner that has lacked commits for this long is reported."""
STUCK_S: Final = 120.0
"""From this lag on, it counts as wrong, and no longer as a warning."""


class _Problem(NamedTuple):
    headline: str
    seen: str
    advice: str
    is_warning: bool = False


def logs_of(statuses: Sequence[Answer]) -> dict[int, dict[str, Any]]:
    """Return the newest report on each database, preferably its leader's, with `owner_states`."""
    reports = [
        ((log["term"], log["leader"] == each.member.id, log["commits"]), each.member.id, log)
        for each in statuses
        for log in (each.body or {}).get("logs", ())
    ]
    logs = {log["database"]: log for _, _, log in sorted(reports, key=lambda each: each[0])}
    halted = {(node, log["database"]) for _, node, log in reports if log.get("is_halted")}
    return {
        database: log | {"owner_states": [_owner_state(log, x, halted) for x in log["owners"]]}
        for database, log in sorted(logs.items())
    }


def _owner_state(log: Mapping[str, Any], node: str, halted: set[tuple[str, int]]) -> dict[str, Any]:
    """Describe an owner in a few words. Only the leader's report says how far it is behind."""
    if (node, log["database"]) in halted:
        return {"node": node, "text": "stopped", "is_well": False}
    lag = next((each for each in log["lags"] if each["node"] == node), None)
    is_in_sync = node in log["in_sync"]
    if lag is None:
        is_failing = node == log["leader"] and bool(log["disk_failure"])
        text = "disk failing" if is_failing else "in sync" if is_in_sync else "not in sync"
        return {"node": node, "text": text, "is_well": not is_failing}
    if lag["is_failing"]:
        text = "disk failing"
    elif lag["is_copying"]:
        text = "needs a copy"
    elif lag["entries"] is None:
        text = "no answer"
    elif lag["entries"] and not is_in_sync:
        text = f"{lag['entries']:,} behind"
    else:
        text = "in sync" if is_in_sync else "up to date"
    is_well = not lag["is_failing"] and lag["entries"] is not None and lag["seconds"] < LAG_S_MAX
    return {"node": node, "text": text, "is_well": is_well}


def log_text(log: Mapping[str, Any]) -> str:
    """Describe an item of `logs_of`."""
    owners = ", ".join(f"{each['node']} ({each['text']})" for each in log["owner_states"])
    return f"{size_text(log['row_bytes'])} and {log['commits']:,} commits on {owners}"


def check_ordered(situation: Situation, answer: Answer) -> Finding:
    """Report all problems of the ordered databases, with the advice for the gravest one."""
    rows = [] if answer.body is None else answer.body["databases"]
    problems = [*_of_data(situation, rows), *_of_bugs(situation), *_of_owners(situation)]
    if unread := answer.error or named(database_text(each) for each in rows if "error" in each):
        advice = "if this persists, look for owners that are slow, or have trouble with their disks"
        if situation.is_broken:
            advice = as_consequence(situation)
        elif long := long_scripts(situation.nodes):
            advice = f"first split the long script on {named(long, ', ')}, which reads wait for"
        headline = "Ordered databases cannot be read now"
        problems.append(_Problem(headline, unread, advice, is_warning=True))
    if not problems:
        return judged(Check.ORDERED, "", "", named(map(database_text, rows)), headline="")
    first, *_ = problems = sorted(problems, key=lambda each: each.is_warning)
    seen = named(dict.fromkeys(each.seen for each in problems))
    return judged(
        Check.ORDERED, seen, first.advice, headline=first.headline, is_warning=first.is_warning
    )


def _of_data(situation: Situation, rows: Sequence[Mapping[str, Any]]) -> Iterator[_Problem]:
    """Yield the databases that have lost rows, or may have lost commits in the last day."""
    if kept := [each for each in rows if "old_head" in each and not situation.is_broken]:
        labels = ", ".join(database_label(each["database"]) for each in kept)
        advice = "wait for its conversion, or see docs/operating/upgrading.md#ordered-databases"
        headline = f"Database {labels} still has the format of release 0.10.0"
        yield _Problem(headline, named(map(database_text, kept)), advice)
    if damaged := [each for each in rows if each.get("is_damaged")]:
        labels = ", ".join(database_label(each["database"]) for each in damaged)
        advice = (
            "too many of its owners lost their data: empty the database with FLUSHDB, and import "
            "a backup if you have one; --data-dir prevents this"
        )
        seen = named(database_text(each) for each in rows if "error" in each)
        headline = f"Database {labels} has lost data"
        yield _Problem(headline, seen, when_settled(situation, advice))
        return
    for node in [each for each in situation.nodes if each.status["loss"]]:  # until acknowledged
        for database, at_s in node.by_label("ordered_loss_timestamp_seconds", "database").items():
            if (age_s := node.status["wall_ms"] / 1000 - at_s) < DAY_S:
                remedy = "repeat the missing writes if you can"
                if (node.status.get("disk") or {}).get("set_aside_bytes"):
                    remedy = (
                        f"recover them from the --data-dir of {node.id} with hypercache restore "
                        "(docs/operating/backups.md#restoring-records-that-were-set-aside)"
                    )
                yield _Problem(
                    f"Database {database_label(int(database))} may have lost commits",
                    f"{node.id} found {age_text(age_s)} ago that a leader may lack earlier commits",
                    f"{remedy}, run hypercache acknowledge-loss, and restart nodes one at a time "
                    "with hypercache drain",
                    is_warning=True,
                )


def _of_bugs(situation: Situation) -> Iterator[_Problem]:
    """Yield the databases that a node has stopped, or whose rows have differed in the last day."""
    for node in situation.nodes:
        for log in node.status.get("logs", ()):
            label = database_label(log["database"])
            if log.get("is_halted"):
                first = "" if node.status.get("disk") else "export a backup if you can, then "
                yield _Problem(
                    f"Node {node.id} has stopped database {label}",
                    f"{node.id} has stopped database {label} after a failed assertion",
                    f"{first}restart {node.id}, and report the traceback in its log as a bug "
                    "(docs/alerts/HyperCacheDatabaseHalted.md)",
                )
            name, database = "ordered_difference_timestamp_seconds", str(log["database"])
            for owner, at_s in node.by_label(name, "owner", database=database).items():
                if (age_s := node.status["wall_ms"] / 1000 - at_s) < DAY_S:
                    yield _Problem(
                        f"Node {owner} had different rows in database {label}",
                        f"{node.id} found {age_text(age_s)} ago that the rows of {owner} in "
                        f"database {label} differed from those of another owner",
                        f"see in the log of {node.id} whether a copy has repaired them; if not, "
                        "follow docs/alerts/HyperCacheRowsDiffer.md; report this as a bug",
                        is_warning=True,
                    )


def _of_owners(situation: Situation) -> Iterator[_Problem]:
    """Yield the problems of running owners. Other checks report the nodes that are down."""
    nodes = {each.id: each for each in situation.nodes}
    logs = logs_of(situation.survey.statuses)
    refusals = [
        (node.id, log["database"])
        for node in nodes.values()
        for log in node.status.get("logs", ())
        if log.get("is_refused")
    ]
    if refusals:
        names = named(sorted({node for node, _ in refusals}), ", ")
        labels = ", ".join(map(database_label, sorted({database for _, database in refusals})))
        yield _Problem(
            f"Ordered databases need a disk on {names}",
            f"database {labels} is refused by {names}, which a restart would empty",
            f"restart {names}, one at a time, with --data-dir DIR, or accept that loss with "
            "--memory-only",
            is_warning=not any(logs[database]["commits"] for _, database in refusals),
        )
    for node in nodes.values():
        owned = [each for each in logs.values() if node.id in each["owners"]]
        needed = sum(each["row_bytes"] for each in owned)
        if node.status.get("too_small") and 0 < node.memory_size_bytes < needed:
            yield _Problem(
                f"Ordered databases do not fit node {node.id}",
                f"{node.id} needs {size_text(needed)} for them, and has room for "
                f"{size_text(int(node.memory_size_bytes))}",
                f"raise --memory-max on {node.id}: each owner holds a database whole",
            )
        for log in node.status.get("logs", ()):
            if log["disk_failure"] and not log.get("is_refused"):
                yield _Problem(
                    f"Node {node.id} cannot save an ordered database",
                    f"{node.id} cannot save database {database_label(log['database'])}: "
                    f"{log['disk_failure']}",
                    f"{for_failing_disks(situation, [node.id])} "
                    "(docs/alerts/HyperCacheDiskBehind.md)",
                )
    drilled = {node for fault in situation.faults for node in fault["nodes"]}
    drilled -= {*situation.that_are(Presence.DOWN)}
    for database, log in logs.items():
        label = database_label(database)
        if log["in_sync"] and not log["leader"] and nodes.keys().isdisjoint(log["in_sync"]):
            yield _Problem(
                f"Database {label} has no in-sync owner",
                f"only {' or '.join(log['in_sync'])} has its last commits",
                "reconnect one of these nodes, or start it with its --data-dir if it has exited; "
                "removing them from the ring gives up those commits",
                is_warning=not drilled.isdisjoint(log["in_sync"]),  # it returns after the drill
            )
        for owner in log["owner_states"]:
            lag_s = next((x["seconds"] for x in log["lags"] if x["node"] == owner["node"]), 0)
            if (name := owner["node"]) not in nodes:
                continue
            if name != log["leader"]:  # each new leader begins to count at 0
                lag_s = max(
                    lag_s, nodes[name].metric("ordered_lag_seconds", database=f"{database}")
                )
            if lag_s >= LAG_S_MAX:
                lack = "lacked commits" if log["leader"] else "had no leader"
                yield _Problem(
                    f"Node {name} is behind in an ordered database",
                    f"{name} has {lack} of database {label} for {age_text(lag_s)} "
                    f"({owner['text']})",
                    f"do not stop its other owners; if this persists, check the load, memory and "
                    f"disk of {name}, and its link to {log['leader'] or 'them'}",
                    is_warning=lag_s < STUCK_S or situation.is_broken,
                )
