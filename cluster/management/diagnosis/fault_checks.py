"""The check of `hypercache doctor` for injected faults, which tells a drill from an outage."""

from collections.abc import Iterator

from cluster.management.active_faults import fault_text
from cluster.management.diagnosis.findings import Check, Finding, judged, named
from cluster.management.diagnosis.situation import Situation


def check_faults(situation: Situation) -> Iterator[Finding]:
    """Report the faults that are in force."""
    if faults := situation.faults:
        yield judged(
            Check.FAULTS,
            named(map(fault_text, faults)),
            "this is a drill: wait for its end, or run hypercache fault clear",
            headline="Injected faults are active",
            is_warning=True,
        ).about(node for each in faults for node in each["nodes"])
