"""The check of `hypercache doctor` for long process pauses, and the leader changes they caused."""

from collections.abc import Iterator, Mapping
from typing import Any, Final

from cluster.management.diagnosis.findings import Finding, judged, named, nodes_that
from cluster.management.diagnosis.node_answers import age_text
from cluster.management.diagnosis.situation import Situation

PAUSES: Final = "nodes have not paused"
LONG_S: Final = 5.0
"""A shorter pause is reported only if it has cost the node a database."""
UNSEEN_S: Final = 1.0
"""A pause is measured by a timer, so it may have begun this much earlier."""


def check_pauses(situation: Situation) -> Iterator[Finding]:
    """Report each node's longest pause of the last ten minutes, with the new leaders."""
    seen = {}
    for node in situation.nodes:
        for pause in sorted(node.status.get("pauses", ()), key=lambda each: each["seconds"]):
            takeovers = [*_takeovers(situation, pause)]
            if takeovers or pause["seconds"] >= LONG_S:
                length, ago = age_text(pause["seconds"]), age_text(pause["ago_s"])
                text = f"{node.id} stalled for at least {length}, until {ago} ago"
                seen[node.id] = ", and ".join([text, *takeovers])
    if seen:
        yield judged(
            PAUSES,
            named(seen.values()),
            "find out what paused these processes, such as a signal, swapping or a suspended "
            "machine (docs/alerts/HyperCacheNodeSlow.md); they run again, so do not restart them",
            headline=nodes_that(seen, "has stalled", "have stalled"),
            is_warning=True,
        ).about(seen)


def _takeovers(situation: Situation, pause: Mapping[str, Any]) -> Iterator[str]:
    """Describe who took over, during a pause, the databases that the paused node had led."""
    began_s = pause["ago_s"] + pause["seconds"] + UNSEEN_S
    for node in situation.nodes:
        for each in node.status.get("takeovers", ()):
            if each["database"] in pause["led"] and pause["ago_s"] < each["ago_s"] <= began_s:
                yield f"{node.id} took over as the leader of database {each['database']}"
