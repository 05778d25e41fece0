"""The check of `hypercache doctor` for injected faults, which tells a drill from an outage."""

from collections.abc import Iterator
from typing import Final

import attrs

from cluster.management.active_faults import fault_text
from cluster.management.diagnosis.findings import Check, Finding, judged, named
from cluster.management.diagnosis.node_answers import age_text
from cluster.management.diagnosis.situation import Situation

_AFTERMATH: Final = (
    Check.BANDWIDTH, Check.CPU, Check.HEADROOM, Check.PROBES, Check.REFUSALS, Check.REQUESTS,
    Check.STALLS, Check.SUSPICIONS,
)  # fmt: skip
"""The checks that look back over minutes, and so still see the effects of a fault after its end."""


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


def with_recent_fault(situation: Situation, finding: Finding) -> Finding:
    """Begin the advice with the latest fault that has ended and may have caused the finding."""
    for fault in situation.recent_faults if finding.advice else ():
        symptoms = (Check.ACTORS, Check.REQUESTS) if fault["kind"] == "crash" else _AFTERMATH
        is_there = not finding.nodes or {*finding.nodes} & {*fault["nodes"]}
        if finding.check in symptoms and is_there:
            drill = f"the injected fault '{fault['text']}' ended {age_text(fault['ago_s'])} ago"
            advice = f"a drill may explain this: {drill}; otherwise, {finding.advice}"
            return attrs.evolve(finding, advice=advice)
    return finding
