"""The check of `hypercache doctor` for injected faults, which tells a drill from an outage."""

from collections.abc import Callable, Iterator
from math import inf
from typing import Final

import attrs

from cluster.core.telemetry.client_failures import FailureKind
from cluster.core.telemetry.history import STEP_S, Sample
from cluster.management.active_faults import fault_text
from cluster.management.diagnosis.findings import Check, Finding, judged, named
from cluster.management.diagnosis.node_answers import BUSY_SHARE, age_text
from cluster.management.diagnosis.pause_checks import PAUSES
from cluster.management.diagnosis.situation import Situation
from cluster.redis.core.refused_commands import RefusalReason

_AFTERMATH: Final = (
    Check.BANDWIDTH, Check.CPU, Check.HEADROOM, Check.PROBES, Check.REFUSALS, Check.REQUESTS,
    Check.STALLS, Check.SUSPICIONS, PAUSES,
)  # fmt: skip
"""The checks that look back over minutes, and so still see the effects of a fault after its end."""
_IN_SAMPLES: Final[dict[str, Callable[[Sample], object]]] = {
    Check.REQUESTS: lambda each: each.quorum_failures or each.ordered_failures,
    Check.REFUSALS: lambda each: each.shed,
    Check.CPU: lambda each: (each.busy or 0) >= BUSY_SHARE,
}
"""By check: whether a sample shows its symptom."""
_KINDS: Final[dict[str, FailureKind]] = {
    Check.REQUESTS: FailureKind.CALL,
    Check.CONTENTION: FailureKind.CONTENTION,
}


def check_faults(situation: Situation) -> Iterator[Finding]:
    """Report the faults that are in force."""
    if faults := situation.faults:
        advice = "this is a drill: wait for its end, or run hypercache fault clear"
        if any(each.get("renewed") for each in faults):
            advice = "this is a drill: stop its scenario (chaos run), or run hypercache fault clear"
        yield judged(
            Check.FAULTS,
            named(map(fault_text, faults)),
            advice,
            headline="Injected faults are active",
            is_warning=True,
        ).about(node for each in faults for node in each["nodes"])


def _ages_s(situation: Situation, check: str) -> list[float]:
    """Return how long ago the symptoms of a check occurred; empty if that is unknown."""
    ages_s = list[float]()
    for node in situation.nodes:
        if shows := _IN_SAMPLES.get(check):
            ages_s += [
                STEP_S * (node.samples[-1].number - x.number) for x in node.samples if shows(x)
            ]
        if _KINDS.get(check) in node.failure_ages_s:
            ages_s.append(node.failure_ages_s[_KINDS[check]])
        if check == PAUSES:
            ages_s += [each["ago_s"] for each in node.status.get("pauses", ())]
        if check == Check.CLIENTS_WAIT:
            name, reason = "resp_refused_timestamp_seconds", RefusalReason.CLIENT_LEFT
            times_s = node.by_label(name, "command", reason=reason).values()
            ages_s += [node.status["wall_ms"] / 1000 - at_s for at_s in times_s]
    if check == Check.REQUESTS and not ages_s and any(x.samples for x in situation.nodes):
        return [inf]  # only the totals since the start still have them
    return ages_s


def in_drill(situation: Situation, finding: Finding, advice: str) -> Finding:
    """Give a finding the advice about the current drill, but only for what followed its start."""
    began_s = max(each["age_s"] for each in situation.faults)
    ages_s = _ages_s(situation, finding.check)
    if earlier_s := [each for each in ages_s if each > began_s]:
        before = f"before the injected fault began {age_text(began_s)} ago"
        if earlier_s == ages_s:
            advice = f"this happened {before}: find its cause with hypercache story"
            return attrs.evolve(finding, caused_by="", advice=advice)
        finding = attrs.evolve(finding, seen=f"{finding.seen}; some of this happened {before}")
    return attrs.evolve(finding, advice=advice)


def with_recent_fault(situation: Situation, finding: Finding) -> Finding:
    """Begin the advice with the latest fault that has ended and may have caused the finding."""
    for fault in situation.recent_faults if finding.advice else ():
        symptoms = (Check.ACTORS, Check.REQUESTS) if fault["kind"] == "crash" else _AFTERMATH
        is_there = not finding.nodes or {*finding.nodes} & {*fault["nodes"]}
        is_later = min(_ages_s(situation, finding.check), default=0) <= fault.get("age_s", inf)
        if finding.check in symptoms and is_there and is_later:
            drill = f"the injected fault '{fault['text']}' ended {age_text(fault['ago_s'])} ago"
            advice = f"a drill may explain this: {drill}; otherwise, {finding.advice}"
            return attrs.evolve(finding, advice=advice)
    return finding
