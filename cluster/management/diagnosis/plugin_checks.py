"""The check of `hypercache doctor` for failing transports, seed sources and token verifiers."""

from collections.abc import Iterator

from cluster.management.diagnosis.findings import Check, Finding, judged, named, nodes_that
from cluster.management.diagnosis.node_answers import age_text
from cluster.management.diagnosis.situation import Situation


def check_plugins(situation: Situation) -> Iterator[Finding]:
    """Report recent failures. They are a warning as long as all nodes serve and are connected."""
    failures = [
        (node, row) for node in situation.nodes for row in node.status.get("plugin_failures", ())
    ]
    if not failures:
        return
    ids = [node.id for node, _ in failures]
    yield judged(
        Check.PLUGINS,
        named(
            f"{node.id}: {row['error']} ({age_text(row['age_s'])} ago)" for node, row in failures
        ),
        "fix the plug-in or the service that it uses; nodes retry automatically "
        "(docs/plugins.md#when-a-plug-in-fails)",
        headline=nodes_that(ids, "has a failing plug-in", "have failing plug-ins"),
        is_warning=all(node.status["ready"] and not node.away for node, _ in failures),
    )
