"""Checks of `hypercache doctor` about what has happened to clients in the last ten minutes.

These are warnings, because any stranger with a wrong password causes one. Only failures that the
cluster causes are wrong, once they last and for as long as they continue.
"""

from collections.abc import Iterator, Sequence
from itertools import batched
from math import inf
from typing import Final

import attrs

from cluster.core.telemetry.client_failures import FailureKind
from cluster.core.telemetry.history import STEP_S
from cluster.core.telemetry.incidents import IncidentKind
from cluster.management.diagnosis.advice import MAKING_ROOM, as_consequence
from cluster.management.diagnosis.application_checks import (
    SCRIPT_ADVICE,
    incidents_of,
    incidents_text,
    long_script_at,
)
from cluster.management.diagnosis.findings import Check, Finding, judged, named
from cluster.management.diagnosis.node_answers import NodeAnswers, age_text
from cluster.management.diagnosis.situation import Situation

FAILED_SHARE_MAX: Final = 0.01
"""Share of a node's requests that may fail."""
LASTING_S: Final = 120
"""Failures that have continued for so long are wrong."""
IDLE_S: Final = 180
"""They are over after a minute in which calls succeed, or after so long without calls."""
_CHECKS: Final = {
    FailureKind.LOGIN: (
        Check.LOGINS,
        "Logins were refused",
        "give these clients a valid token or certificate (hypercache token creates a token)",
    ),
    FailureKind.PERMISSION: (
        Check.PERMISSIONS,
        "Calls were refused for lack of permission",
        "correct the keys of these clients, or the scopes and prefixes of their identities",
    ),
    FailureKind.CONNECTION: (
        Check.ADMISSIONS,
        "Connections were refused",
        f"correct the port or TLS settings of these clients; at a connection limit, {MAKING_ROOM}",
    ),
    FailureKind.CONTENTION: (
        Check.CONTENTION,
        "Calls have failed because of contention",
        "raise the timeout, or spread the changes (hypercache slow-requests names the keys)",
    ),
    FailureKind.DISCONNECT: (
        Check.DISCONNECTS,
        "Clients were disconnected",
        "check that these clients have reconnected: they may have missed replies or messages",
    ),
}
"""The name, headline and advice of the check for each kind that has one of its own."""


def check_clients(situation: Situation) -> Iterator[Finding]:
    """Run all checks of this module."""
    refusals = []
    for kind, (check, headline, advice) in _CHECKS.items():
        if seen := _seen(situation, kind):
            nodes = [each.id for each in situation.nodes if kind in each.failure_ages_s]
            finding = judged(check, seen, advice, headline=headline, is_warning=True).about(nodes)
            if kind == FailureKind.CONTENTION:
                finding = _with_locks(situation, finding)
            if kind != FailureKind.DISCONNECT:
                refusals.append(finding)
            yield finding
    yield _requests(situation, refusals)


def _with_locks(situation: Situation, contention: Finding) -> Finding:
    """Name the locks that callers have timed out on, and their holders."""
    if not (locks := incidents_of(situation, IncidentKind.LOCK_TIMEOUT)):
        return contention
    seen = f"{incidents_text(locks)}; {contention.seen}"
    advice = (
        "stop the holder if it hangs. If it has ended, wait until the lock expires, or remove it "
        "with hypercache del. Otherwise, unless these callers expect to find the lock taken, hold "
        "it for less time or raise their timeout"
    )
    return attrs.evolve(contention, headline="Callers time out on a lock", seen=seen, advice=advice)


def _requests(situation: Situation, refusals: Sequence[Finding]) -> Finding:
    """Say that requests succeed only if neither clients nor coordinators have seen them fail."""
    shares = [text for node in situation.nodes for text in failed_shares(node)]
    lasting = named(
        f"calls at {node.id} have been failing for {age_text(failing_s)}"
        for node in situation.nodes
        if (failing_s := _failing_s(node)) >= LASTING_S
    )
    seen = "; ".join(filter(None, (lasting, _seen(situation, FailureKind.CALL), named(shares))))
    advice = (
        "if these numbers keep growing, find the cause with hypercache slow-requests; if not, the "
        "problem is over"
    )
    if lasting:
        advice = "follow the other findings, or find the cause with hypercache slow-requests"
    cause = ""
    if situation.is_broken:
        advice = as_consequence(situation)
    elif (
        any(
            long_script_at(situation, x.failure_ages_s.get(FailureKind.CALL, inf))
            for x in situation.nodes
        )
        and not lasting
    ):
        advice, cause = SCRIPT_ADVICE, Check.SCRIPTS
    if refusals and not seen:
        seen = "; ".join(each.headline.lower() for each in refusals)
        advice, cause = refusals[0].advice, refusals[0].check
    well, passed = "no client has reported a failure in the last ten minutes", ""
    if expected := _seen(situation, FailureKind.EXPECTED):
        well = f"calls that were cancelled, or got errors that programs may expect: {expected}"
        passed = "The cluster fails no requests"
    headline = "Requests keep failing" if lasting else "Requests have failed"
    finding = judged(
        Check.REQUESTS, seen, advice, well, headline=headline, passed=passed, is_warning=not lasting
    )
    return attrs.evolve(finding, caused_by=cause)


def _failing_s(node: NodeAnswers) -> int:
    """Return for how long the cluster has failed a node's calls in each minute that had any."""
    longest_s = 0
    for counts in (
        [(each.quorum_failures, each.requests) for each in node.samples],
        [(each.ordered_failures, each.ordered_calls) for each in node.samples],
    ):
        ages_s = list[int]()
        for minute in batched(enumerate(reversed(counts)), 60 // STEP_S, strict=False):
            failed, calls = map(sum, zip(*(pair for _, pair in minute), strict=True))
            if failed < FAILED_SHARE_MAX * calls:
                break
            ages_s += [STEP_S * age for age, (failures, _) in minute if failures]
        if ages_s and ages_s[0] < IDLE_S:
            longest_s = max(longest_s, ages_s[-1] - ages_s[0])
    return longest_s


def failed_shares(node: NodeAnswers) -> Iterator[str]:
    """Describe the failures that coordinators count, even if their clients cannot report them."""
    ordered = node.metric("quorum_failures_total", op="ordered")
    for what, failed, attempts in (
        ("attempts", node.metric("quorum_failures_total") - ordered, "operations_total"),
        ("ordered transactions", ordered, "ordered_transactions_total"),
    ):
        if failed > FAILED_SHARE_MAX * node.metric(attempts):
            yield (
                f"{node.id}: {failed:.0f} of {node.metric(attempts):.0f} {what} ended as "
                f"Unavailable or Timeout since it started {age_text(node.uptime_s)} ago"
            )


def _seen(situation: Situation, kind: FailureKind) -> str:
    """Describe the recent failures of a kind, with their reasons; empty if there are none."""
    counts = named(
        f"{node.id} has counted {node.metric('client_failures_total', reason=kind):,.0f} since it "
        f"started, the last {age_text(node.failure_ages_s[kind])} ago"
        for node in situation.nodes
        if kind in node.failure_ages_s
    )
    if not counts or kind == FailureKind.EXPECTED:
        return counts
    reasons = named(situation.survey.failure_reasons.get(kind, ()))
    return f"{counts}; {reasons or 'hypercache story names the clients and reasons'}"
