"""Checks of `hypercache doctor` about the application: its queues, flushes and scripts."""

from collections.abc import Iterator
from typing import Final

from cluster.core.telemetry.incidents import Incident, IncidentKind
from cluster.core.telemetry.recent import LONG_SCRIPT_S
from cluster.management.diagnosis.findings import Check, Finding, judged, named
from cluster.management.diagnosis.node_answers import age_text
from cluster.management.diagnosis.situation import Situation

AFTERMATH_S: Final = 30.0
"""For so long after a long script, clients may still fail because they had waited for it."""
SCRIPT_ADVICE: Final = (
    "split the script or command, or lower --ordered-steps-max: all other clients of its database "
    "wait for it, and may time out"
)
_LONG: Final = IncidentKind.LONG_SCRIPT, IncidentKind.LONG_COMMAND
_CHECKS: Final = {
    Check.CONSUMERS: (
        (IncidentKind.STALLED_QUEUE,),
        "Nobody takes from a growing queue",
        "restart its workers if they are frozen or dead, or add some if all are busy",
    ),
    Check.FLUSHES: (
        (IncidentKind.FLUSHED_QUEUE,),
        "A flush has destroyed queues",
        "enqueue the lost tasks again; if a cache was cleared, give it a database of its own",
    ),
    Check.SCRIPTS: (_LONG, "A long script or command has blocked its database", SCRIPT_ADVICE),
}
"""The incidents, the headline and the advice of each check."""


def check_application(situation: Situation) -> Iterator[Finding]:
    """Run all checks of this module. Only lost tasks are wrong: the rest may be intended."""
    for check, (kinds, headline, advice) in _CHECKS.items():
        if found := incidents_of(situation, *kinds):
            seen, is_warning = incidents_text(found), check is not Check.FLUSHES
            finding = judged(check, seen, advice, headline=headline, is_warning=is_warning)
            yield finding.about(node for node, _ in found)


def incidents_of(situation: Situation, *kinds: IncidentKind) -> list[tuple[str, Incident]]:
    """Return the incidents of some kinds with the nodes that have seen them, the latest first."""
    found = []
    for node in situation.nodes:
        if (rows := situation.survey.incidents.get(node.id)) is not None:
            fields = ("kind", "text", "key", "client", "lasted_s", "age_s")
            found += [(node.id, Incident(*(row[name] for name in fields))) for row in rows]
        elif (took_s := node.metric("ordered_script_seconds")) >= LONG_SCRIPT_S:  # release 0.11.0
            text = f"one has run for {took_s:.1f} s"
            found.append((node.id, Incident(IncidentKind.LONG_SCRIPT, text, lasted_s=took_s)))
    return sorted((x for x in found if x[1].kind in kinds), key=lambda each: each[1].age_s)


def incidents_text(found: list[tuple[str, Incident]]) -> str:
    """Describe incidents. Of those that several nodes have seen, only the latest is shown."""
    latest = dict[str, str]()
    for node, each in found:
        is_current = each.kind == IncidentKind.STALLED_QUEUE
        text = each.described + ("" if is_current else f", {age_text(each.age_s)} ago on {node}")
        latest.setdefault(each.key or each.client or text, text)
    has_names = any(each.key or each.client for _, each in found)
    hint = "" if has_names else "; the admin and read scopes for all keys show keys and clients"
    return named(latest.values()) + hint


def long_script_at(situation: Situation, age_s: float) -> bool:
    """Return whether a long script or command explains what happened so many seconds ago."""
    return any(
        each.age_s - AFTERMATH_S <= age_s <= each.age_s + each.lasted_s
        for _, each in incidents_of(situation, *_LONG)
    )
