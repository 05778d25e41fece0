"""Checks of `hypercache doctor` for Redis commands that nodes refuse."""

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Final

import attrs

from cluster.core.telemetry.recent import LONG_SCRIPT_S
from cluster.management.diagnosis.advice import as_consequence, with_restarts
from cluster.management.diagnosis.application_checks import SCRIPT_ADVICE, long_script_at
from cluster.management.diagnosis.findings import Check, Finding, judged, named
from cluster.management.diagnosis.node_answers import DAY_S, HOUR_S, NodeAnswers, age_text
from cluster.management.diagnosis.situation import Situation
from cluster.redis.core.refused_commands import ADVICE, RefusalReason

REFUSAL_TOLD_S: Final = DAY_S
"""How long a refusal is reported. A worker that has exited for it causes no further ones."""
DROP_TOLD_S: Final = HOUR_S
"""The same for writes of clients that had left. One stall causes these, and nothing stays wrong."""

REFUSAL_CHECKS: Final = {
    RefusalReason.WRONG_DATABASE: (
        "Redis commands fit their databases",
        "Applications need an ordered database",
    ),
    RefusalReason.NO_SUCH_DATABASE: (
        "Redis databases exist",
        "Applications select a database that does not exist on their port",
    ),
    RefusalReason.TOO_LARGE: ("Redis commands fit the limits", "Redis commands were too large"),
    RefusalReason.UNKNOWN: ("Redis commands are known", "Applications send unknown Redis commands"),
    RefusalReason.CLIENT_LEFT: (
        Check.CLIENTS_WAIT,
        "Writes from disconnected Redis clients were dropped",
    ),
    RefusalReason.UNSUPPORTED: (
        "Redis commands are supported",
        "Applications use unsupported Redis features",
    ),
}
"""The name and the headline of the check for each reason."""
_MENDED_BY_OPTIONS: Final = (RefusalReason.WRONG_DATABASE, RefusalReason.TOO_LARGE)


def check_redis(situation: Situation) -> Iterator[Finding]:
    """Report each reason for which commands were refused lately."""
    for reason, (check, headline) in REFUSAL_CHECKS.items():
        seen, age_s = _refused(situation.nodes, reason)
        if seen:
            advice, cause = ADVICE[reason], ""
            if reason in _MENDED_BY_OPTIONS:
                advice = with_restarts(situation, advice)
            elif reason is RefusalReason.CLIENT_LEFT and situation.is_broken:
                advice = as_consequence(situation)
            elif reason is RefusalReason.CLIENT_LEFT and long_script_at(situation, age_s):
                advice, cause = SCRIPT_ADVICE, Check.SCRIPTS
            finding = judged(check, seen, advice, headline=headline, is_warning=True)
            yield attrs.evolve(finding, caused_by=cause)


def long_scripts(nodes: Sequence[NodeAnswers]) -> dict[str, float]:
    """Return the duration of the longest script of each node that has recently run a long one."""
    longest_s = {each.id: each.metric("ordered_script_seconds") for each in nodes}
    return {node: took_s for node, took_s in longest_s.items() if took_s >= LONG_SCRIPT_S}


def _refused(nodes: Sequence[NodeAnswers], reason: RefusalReason) -> tuple[str, float]:
    """Describe the commands that were lately refused for a reason, if any, and give their age."""
    told_s = DROP_TOLD_S if reason is RefusalReason.CLIENT_LEFT else REFUSAL_TOLD_S
    counts = Counter[str]()
    ages_s: dict[str, float] = {}
    for node in nodes:
        times_s = node.by_label("resp_refused_timestamp_seconds", "command", reason=reason)
        for name, at_s in times_s.items():
            age_s = max(0.0, node.status["wall_ms"] / 1000 - at_s)
            if age_s < told_s:
                counts[name] += int(node.metric("resp_refused_total", command=name, reason=reason))
                ages_s[node.id] = min(age_s, ages_s.get(node.id, age_s))
    if not counts:
        return "", 0.0
    commands = named((f"{count:,} {name.upper()}" for name, count in counts.most_common()), ", ")
    return (
        f"refused: {commands}, the last {age_text(min(ages_s.values()))} ago; the clients are in "
        f"the log of {named(ages_s, ', ')}"
    ), min(ages_s.values())
