"""Selects the findings of `hypercache doctor` that a node records in its story.

A node runs the ordinary checks on its own report. Checks that need all nodes, such as headroom, are
left out. So are those whose events are recorded as they happen, such as unreachable nodes,
evictions, long scripts and the failures of clients.

`doctor` keeps reporting some problems for minutes, because it reads totals. The story needs their
real end, so it records those only while new evidence arrives.
"""

from collections.abc import Callable, Iterator, Sequence
from itertools import chain
from typing import Final, TypeAlias

import attrs

from actors.tracing import TraceLog
from cluster.core.telemetry.history import percentile
from cluster.management.diagnosis.checks import diagnose
from cluster.management.diagnosis.client_checks import failed_shares
from cluster.management.diagnosis.findings import Check, named
from cluster.management.diagnosis.node_answers import BUSY_SHARE, WINDOW, NodeAnswers
from cluster.management.diagnosis.redis_checks import REFUSAL_CHECKS
from cluster.management.diagnosis.setup_checks import check_setup
from cluster.management.diagnosis.situation import DISTANT_S, SYNC_S_MAX, Situation
from cluster.services.decisions import NodeProblem, record_problem
from cluster.services.vocabulary import ProblemCode

_Evidence: TypeAlias = Callable[[NodeAnswers, NodeAnswers], bool]
"""Whether a problem occurred between a node's previous report and its current one."""
START_S: Final = 60.0
"""After this time, a lack of a quorum is a problem even if all owners are reachable."""


@attrs.frozen
class _Rule:
    """How to record a check's finding."""

    problem: ProblemCode
    is_current: _Evidence = lambda _before, _now: True


def _grows(metric: str, **labels: str) -> _Evidence:
    return lambda before, now: now.metric(metric, **labels) > before.metric(metric, **labels)


def _was_distant(before: NodeAnswers, _now: NodeAnswers) -> bool:
    """Without the peer's measurement, a second report has to rule out a busy moment."""
    return max(before.by_label("peer_round_trip_seconds", "node").values(), default=0) >= DISTANT_S


def _is_past_start(before: NodeAnswers, now: NodeAnswers) -> bool:
    """Owners that start together lack a quorum until they have met and compared their replicas."""
    if not (before.status and before.has_ring and now.has_ring):
        return False
    had_quorum = not before.status["partitions_without_quorum"]
    return had_quorum or bool(now.away) or now.uptime_s >= START_S


def _is_delayed(before: NodeAnswers, now: NodeAnswers) -> bool:
    has_more_late_timers = now.has_late_timers and now.late_timers > before.late_timers
    latest = attrs.evolve(now, samples=now.samples[-WINDOW:])
    return has_more_late_timers or latest.cpu_wait_share >= BUSY_SHARE


_REFUSED: Final = "resp_refused_total"
_RULES: Final[dict[str, _Rule]] = {
    Check.QUORUMS: _Rule(ProblemCode.QUORUM_LOST, _is_past_start),
    Check.PROBES: _Rule(ProblemCode.LATE_PROBES, _grows("member_recent_late_probes")),
    Check.DISTANCE: _Rule(ProblemCode.LONG_ROUND_TRIP, _was_distant),
    Check.BANDWIDTH: _Rule(ProblemCode.LOW_BANDWIDTH, _grows("member_recent_queued_probes")),
    Check.CPU: _Rule(ProblemCode.SHORT_OF_CPU, _is_delayed),
    Check.STALLS: _Rule(ProblemCode.OFTEN_STALLS, _is_delayed),
    Check.REFUSALS: _Rule(
        ProblemCode.OVERLOADED, lambda _, now: any(x.shed for x in now.samples[-1:])
    ),
    Check.LUA: _Rule(ProblemCode.NO_LUA, _grows("scripts_without_lua_total")),
    Check.CLOCKS: _Rule(ProblemCode.WRONG_CLOCK),
    Check.PLUGINS: _Rule(ProblemCode.PLUGIN_FAILS),
    Check.CONTAINERS: _Rule(ProblemCode.CONTAINER_FULL),
    Check.CONNECTIONS: _Rule(ProblemCode.CONNECTIONS_FULL),
    Check.ACCEPTS: _Rule(
        ProblemCode.CANNOT_ACCEPT, lambda _, now: now.samples[-1].failed_accepts > 0
    ),
    Check.LARGE_WRITES: _Rule(ProblemCode.LARGE_WRITES),
    Check.HINTS: _Rule(ProblemCode.HINTS_STUCK),
    Check.COMPARISONS: _Rule(ProblemCode.NOT_COMPARED),
    Check.CERTIFICATES: _Rule(ProblemCode.CERTIFICATE_EXPIRES),
    **{
        check: _Rule(ProblemCode[f"REDIS_{reason.name}"], _grows(_REFUSED, reason=reason))
        for reason, (check, _) in REFUSAL_CHECKS.items()
    },
    Check.OPTIONS: _Rule(ProblemCode.OPTIONS_DIFFER),
    Check.EVENT_OPTIONS: _Rule(ProblemCode.EVENT_OPTIONS_DIFFER),
    Check.RELEASES: _Rule(ProblemCode.RELEASES_DIFFER),
}
"""By the name of the check."""


def problems_of(
    own: Situation, before: NodeAnswers, peers: Sequence[NodeAnswers]
) -> Iterator[NodeProblem]:
    """Yield the current problems of a node.

    Args:
        own: the situation according to this node's report alone.
        before: its previous report.
        peers: the `status` of other running nodes, from any time in their current boots.
    """
    for row in chain(*own.actor_problems.values()):
        if row["problem"] != "crashed":  # a crash has a trace record of its own
            problem = (
                ProblemCode.ACTOR_STUCK if row["problem"] == "stuck" else ProblemCode.ACTOR_SLOW
            )
            detail = f"mailbox {row['mailbox']}"
            yield NodeProblem(problem, detail, actor=row["actor"], lasted_s=row["oldest_s"])
    for node in own.nodes:  # there is none if an essential actor does not answer
        yield from _disk_problems(own, node)
        if _grows("quorum_failures_total")(before, node) and (seen := named(failed_shares(node))):
            yield NodeProblem(ProblemCode.REQUESTS_FAIL, seen)
        setup = check_setup(attrs.evolve(own, nodes=[node, *peers]))
        for finding in (*diagnose(own.survey), *setup):
            rule = _RULES.get(finding.check)
            if rule and finding.word != "ok" and rule.is_current(before, node):
                others = [each for each in finding.nodes if each != node.id]
                yield NodeProblem(rule.problem, finding.seen, others)


def record_fault(trace: TraceLog, text: str, age_s: float, *, is_active: bool) -> None:
    """Record an injected fault. The story merges its records into one line."""
    state = "active" if is_active else "ended"
    found = NodeProblem(ProblemCode.INJECTED_FAULT, state, lasted_s=age_s, subject=text)
    record_problem(trace, found)


def _disk_problems(own: Situation, node: NodeAnswers) -> Iterator[NodeProblem]:
    """One check covers all disk problems. The journal records failures itself."""
    latest_s = max((percentile(each.syncs, 0.5) or 0 for each in node.samples[-1:]), default=0)
    if own.slow_disks and latest_s > SYNC_S_MAX:
        yield NodeProblem(ProblemCode.SLOW_DISK, own.slow_disks[node.id])
    if own.late_disks and not own.failing_disks:
        behind_s = node.metric("journal_behind_seconds")
        detail = f"nothing saved for {behind_s:.0f} s"
        yield NodeProblem(ProblemCode.DISK_BEHIND, detail, lasted_s=behind_s)
