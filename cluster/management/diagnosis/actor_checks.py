"""The check of `hypercache doctor` for actors that are stuck, slow or have crashed."""

from collections.abc import Iterator, Mapping
from typing import Any, Final

from cluster.management.diagnosis.findings import Check, Finding, judged, named
from cluster.management.diagnosis.node_answers import age_text
from cluster.management.diagnosis.situation import Situation

_PROBLEMS: Final = {
    "stuck": (
        "is stuck",
        "save its log and the output of hypercache actors, then restart that node",
    ),
    "slow": ("is slow", "its log names the slow messages; look for large values and long scripts"),
    "crashed": ("has crashed", "its log has the traceback; repeated crashes make the node exit"),
}
"""The predicate and the advice for each problem, in order of severity."""


def check_actors(situation: Situation) -> Iterator[Finding]:
    """Report unhealthy actors. Unless one is stuck, this is a warning."""
    found = [
        (node, row)
        for problem in _PROBLEMS
        for node, rows in situation.actor_problems.items()
        for row in rows
        if row["problem"] == problem
    ]
    if not found:
        return
    node, worst = found[0]
    predicate, advice = _PROBLEMS[worst["problem"]]
    if worst["problem"] == "stuck" and (node in situation.last_replicas or not situation.ring):
        advice += ", but only once other replicas are healthy: otherwise unsaved writes are lost"
    more = f", and {len(found) - 1} more" if found[1:] else ""
    yield judged(
        Check.ACTORS,
        named(f"{node}: {problem_text(row)}" for node, row in found),
        f"check {node}: {advice} (docs/alerts/HyperCacheActorUnhealthy.md)",
        headline=f"Actor {worst['actor']} of {node} {predicate}{more}",
        is_warning=worst["problem"] != "stuck",
    ).about(node for node, _ in found)


def problem_text(row: Mapping[str, Any]) -> str:
    """Describe one of the `actor_problems` of a node."""
    crash = row["last_crash"]
    last = f"last crash {age_text(crash['age_s'])} ago: {crash['error']}" if crash else "no crash"
    oldest = f", oldest message {row['oldest_s']:.1f} s" if row["oldest_s"] else ""
    return (
        f"{row['actor']} {_PROBLEMS[row['problem']][0]} (mailbox {row['mailbox']}{oldest}, {last})"
    )
